"""The `linearizable` check on handwritten and generated histories.

A handwritten history lists operations as `start-end [outcome] name value`, with times in ms and values in JSON:

    0-10 write 1        an acknowledged write
    0- write 1          a write that was never answered
    0-10 fail write 1   a refused write
    20-30 read null     a read, and its answer
    20-30 cas [1,2]     a compare-and-set from 1 to 2
    20-30 get ["a","x"] a read of key "a"

Each operation has its own client: c0, c1, and so on.
"""

import json
from random import Random

import pytest

from chaosctl.analysis.checks.linearizability import linearizable
from chaosctl.analysis.checks.linearizability import search as linearizable_search
from chaosctl.analysis.checks.linearizability.linearizable import judge_objects, object_operations
from chaosctl.analysis.checks.linearizability.models import Queue, Register
from chaosctl.analysis.checks.linearizability.search import search
from chaosctl.analysis.importing.formats import import_history
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.recording.calls import calls_of
from tests.analysis.checks.recording_builder import RecordingBuilder


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        ("0-10 write 1; 20-30 read 1", "pass"),
        ("0-10 write 1; 20-30 read null", "fail"),  # A stale read.
        ("0-30 write 1; 10-20 read null; 40-50 read 1", "pass"),  # The first read is concurrent.
        ("0-30 write 1; 10-20 read 1", "pass"),
        ("0-40 write 1; 10-15 read 1; 20-30 read null", "fail"),  # A visible write disappears.
        ("0- write 1; 20-30 read null; 40-50 write 2; 60-70 read 2", "pass"),  # A timeout may never have happened.
        ("0- write 1; 20-30 read 1", "pass"),  # It may also have taken effect.
        ("0- write 1; 20-30 read 1; 40-50 read null", "fail"),
        ("0- write 1; 10-20 write 2; 30-40 read 2; 50-60 read 1", "pass"),  # Even after a later write.
        ("0-10 fail write 1; 20-30 read 1", "fail"),  # A refusal did not happen.
        ("0-10 fail write 1; 20-30 read null; 40-50 write 2; 60-70 read 2", "pass"),
        ("0-10 write 1; 20-30 cas [1,2]; 40-50 read 2", "pass"),
        ("0-10 write 1; 20-30 cas [3,2]", "fail"),
        ("0-10 write 1; 20-60 cas [1,2]; 30-50 cas [1,3]", "fail"),  # Only one can have found 1.
        ("0-10 write 1; 20-60 cas [1,2]; 30-50 cas [2,1]; 70-80 read 1", "pass"),
        ("0-10 write 1; 20-30 fail cas [1,2]; 40-50 read 1", "pass"),
        ("0-10 info read 5; 20-30 write 1; 40-50 read 1", "pass"),  # No client got that answer.
        ("0-10 read 0; 20-30 read null", "fail"),  # 0 is not null.
        ("0-10 fail write 1", "unknown"),
    ],
)
def test_a_register_is_linearizable_only_if_no_read_goes_back(history, verdict):
    assert _parse_history(history).check("linearizable").result == verdict


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        ('0-10 put ["a","x"]; 20-30 append ["a","y"]; 40-50 get ["a","xy"]; 60-70 get ["b",null]', "pass"),
        ('0-10 append ["a","x"]; 20-30 append ["a","y"]; 40-50 get ["a","yx"]', "fail"),
        ('0-30 append ["a","x"]; 10-40 append ["a","y"]; 50-60 get ["a","yx"]', "pass"),
        ('0-10 put ["a","x"]; 20-30 get ["b","x"]', "fail"),  # The value of another key.
        ('0-10 append ["a","x"]; 20- put ["a",""]; 30-40 get ["a",""]', "pass"),  # An indeterminate reset.
    ],
)
def test_keys_are_checked_separately(history, verdict):
    assert _parse_history(history).check("linearizable").result == verdict


def test_values_may_name_their_register():
    assert (
        _parse_history("0-10 write [1,7]; 20-30 read [2,null]; 40-50 read [1,7]").check("linearizable").result == "pass"
    )
    assert _parse_history("0-10 write [1,7]; 20-30 read [1,null]").check("linearizable").result == "fail"


