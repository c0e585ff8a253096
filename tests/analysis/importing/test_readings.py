"""An imported history gets the same verdict in each spelling, and no pass that depends on a guess.

The generator runs operations on real registers, so it knows the answer: the history is linearizable, unless a stale
read was planted.
"""

import json
import random
import re
import shlex
from dataclasses import dataclass, replace
from itertools import count, product

import pytest

from chaosctl.analysis.importing.checking import check_history
from chaosctl.analysis.importing.inference import HistoryOptions
from chaosctl.support.errors import BadInput

VALUES = {"number": lambda n: n, "pair": lambda n: [n % 2, n], "triple": lambda n: ["a", n, n]}
"""The nth value of each shape. A pair looks like [key, value], and a triple like [key, old, new]."""

SPELLINGS = ("no keys", "nested cas", "flat cas", "key field", "key only in responses")


@dataclass(frozen=True)
class Step:
    f: str
    key: str
    value: object
    """The result of a read, or [old, new] for a cas."""
    outcome: str = "ok"


def generate(rng, keys, shape, *, is_stale, initial=None):
    """Return operations that take effect in this order. Each value is written once, so an old one is never right."""
    new_values = map(VALUES[shape], count(1))
    state = dict.fromkeys(keys, initial)
    steps = [Step("read", key, initial) for key in keys if initial is not None]

    def update(f, key):
        old, state[key] = state[key], next(new_values)
        steps.append(Step(f, key, [old, state[key]] if f == "cas" else state[key]))

    for key in keys:
        update("write", key)
    for _ in range(rng.randrange(8)):
        key = rng.choice(keys)
        match rng.choice(("read", "write", "cas", "failed cas", "timed-out read")):
            case "read":
                steps.append(Step("read", key, state[key]))
            case "timed-out read":
                steps.append(Step("read", key, None, "info"))
            case "failed cas":
                steps.append(Step("cas", key, [next(new_values), next(new_values)], "fail"))
            case f:
                update(f, key)

    key = rng.choice(keys)
    overwritten = state[key]
    update("cas", key)
    return [*steps, Step("read", key, overwritten if is_stale else state[key])]


def spell(steps, spelling):
    """Return the rows of the steps, each of a process of its own."""
    rows = []
    for process, step in enumerate(steps):
        request = replace(step, outcome="invoke", value=None if step.f == "read" else step.value)
        for each in (request, step):
            rows.append({"process": process, "type": each.outcome, "f": each.f, **_fields(each, spelling)})
    return rows


def _fields(step, spelling):
    if spelling == "no keys":
        return {"value": step.value}
    if spelling == "key field":
        return {"key": step.key, "value": step.value}
    if spelling == "key only in responses" and step.f == "read" and step.outcome != "ok":
        return {"value": None}
    if spelling != "nested cas" and step.f == "cas":
        return {"value": [step.key, *step.value]}
    return {"value": [step.key, step.value]}


def as_edn(row):
    fields = " ".join(f":{name} {json.dumps(value)}" for name, value in row.items())
    return "{" + fields.replace("null", "nil") + "}"


def sequential(*calls):
    """Return the rows of calls (process, f, request, response). A request of ... leaves out the invocation."""
    rows = []
    for process, f, request, response in calls:
        if request is not ...:
            rows.append({"process": process, "type": "invoke", "f": f, "value": request})
        rows.append({"process": process, "type": "ok", "f": f, "value": response})
    return rows


@pytest.fixture
def check(tmp_path):
    def write_and_check(rows, as_line=json.dumps, **options):
        path = tmp_path / "history.txt"
        path.write_text("\n".join(map(as_line, rows)))
        return check_history(path, HistoryOptions(**options))

    return write_and_check


def verdict(history):
    return history.checks["linearizable"].result


