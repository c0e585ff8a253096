"""The checks of queues and counters agree with models that try every explanation of a small history."""

from itertools import combinations, permutations, product
from math import inf
from typing import Any, NamedTuple

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tests.analysis.checks.recording_builder import RecordingBuilder

pytestmark = pytest.mark.thorough
many_examples = settings(max_examples=200)

EMPTY_ERRORS = ["fail:empty", "fail:exhausted", "fail:Queue is empty"]
OTHER_ERRORS = ["fail:connection pool exhausted", "fail:empty reply from server", "fail:nothing listens", "fail:abort"]
UPDATE_OUTCOMES = st.sampled_from(["ok", "ok", "ok", "ok", "info", "fail:abort"])


class Step(NamedTuple):
    """An operation, with times in ms. `value` is its argument, or else its result."""

    f: str
    value: Any
    outcome: str = "ok"
    begin: float = 0
    end: float = 0

    @property
    def may_have_happened(self) -> bool:
        return self.outcome in ("ok", "info")

    def precedes(self, other: "Step") -> bool:
        return self.outcome == "ok" and self.end < other.begin


def with_times(draw, steps: list[Step]) -> list[Step]:
    """Start the steps in order. Some last long enough to overlap later ones."""
    lengths = st.sampled_from([1, 1, 1, 12, 23, 54])
    return [step._replace(begin=10 * i, end=10 * i + draw(lengths)) for i, step in enumerate(steps)]


def record(initial, steps: list[Step]) -> RecordingBuilder:
    run = RecordingBuilder(nodes=1, initial=initial)
    for step in steps:
        argument = step.value if step.f in ("enqueue", "add") else None
        run.call(step.f, step.begin, step.end, step.outcome, value=argument, result=step.value)
    return run


# Queues.


@st.composite
def queue_histories(draw) -> tuple[list[int], list[Step]]:
    """Draw the initial messages and the operations of a queue that often works, but may return anything."""
    anything = st.integers(1, 5)
    unsent = draw(st.lists(anything, min_size=1, max_size=4, unique=draw(st.booleans())))
    initial = [unsent.pop() for _ in range(draw(st.integers(0, len(unsent) - 1)))]
    held = list(initial)

    def take() -> int | None:
        if draw(st.integers(0, 11)) == 5:
            return draw(anything)
        return held.pop(draw(st.sampled_from([0, 0, -1]))) if held else None

    steps = []
    others = draw(st.lists(st.sampled_from(["dequeue", "dequeue", "drain"]), max_size=3))
    last = draw(st.sampled_from(["drain", "dequeue"]))
    for f in [*draw(st.permutations(["enqueue"] * len(unsent) + others)), last]:
        if f == "enqueue":
            held.append(unsent.pop())
            steps.append(Step(f, held[-1], draw(UPDATE_OUTCOMES)))
        else:
            result = take() if f == "dequeue" else [take() for _ in range(len(held))]
            outcome = draw(st.sampled_from(["ok"] * 16 + ["info"] * 3 + EMPTY_ERRORS + OTHER_ERRORS))
            steps.append(Step(f, result, outcome))
    return initial, with_times(draw, steps)


class QueueModel:
    """Tries each way to say which of the `sent` messages each of the `received` ones is."""

    def __init__(self, initial: list[int], steps: list[Step]) -> None:
        self.sent = [Step("enqueue", message, "ok", i - 10, i - 10) for i, message in enumerate(initial)]
        self.sent += [step for step in steps if step.f == "enqueue" and step.may_have_happened]
        self.received = []
        self.out_of_stock = []
        self.taken_unseen = 0
        for step in steps:
            match step.f, step.outcome:
                case "drain", "ok":
                    self.received += [step._replace(value=message) for message in step.value]
                    self.out_of_stock.append(step)
                case "dequeue", "ok" if step.value is None:
                    self.out_of_stock.append(step)
                case "dequeue", "ok":
                    self.received.append(step)
                case "dequeue", "info":
                    self.taken_unseen += 1
                case "drain", "info":
                    self.taken_unseen = inf
                case _, error if error in EMPTY_ERRORS:
                    self.out_of_stock.append(step)

    def explanations(self) -> list[tuple[Step, ...]]:
        """Return each possible choice of an enqueue for every received message."""
        choices = []
        for dequeue in self.received:
            choices.append([each for each in self.sent if each.value == dequeue.value and each.begin < dequeue.end])
        return list(product(*choices))

    def is_fifo(self, origins: tuple[Step, ...]) -> bool:
        """Return whether there is one order in which the messages can have both entered and left, once each."""

        def must_precede(a: int, b: int) -> bool:
            is_same_drain = self.received[a].begin == self.received[b].begin
            left_first = a < b if is_same_drain else self.received[a].precedes(self.received[b])
            return left_first or origins[a].precedes(origins[b])

        if not is_distinct(origins):
            return False
        orders = permutations(range(len(origins)))
        return any(not any(must_precede(b, a) for a, b in combinations(order, 2)) for order in orders)

    def absent(self, origins: tuple[Step, ...]) -> list[Step]:
        return [each for each in self.sent if each.outcome == "ok" and each not in origins]

    def lost_count(self, origins: tuple[Step, ...]) -> int:
        return sum(any(map(each.precedes, self.out_of_stock)) for each in self.absent(origins))

    def verdict(self, explanations: list[tuple[Step, ...]]) -> str:
        if all(self.lost_count(origins) > self.taken_unseen for origins in explanations):
            return "fail"
        if not self.received or all(map(self.absent, explanations)):
            return "unknown"
        return "pass"


