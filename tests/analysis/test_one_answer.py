"""All checks and metrics of a data type give one answer on a history whose truth the test knows.

A model applies each operation at one instant between its request and its response, so its history is linearizable.
Its twin then forgets everything before the final reads.
"""

from collections import defaultdict
from random import Random
from typing import NamedTuple

import pytest

from chaosctl import Semantics
from chaosctl.analysis.checks.isolation.levels import LEVELS
from chaosctl.analysis.metrics import ANOMALY_METRICS, measure
from chaosctl.analysis.verdict.checking import judge_check
from tests.analysis import correct_systems as systems
from tests.analysis.checks.record_services import CHECKS as CHECKS_OF_RECORDS
from tests.analysis.checks.record_services import Service, Simulation
from tests.analysis.checks.recording_builder import RecordingBuilder
from tests.analysis.correct_systems import FINAL_READ_MS, KEYS, NODES, ODD_VALUES, OPERATION_COUNT, History

VALUES = (1, "1", {"a": [{"b": None}]}, *ODD_VALUES)
"""So few that clients write each of them again."""

VERBS = {"register": ("read", "write", "cas", "delete"), "set": ("read", "add", "remove"), "counter": ("read", "add")}

CHECKS_OF_LOSS = {
    "register": ("durability", "linearizable", "eventual-consistency"),
    "set": ("durability", "linearizable", "no-lost-update", "set-full", "set-no-stale-reads"),
    "counter": ("durability", "linearizable", "no-lost-update"),
}
SESSION_CHECKS = ("read-your-writes", "monotonic-reads", "monotonic-writes", "writes-follow-reads")
CHECKS_OF_SINGLE_OBJECTS = {
    "register": (),
    "set": (),
    "counter": ("counter-bounds", "counter-no-stale-reads"),
}
OTHER_CHECKS = {"register": ("convergence", "cache-reads"), "set": ("convergence",), "counter": ("convergence",)}


class Store:
    """The single copy of all objects. It compares keys and values by their `repr`, which keeps the types apart."""

    def __init__(self, data_type: str, random: Random) -> None:
        self.data_type = data_type
        self.random = random
        self.objects = defaultdict({"register": lambda: None, "set": dict, "counter": int}[data_type])

    def argument(self, verb: str, key: object) -> object:
        if verb in ("read", "delete"):
            return None
        if self.data_type == "counter":
            return self.random.randint(1, 4)
        value = self.random.choice(VALUES)
        expected = self.random.choice([self.objects[repr(key)] or VALUES[0], VALUES[0]])
        return [expected, value] if verb == "cas" else value

    def read(self, key: object) -> object:
        state = self.objects[repr(key)]
        if self.data_type != "register" and not state and self.random.random() < 0.5:
            return None
        if self.data_type == "counter":
            return self.random.choice([state, float(state)])
        return self.random.sample(list(state.values()), len(state)) if self.data_type == "set" else state

    def update(self, verb: str, key: object, value: object) -> bool:
        """Apply an update, and return whether it was allowed."""
        name = repr(key)
        match self.data_type, verb:
            case "register", "write" | "delete":
                self.objects[name] = value
            case "register", "cas":
                if repr(self.objects[name]) != repr(value[0]):
                    return False
                self.objects[name] = value[1]
            case "set", "add":
                self.objects[name][repr(value)] = value
            case "set", "remove":
                self.objects[name].pop(repr(value), None)
            case "counter", "add":
                self.objects[name] += value
        return True


def history(data_type: str, seed: int, *, is_keyed: bool, forgets: bool = False) -> RecordingBuilder:
    random = Random(seed)
    verbs = VERBS[data_type]
    # Each operation may get the name of another verb.
    names = dict(zip(verbs, random.sample(["get", "put", *verbs], len(verbs)), strict=True))
    semantics = Semantics(data_type, {name: verb for verb, name in names.items()}, is_keyed)
    run = RecordingBuilder(workload="mine.py", semantics=semantics)
    store = Store(data_type, random)
    keys = KEYS if is_keyed else KEYS[:1]

    def add(verb, key, value, at_ms, outcome="ok", **row):
        result = store.read(key) if verb == "read" else value
        row |= {"value": [key, value], "result": [key, result]} if is_keyed else {"value": value, "result": result}
        run.call(names[verb], at_ms - random.uniform(0, 25), at_ms + random.uniform(0, 25), outcome, **row)

    for number in range(OPERATION_COUNT):
        verb, key = random.choice(verbs), random.choice(keys)
        value = store.argument(verb, key)
        erases = verb == "delete" or (verb == "write" and value is None) or (verb == "cas" and value[1] is None)
        if forgets and erases:  # One that takes effect late would rightly explain an empty register.
            continue
        outcome = random.choices(["ok", "fail", "info"], [18, 1, 1])[0]
        takes_effect = outcome == "ok" or (outcome == "info" and random.random() < 0.5)
        if takes_effect and not store.update(verb, key, value):
            outcome = "fail:precondition-failed"
        add(verb, key, value, 100 + 10 * number, outcome, node=random.choice(NODES))

    last_value = 1000 if data_type == "counter" else "last"
    store.update(verbs[1], keys[0], last_value)
    add(verbs[1], keys[0], last_value, 2000)
    if forgets:
        store.objects.clear()
    for key in keys:
        for node in NODES:
            add("read", key, None, FINAL_READ_MS, node=node, final=True)
    return run