def suggested_initial(history):
    """Return the argument of --initial in the notes, and whether they promise that nothing fails with it."""
    hint = re.search(r"use --initial ('.*'|\S+)(, with which no check fails|\. A check)", " ".join(history.notes))
    return hint and (shlex.split(hint[1])[0], hint[2].endswith("no check fails"))


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.conformance) for seed in range(1, 10))])
@pytest.mark.parametrize("spelling", SPELLINGS)
def test_each_spelling_has_the_known_verdict_with_any_true_options(check, spelling, seed):
    rng = random.Random(f"{spelling} {seed}")
    has_keys = spelling != "no keys"
    for shape, is_stale, as_line in product(VALUES, (False, True), (json.dumps, as_edn)):
        keys = ["a", "b", "c"][: rng.choice((1, 3)) if has_keys else 1]
        initial = rng.choice((None, VALUES[shape](0)))
        rows = spell(generate(rng, keys, shape, is_stale=is_stale, initial=initial), spelling)
        initial_json = None if initial is None else json.dumps(initial)
        true_options = {"keyed": has_keys, "data_type": "cas-register", "null_is_unknown": True}
        some_options = dict(rng.sample(list(true_options.items()), rng.randint(1, 3)))

        for options in ({}, some_options):
            history = check(rows, as_line, initial_json=initial_json, **options)
            assert verdict(history) == ("fail" if is_stale else "pass"), (rows, options)
            semantics = history.recording.info.semantics
            assert (semantics.data_type, semantics.is_keyed) == ("register", has_keys)
            assert suggested_initial(history) is None


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("spelling", SPELLINGS)
@pytest.mark.parametrize("is_stale", [False, True])
def test_a_missing_initial_value_fails_and_is_named(check, spelling, is_stale):
    keys = ["a"] if spelling == "no keys" else ["a", "b"]
    for shape, value in VALUES.items():
        rows = spell(generate(random.Random(shape), keys, shape, is_stale=is_stale, initial=value(0)), spelling)
        history = check(rows)
        assert verdict(history) == "fail"
        initial_json, is_enough = suggested_initial(history)
        assert is_enough != is_stale
        assert verdict(check(rows, initial_json=initial_json)) == ("fail" if is_stale else "pass")


@pytest.mark.parametrize(
    ("calls", "initial"),
    [
        ([(0, "read", None, 0), (0, "write", 0, 0), (0, "read", None, 0)], "0"),
        ([(0, "cas", [3, 4], [3, 4]), (0, "read", None, 4)], "3"),
        ([(0, "cas", ["a", 1, 2], ["a", 1, 2]), (0, "read", ["b", None], ["b", None])], '{"a":1}'),
        ([(0, "get", None, "x y"), (0, "append", "z", "z"), (0, "get", None, "x yz")], '"x y"'),
        ([(0, "read", None, 7), (0, "increment", None, None), (0, "read", None, 8)], "7"),
        ([(0, "add", 1, 1), (0, "read", None, [0, 1])], "[0]"),
        ([(0, "enqueue", 1, 1), (0, "dequeue", None, 5), (0, "dequeue", None, 1)], "[5]"),
        ([(0, "write", 1, 1), (0, "read", None, 7)], None),  # The write had replaced any initial value.
        ([(0, "add", 1, 1), (0, "add", 1, 1), (0, "read", None, 1)], None),  # A lost add is no initial value of -1.
    ],
)
def test_an_initial_value_is_suggested_only_for_data_that_precedes_the_updates(check, calls, initial):
    history = check(sequential(*calls))
    assert verdict(history) == "fail"
    assert suggested_initial(history) == (initial and (initial, True))


PAIRS_WITHOUT_REQUESTS = [(0, "write", ..., [1, 2]), (0, "write", ..., [3, 4]), (0, "read", ..., [1, 2])]


def test_readings_that_disagree_are_unknown_until_an_option_chooses(check):
    rows = sequential(*PAIRS_WITHOUT_REQUESTS)
    assert [verdict(check(rows, keyed=keyed)) for keyed in (None, True, False)] == ["unknown", "pass", "fail"]
    assert "--no-keyed" in check(rows).checks["linearizable"].advice


def test_a_client_that_goes_on_as_a_new_process_is_not_taken_for_a_lock(check):
    rows = sequential((0, "acquire", "a", "a"), (1, "acquire", "b", "b"), (5, "acquire", "a", "a"))
    rows[-1]["type"] = "fail"
    assert [verdict(check(rows, keyed=keyed)) for keyed in (None, True, False)] == ["unknown", "pass", "fail"]