def is_distinct(items) -> bool:
    return len(set(items)) == len(items)


@pytest.mark.conformance
@many_examples
@given(queue_histories())
def test_a_queue_fails_if_nothing_explains_its_history_and_passes_if_all_came_out(history):
    model = QueueModel(*history)
    run = record(*history)
    explanations = model.explanations()

    total = run.check("total-queue")
    assert total.result == model.verdict(explanations)
    if explanations and not model.taken_unseen:
        assert total.counts["lost"] == min(map(model.lost_count, explanations))

    fifo = run.check("fifo-queue").result
    may_give_up = not is_distinct([each.value for each in model.sent])
    assert fifo == model.verdict(list(filter(model.is_fifo, explanations))) or (may_give_up and fifo == "unknown")

    single = run.check("at-most-once").result
    has_enqueued = any(each.outcome == "ok" and each.begin >= 0 for each in model.sent)
    if explanations and model.received and has_enqueued:
        assert single == ("pass" if any(map(is_distinct, explanations)) else "fail")


# Counters.


@st.composite
def counter_histories(draw, amounts: list[int]) -> tuple[int, list[Step]]:
    """Draw the initial value and the operations of a counter whose reads are near the sum of the adds so far."""
    total = initial = draw(st.sampled_from([0, 7]))
    steps = []
    for f in draw(st.permutations(["add", "read"] * draw(st.integers(2, 3)))):
        if f == "add":
            steps.append(Step(f, draw(st.sampled_from(amounts)), draw(UPDATE_OUTCOMES)))
            total += steps[-1].value
        else:
            steps.append(Step(f, total + draw(st.sampled_from([0, 0, 0, 0, 0, -1, -1, -2, 1]))))
    return initial, with_times(draw, steps)


def adds_and_reads(steps: list[Step]) -> tuple[list[Step], list[Step]]:
    adds = [step for step in steps if step.f == "add" and step.may_have_happened]
    return adds, [step for step in steps if step.f == "read"]


def sums_of_subsets(initial: int, adds: list[Step]) -> set[int]:
    return {initial + sum(amounts) for amounts in product(*[(0, add.value) for add in adds])}


@many_examples
@given(counter_histories([1, 2, 5, -3]), st.sampled_from([0, 0, 1, 2, 3, -3]))
def test_reads_of_a_counter_are_within_its_sums_and_the_final_one_has_each_acknowledged_add(history, surplus):
    initial, steps = history
    adds, reads = adds_and_reads(steps)
    acknowledged = [add.value for add in adds if add.outcome == "ok"]
    is_right = surplus in sums_of_subsets(0, [add for add in adds if add.outcome == "info"])
    for read in reads:
        sums = sums_of_subsets(initial, [add for add in adds if add.begin < read.end])
        is_right &= min(sums) <= read.value <= max(sums)
        # What a read has beyond all acknowledged adds comes from indeterminate ones, and must stay.
        certain = sums_of_subsets(initial, [add for add in adds if add.begin < read.end and add.outcome == "ok"])
        optional = sums_of_subsets(0, [add for add in adds if add.outcome == "info"])
        is_right &= min(optional) + read.value - max(certain) <= surplus <= max(optional) + read.value - min(certain)

    run = record(*history).call("read", 20_000, 20_001, result=initial + sum(acknowledged) + surplus, final=True)
    expected = "pass" if is_right else "fail"
    assert run.check("counter-bounds").result == (expected if acknowledged else "unknown")


STALE_BESIDE_SLOW_ADD = [
    Step("add", 1, "ok", 0, 54),
    Step("read", 1, "ok", 10, 11),
    Step("add", 1, "ok", 20, 21),
    Step("read", 1, "ok", 30, 31),
]


def views_of(read: Step, initial: int, increments: list[Step]) -> list[set[int]]:
    """Return each set of increments, by position, that has all acknowledged ones and gives the result of the read."""
    if read.value < initial:
        return []
    sent = [i for i, add in enumerate(increments) if add.begin < read.end]
    acknowledged = {i for i in sent if increments[i].precedes(read)}
    return [set(view) for view in combinations(sent, read.value - initial) if acknowledged <= set(view)]


@many_examples
@given(counter_histories([1, 2]))
@example((0, STALE_BESIDE_SLOW_ADD))
def test_a_counter_is_current_if_each_read_can_include_all_that_was_acknowledged_or_read_before(history):
    initial, steps = history
    adds, reads = adds_and_reads(steps)
    run = record(*history)
    increments = []  # The check compares amounts, so an add of 2 is as good as two adds of 1.
    for add in adds:
        increments += [add] * add.value

    if not any(add.outcome == "ok" for add in adds):
        assert run.check("counter-no-stale-reads").result == "unknown"
    elif any(read.value > initial + sum(add.begin < read.end for add in increments) for read in reads):
        assert run.check("counter-bounds").result == "fail"  # A read that is too high is not stale.
    else:
        ordered = [(a, b) for a, b in combinations(range(len(reads)), 2) if reads[a].precedes(reads[b])]
        explanations = product(*[views_of(read, initial, increments) for read in reads])
        is_current = any(all(views[a] <= views[b] for a, b in ordered) for views in explanations)
        assert run.check("counter-no-stale-reads").result == ("pass" if is_current else "fail")