def measured(run: RecordingBuilder, metric: str) -> float:
    values = measure(run.recording(), [metric])[metric].values
    return next(value.value for value in values if value.phase == "all" and not value.side)


@pytest.mark.rows(quick={"seed": [0]}, ci={"seed": [1, 2, 3, 4]})
@pytest.mark.parametrize("seed", range(40))
@pytest.mark.parametrize("is_keyed", [True, False])
@pytest.mark.parametrize("data_type", VERBS)
def test_a_correct_store_passes_everything_and_its_twin_fails_each_check_of_loss(data_type, is_keyed, seed):
    checks_of_loss = CHECKS_OF_LOSS[data_type] + (() if is_keyed else CHECKS_OF_SINGLE_OBJECTS[data_type])
    correct = history(data_type, seed, is_keyed=is_keyed)
    for check in (*checks_of_loss, *OTHER_CHECKS[data_type]):
        assert correct.check(check).result == "pass", check
    for check in (*SESSION_CHECKS, "no-resurrection"):  # Values repeat, so these may have nothing to compare.
        assert correct.check(check).result != "fail", check
    assert measured(correct, "lost-writes") == measured(correct, "stale-reads") == 0

    forgetful = history(data_type, seed, is_keyed=is_keyed, forgets=True)
    for check in checks_of_loss:
        assert forgetful.check(check).result == "fail", check
    assert forgetful.check("convergence").result == "pass"
    assert measured(forgetful, "lost-writes") > 0


class Expected(NamedTuple):
    """The checks and metrics of a workload, all of which a correct system must satisfy."""

    checks_of_loss: tuple[str, ...]
    """The checks that the forgetful twin must fail. It must pass the other ones."""
    other_checks: tuple[str, ...] = ()
    metrics: tuple[str, ...] = ("lost-writes", "stale-reads")


LEVELS_OF_LOSS = ("strong-snapshot-isolation", "strict-serializable")
"""At the other levels, a read may be so old that it finds nothing."""

OTHER_LEVELS = tuple(level for level in LEVELS if level not in LEVELS_OF_LOSS)

EXPECTED = {
    systems.Queue: Expected(("durability", "total-queue", "fifo-queue"), ("at-most-once",)),
    systems.Logs: Expected(("durability", "kafka")),
    systems.Registers: Expected(("durability", "linearizable", *LEVELS_OF_LOSS), OTHER_LEVELS),
    systems.Lists: Expected(("durability", *LEVELS_OF_LOSS), OTHER_LEVELS),
    systems.Lock: Expected(("mutual-exclusion", "fencing-tokens"), ("free-lock-granted",), metrics=()),
    systems.Account: Expected(
        ("durability", "linearizable-ledger"), ("no-double-spend",), ("lost-writes", "stale-reads", "overdraft")
    ),
    systems.Bank: Expected(("response-matches-outcome",), ("conservation", "no-overdraft"), metrics=()),
}


def verdicts(run: RecordingBuilder, checks: tuple[str, ...]) -> dict[str, str]:
    recording = run.recording()
    return {check: judge_check(check, recording).result for check in checks}


def anomaly_metrics(run: RecordingBuilder) -> dict[str, float]:
    """Return the highest value of each metric of anomalies that the run has."""
    metrics = measure(run.recording(), ANOMALY_METRICS)
    return {name: max(each.value for each in metric.values) for name, metric in metrics.items()}