@pytest.mark.parametrize(
    "history",
    [
        "0-10 write 1; 20-30 write 2",
        "0-10 write 1; 20- read 1",  # No client got the answer.
        "0-10 write 1; 20-30 fail cas [2,3]",
        "0- write 1; 20-30 read null",
        "0-10 read null; 20-30 write 1",
        "0-10 enqueue 1; 20-30 enqueue 2",
        "0-10 dequeue null; 20-30 enqueue 1",
        "0-10 add 1; 20-30 remove 1",
        '0-10 put ["a","x"]; 20-30 get ["b",null]',
        '0-10 txn [["w","x",1],["r","x",1]]; 20-30 txn [["w","y",1]]',
        "0-10 acquire null; 20-30 release null",
    ],
)
def test_a_history_that_needs_no_storage_is_unknown(history):
    result = _parse_history(history).check("linearizable")
    assert (result.result, result.why.split(":")[0]) == ("unknown", "Nothing to check")


def test_a_refused_write_must_stay_invisible():
    assert _parse_history("0-10 fail write 1; 20-30 read null").check("linearizable").result == "pass"
    assert _parse_history("0-10 fail write 1; 20-30 read 1").check("linearizable").result == "fail"


def test_a_contended_mutex_has_one_holder():
    handed_over = "0-10 acquire null; 20-50 acquire null; 40-45 release null"
    assert _parse_history(handed_over).check("linearizable").result == "pass"
    assert _parse_history("0-10 acquire null; 20-30 acquire null").check("linearizable").result == "fail"


def test_history_order_breaks_ties_in_time():
    run = RecordingBuilder().call("write", 0, 10, value=1).call("read", 10, 20, result=None)
    assert run.check("linearizable").result == "fail"


def test_a_stale_read_is_explained():
    result = _parse_history("0-10 write 1; 20-30 write 2; 40-50 read 1").check("linearizable")
    assert result.why == "c2 read 1 through n1, but 2 had already overwritten it."
    assert [item.text for item in result.evidence] == [
        "c0 wrote 1 through n1 at 0.010 s",
        "c1 wrote 2 through n1 at 0.030 s",
        "c2 read 1 through n1 at 0.050 s, a stale value",
    ]
    assert result.contradiction.instead == ["2"]


@pytest.mark.parametrize(
    ("history", "why", "instead", "write_evidence"),
    [
        (
            "0-10 write 1; 20- write 2; 30-40 read 2; 50-60 read 1",
            "c3 read 1 through n1, but 2 had already overwritten it.",
            ["2"],
            ["c1 wrote 2 through n1 at 0.020 s, no response"],
        ),
        (
            "0-10 write 1; 20-30 write 2; 40-90 cas [2,3]; 50-60 read 1",
            "c3 read 1 through n1, but 2 had already overwritten it.",
            ["2", "3"],
            ["c1 wrote 2 through n1 at 0.030 s", "c2 replaced 2 with 3 through n1 at 0.040 s, completed later"],
        ),
        (
            "0-10 write 1; 20-30 read null",
            "c1 read null through n1, but 1 was already written.",
            ["1"],
            ["c0 wrote 1 through n1 at 0.010 s"],
        ),
        (
            "0-10 write 1; 20-30 write 2; 40-50 cas [1,3]",
            "c2 replaced 1 with 3 through n1, but 2 had already overwritten 1.",
            [],
            ["c1 wrote 2 through n1 at 0.030 s"],
        ),
        # All later reads agree with the last one: the first is the stale one.
        (
            "0-20 write 1; 10-30 write 2; 40-50 read 1; 60-70 read 2; 80-90 read 2",
            "No valid order of the operations explains this response: c2 read 1 through n1. "
            "It contradicts a later one: c3 read 2 through n1.",
            ["2"],
            ["c1 wrote 2 through n1 at 0.030 s"],
        ),
    ],
)
def test_each_expected_value_has_its_write_as_evidence(history, why, instead, write_evidence):
    result = _parse_history(history).check("linearizable")
    assert result.why == why
    assert result.contradiction.instead == instead
    texts = [item.text for item in result.evidence]
    assert [text for text in write_evidence if text not in texts] == []
    assert len(texts) <= 7, "the evidence stays short"


@pytest.mark.parametrize(
    ("transactions", "verdict"),
    [
        ('0-10 txn [["w","x",1],["w","y",2]]; 20-30 txn [["r","x",1],["r","y",2]]', "pass"),
        ('0-10 txn [["w","x",1],["w","y",2]]; 20-30 txn [["r","x",1],["r","y",null]]', "fail"),
        ('0-10 txn [["append","x",1]]; 20-30 txn [["r","x",[1]]]', "unknown"),  # This model has no lists.
    ],
)
def test_transactions_see_several_registers_at_one_instant(transactions, verdict):
    assert _parse_history(transactions).check("linearizable").result == verdict