def test_readings_that_agree_have_a_verdict(check):
    assert verdict(check(sequential(*PAIRS_WITHOUT_REQUESTS[:2], (0, "read", ..., [3, 4])))) == "pass"
    assert verdict(check(sequential(*PAIRS_WITHOUT_REQUESTS[:2], (0, "read", ..., [3, 2])))) == "fail"


@pytest.mark.parametrize("keyed", [None, False])
def test_null_in_a_pair_is_no_read_of_null(check, keyed):
    rows = sequential((0, "write", [1, 2], [1, 2]), (0, "read", None, [1, 2]), (0, "read", None, [1, None]))
    assert verdict(check(rows, keyed=keyed, null_is_unknown=True)) == "fail"


@pytest.mark.parametrize(
    ("calls", "keyed", "message"),
    [
        ([(0, "cas", ["a", 1, 2], ["a", 1, 2])], False, r"\[key old new\]"),
        ([(0, "write", 1, 1), (0, "cas", ["a", 1, 2], ["a", 1, 2])], None, r"\[key old new\]"),
        ([(0, "cas", [1, 2], [1, 2])], True, "not every value is"),
        ([(0, "write", ["a", 1], ["a", 1]), (0, "read", ["a", None], ["b", 1])], None, "another key"),
    ],
)
def test_rows_that_contradict_their_reading_are_rejected(check, calls, keyed, message):
    with pytest.raises(BadInput, match=message):
        check(sequential(*calls), keyed=keyed)


@pytest.mark.parametrize(("total", "expected"), [(2, "pass"), (0, "fail")])
def test_an_increment_without_an_amount_adds_one(check, total, expected):
    increment = (0, "increment", None, None)
    history = check(sequential(increment, increment, (0, "read", None, total)), checks=["counter-bounds"])
    assert history.checks["counter-bounds"].result == expected


@pytest.mark.parametrize("initial", [{"v": 1}, {"a": 1, "v": 1}])
@pytest.mark.parametrize("is_transaction", [False, True])
def test_an_initial_object_with_a_name_that_is_no_key_is_rejected_with_its_other_form(check, initial, is_transaction):
    call = (0, "read", ["a", None], ["a", initial])
    if is_transaction:
        call = (0, "txn", [["r", "a", None], ["w", "a", 2]], [["r", "a", initial], ["w", "a", 2]])
    rows = sequential(call) if is_transaction else sequential(call, (0, "write", ["a", 2], ["a", 2]))
    with pytest.raises(BadInput, match='no key "v"') as error:
        check(rows, initial_json=json.dumps(initial))
    by_key = re.search(r"as in (.*)\.$", str(error.value))[1]
    assert check(rows, initial_json=by_key).recording.info.initial_value("a") == initial


@pytest.mark.parametrize(("first_read", "expected"), [({}, "pass"), (None, "fail")])
def test_an_empty_initial_object_is_the_value(check, first_read, expected):
    rows = sequential((0, "read", ["a", None], ["a", first_read]), (0, "write", ["a", 1], ["a", 1]))
    assert verdict(check(rows, initial_json="{}")) == expected


def test_a_failure_in_both_readings_says_so_and_has_no_hint_from_one_of_them(check):
    updates = [("write", [1, "a"]), ("write", [2, "b"]), ("cas", [[1, "a"], [3, "c"]])]
    history = check(sequential(*[(0, f, value, value) for f, value in updates]))
    assert verdict(history) == "fail"
    assert suggested_initial(history) is None
    assert any("both readings" in note for note in history.notes)


@pytest.mark.parametrize(("update", "state"), [("write", '{"id":7,"tags":["x"]}'), ("add", '[{"id":7,"tags":["x"]}]')])
def test_a_valid_order_shows_an_object_as_an_object(check, update, state):
    value = {"id": 7, "tags": ["x"]}
    history = check(sequential((0, update, value, value), (0, "read", None, None)))
    assert [step.state for step in history.checks["linearizable"].contradiction.order] == [state]