@pytest.mark.rows(quick={"seed": [0]}, ci={"seed": [0, 1, 2, 3, 4]})
@pytest.mark.parametrize("seed", range(100))
@pytest.mark.parametrize("model", EXPECTED, ids=lambda model: model.workload)
def test_a_correct_system_passes_everything_and_its_twin_fails_each_check_of_loss(model, seed):
    checks_of_loss, other_checks, metrics = EXPECTED[model]
    checks = checks_of_loss + other_checks

    history = History(model, seed)
    correct = history.play()
    expected = dict.fromkeys(checks, "pass")
    if history.has_unseen_delivery:
        expected |= dict.fromkeys(checks_of_loss, "unknown")
    assert verdicts(correct, checks) == expected
    assert anomaly_metrics(correct) == dict.fromkeys(metrics, 0)

    forgetful = History(model, seed).play(forgets=True)
    assert verdicts(forgetful, checks) == dict.fromkeys(checks, "pass") | dict.fromkeys(checks_of_loss, "fail")
    if "lost-writes" in metrics:
        assert measured(forgetful, "lost-writes") > 0


@pytest.mark.rows(quick=0, ci=2)
@pytest.mark.parametrize("seed", range(20))
def test_a_correct_service_of_records_passes_everything_and_its_twin_fails_each_check_of_loss(seed):
    correct = Simulation(Service(), seed).run()
    assert set(verdicts(correct, CHECKS_OF_RECORDS).values()) == {"pass"}
    assert anomaly_metrics(correct) == {"lost-writes": 0, "stale-reads": 0}

    forgetful = Simulation(Service(bug="forgets records"), seed).run()
    assert set(verdicts(forgetful, CHECKS_OF_LOSS["register"]).values()) == {"fail"}
    assert measured(forgetful, "lost-writes") > 0


@pytest.mark.parametrize(("was_seen", "verdict"), [(False, "pass"), (True, "fail")])
def test_an_indeterminate_add_may_follow_a_removal_unless_a_read_had_shown_it(was_seen, verdict):
    run = RecordingBuilder(nodes=1, workload="set").then("add", "info", value=[0, 1])
    run.then("read", value=[0, None], result=[0, [1] if was_seen else []]).then("remove", value=[0, 1])
    run.call("read", FINAL_READ_MS, FINAL_READ_MS + 1, value=[0, None], result=[0, [1]], final=True)
    assert run.check("durability").result == run.check("linearizable").result == verdict


def test_a_later_write_of_the_same_value_does_not_hide_a_stale_read():
    run = RecordingBuilder(workload="key-value").then("write", value=[0, 1]).then("write", value=[0, 2])
    run.then("read", value=[0, None], result=[0, 1]).then("write", value=[0, 1])
    assert run.check("linearizable").result == "fail"
    assert measured(run, "stale-reads") == 1


def test_a_stale_read_of_an_undeclared_set_does_not_pass():
    run = RecordingBuilder(workload="mine.py").then("add", value=1).then("read", result=[])
    assert run.check("set-no-stale-reads").result == "unknown"


@pytest.mark.parametrize("empty", ["ok", "fail:empty"])
def test_checks_and_metrics_agree_on_what_an_empty_queue_is(empty):
    run = RecordingBuilder(workload="queue")
    run.call("enqueue", 0, 10, value=1, result=1).call("enqueue", 20, 30, value=2, result=2)
    run.call("dequeue", 40, 50, result=1).call("dequeue", FINAL_READ_MS, FINAL_READ_MS + 10, empty, final=True)

    assert [run.check(name).result for name in ("total-queue", "durability")] == ["fail", "fail"]
    assert measure(run.recording(), ["lost-writes"]).find("lost-writes").value == 1


def test_a_queue_that_fails_as_empty_while_it_has_a_message_is_not_linearizable():
    run = RecordingBuilder(workload="queue").then("enqueue", value=1).then("dequeue", "fail:empty")
    assert run.then("dequeue", result=1).check("linearizable").result == "fail"


@pytest.mark.parametrize(
    ("check", "verdict"), [("durability", "unknown"), ("total-queue", "pass"), ("at-most-once", "unknown")]
)
def test_a_second_null_may_be_a_duplicate_or_an_empty_queue(check, verdict):
    run = RecordingBuilder(workload="queue").then("enqueue", value=None).then("enqueue", value=1)
    run.then("dequeue", result=None).then("dequeue", result=1)
    run.call("dequeue", FINAL_READ_MS, FINAL_READ_MS + 1, final=True)
    assert run.check(check).result == verdict