def test_operations_without_a_model_are_unknown():
    assert RecordingBuilder().call("transfer", 0, 1).check("linearizable").result == "unknown"


def test_an_exhausted_budget_is_unknown():
    run = _impossible_dequeue(concurrent_enqueues=8)
    calls = calls_of(run.recording())
    assert judge_objects(run.recording(), {"q": calls}, Queue(), budgets=(10, 100)).result == "unknown"


def test_a_search_that_would_take_too_much_memory_is_unknown(monkeypatch):
    monkeypatch.setattr(linearizable_search, "MAX_MEMORY_BYTES", 100_000)
    run = _impossible_dequeue(concurrent_enqueues=8)
    assert judge_objects(run.recording(), {"q": calls_of(run.recording())}, Queue()).result == "unknown"


def test_all_objects_share_a_budget(monkeypatch):
    run = _impossible_dequeue(concurrent_enqueues=4)
    queues = {"q": calls_of(run.recording())}
    assert judge_objects(run.recording(), queues, Queue()).result == "fail"
    monkeypatch.setattr(linearizable, "MAX_TOTAL_CONFIGURATIONS", 10)
    assert judge_objects(run.recording(), queues, Queue()).result == "unknown"


def test_equal_writes_without_answers_do_not_multiply_the_search():
    writes = "; ".join("0- write 1" for _ in range(40))
    steps = object_operations(
        calls_of(_parse_history(f"{writes}; 0-10 write 2; 20-30 read 1; 40-50 read 3").recording()), Register()
    )
    result = search(steps, Register(), budget=1000)
    assert result.is_linearizable is False


@pytest.mark.rows(quick=7)
@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize(("final_read", "verdict"), [(2, "pass"), (1, "fail")])
def test_a_long_jepsen_log_fails_only_with_a_planted_stale_read(tmp_path, seed, final_read, verdict):
    rows = _atomic_register_log(Random(seed))
    rows += ["0 :invoke :write 2", "0 :ok :write 2", "1 :invoke :read nil", f"1 :ok :read {final_read}"]
    path = tmp_path / "jepsen.log"
    path.write_text("\n".join(rows))
    assert judge_check("linearizable", import_history(path).recording, Register()).result == verdict


def _impossible_dequeue(concurrent_enqueues: int) -> RecordingBuilder:
    """Return a history that fails only after the search has tried every order of the enqueues."""
    enqueues = [f"0-100 enqueue {number}" for number in range(concurrent_enqueues)]
    return _parse_history("; ".join([*enqueues, "200-300 dequeue 99"]))


def _atomic_register_log(random: Random, clients: int = 5, steps: int = 600) -> list[str]:
    """Log concurrent clients of a correct register. Values repeat, so the check has to search."""
    rows = []
    pending = {}  # For each process, the row that will complete its operation.
    state = "nil"
    for _ in range(steps):
        process = random.randrange(clients)
        if process in pending:
            rows.append(pending.pop(process))
            continue

        f = random.choice(("read", "write", "cas"))
        old = random.randrange(4)
        new = random.randrange(4)
        value = {"read": state, "write": new, "cas": f"[{old} {new}]"}[f]
        outcome = "fail" if f == "cas" and state != old else "ok"
        if f != "read" and outcome == "ok":
            state = new
        rows.append(f"{process} :invoke :{f} {'nil' if f == 'read' else value}")
        pending[process] = f"{process} :{outcome} :{f} {value}"
    return rows + list(pending.values())


def _parse_history(history: str) -> RecordingBuilder:
    """Parse `0-10 write 1; 20- info read 5`: times in ms, optional outcome, operation, argument or result."""
    run = RecordingBuilder()
    for clause in history.split("; "):
        span, *rest, f, text = clause.split()
        begin, end = span.split("-")
        value = json.loads(text)
        if f not in ("read", "get", "dequeue"):
            request = value
        elif isinstance(value, list):
            key, _answer = value
            request = [key, None]
        else:
            request = None
        outcome = rest[0] if rest else "ok"
        run.call(f, float(begin), float(end) if end else None, outcome, value=request, result=value)
    return run