@pytest.mark.parametrize(("second_message", "verdict"), [([1, 3], "pass"), (None, "fail")])
@pytest.mark.parametrize("has_names", [True, False])
def test_a_message_may_be_a_pair_whether_or_not_queues_have_names(has_names, second_message, verdict):
    def named(value):
        return ["q", value] if has_names else value

    run = RecordingBuilder(workload="mine.py", semantics=Semantics.with_usual_names("queue"))
    run.then("enqueue", value=named([1, 2])).then("enqueue", value=named([1, 3]))
    for message in ([1, 2], second_message):
        run.then("dequeue", value=named(None), result=named(message))
    run.call("dequeue", FINAL_READ_MS, FINAL_READ_MS + 1, value=named(None), result=named(None), final=True)
    assert set(verdicts(run, ("durability", "fifo-queue", "linearizable")).values()) == {verdict}


@pytest.mark.parametrize(
    ("results", "verdict"),
    [
        ([None, 1], "pass"),
        ([None, 1, "empty"], "pass"),
        ([1, None], "fail"),
        ([1, "empty"], "fail"),
        ([None, "empty"], "fail"),
        ([None, None, 1, "empty"], "fail"),
        ([None, None, 1], "unknown"),
        ([None, None], "unknown"),
        ([None, None, 1, 1], "fail"),
        ([None, None, 7], "fail"),
    ],
)
def test_a_message_of_null_gets_a_verdict_unless_a_dequeue_may_mean_either(results, verdict):
    run = RecordingBuilder(workload="queue").then("enqueue", value=None).then("enqueue", value=1)
    for result in results:
        run.then("dequeue", "fail:empty") if result == "empty" else run.then("dequeue", result=result)
    assert run.check("fifo-queue").result == verdict


@pytest.mark.parametrize("name", [None, "q"])
def test_a_queue_that_fails_as_empty_while_it_has_a_null_is_not_linearizable(name):
    run = RecordingBuilder(workload="mine.py", semantics=Semantics.with_usual_names("queue", is_keyed=bool(name)))
    null = name and [name, None]
    run.then("enqueue", value=null).then("dequeue", "fail:empty", value=null)
    assert run.check("linearizable").result == "fail"


def test_a_dequeue_of_null_before_any_such_message_found_the_queue_empty():
    run = RecordingBuilder(workload="queue").then("dequeue", result=None).then("enqueue", value=None)
    assert run.then("dequeue", result=None).check("fifo-queue").result == "pass"


@pytest.mark.parametrize(("final_a", "final_b", "lost"), [([1], [2, 3], 0), ([], [2], 2), ([1], [], 2)])
def test_set_full_counts_the_lost_elements_of_all_keys(final_a, final_b, lost):
    run = RecordingBuilder(nodes=1, workload="mine.py", semantics=Semantics.with_usual_names("set"))
    for element in (["a", 1], ["b", 2], ["b", 3]):
        run.then("add", value=element)
    for key, elements in (("a", final_a), ("b", final_b), ("never added to", [])):
        run.call("read", FINAL_READ_MS, FINAL_READ_MS + 1, value=[key, None], result=[key, elements], final=True)
    result = run.check("set-full")
    assert result.result == ("fail" if lost else "pass")
    assert (result.counts["lost"], sum(each.amount for each in result.damage)) == (lost, lost)


def test_an_element_of_another_key_fails_set_full():
    run = RecordingBuilder(workload="mine.py", semantics=Semantics.with_usual_names("set"))
    run.then("add", value=["a", 1]).then("read", value=["b", None], result=["b", [1]])
    assert run.check("set-full").result == "fail"


def test_a_transaction_may_write_null():
    run = RecordingBuilder(nodes=1, workload="txn-rw-register")
    for value in (1, None):
        run.then("txn", value=[["w", 0, value]], result=[["w", 0, value]])
    run.call("txn", FINAL_READ_MS, FINAL_READ_MS + 1, value=[["r", 0, None]], result=[["r", 0, None]], final=True)
    assert run.check("durability").result == "pass"
    assert run.check("serializable").result == "unknown"  # It needs unique values, and null is the initial one.


def test_a_client_that_has_deleted_its_write_may_read_null():
    run = RecordingBuilder(workload="key-value", semantics=Semantics.with_usual_names("register"))
    run.then("write", value=[0, 1], process=0).then("delete", value=[0, None], process=0)
    run.then("read", value=[0, None], result=[0, None], process=0)
    assert run.check("read-your-writes").result == "pass"
