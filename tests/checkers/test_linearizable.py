"""The `linearizable` check on handwritten and generated histories."""

import json
from random import Random

import pytest

from chaosctl.checkers import linearizable, linearizable_search
from chaosctl.checkers.linearizable import judge_objects
from chaosctl.checkers.linearizable_models import Queue, Register
from chaosctl.checkers.linearizable_search import search
from chaosctl.checkers.objects import steps_of
from chaosctl.history.calls import calls_of
from chaosctl.history.importing import import_history
from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story

PASS, FAIL, UNKNOWN = "pass", "fail", "unknown"


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        ("0-10 write 1; 20-30 read 1", PASS),
        ("0-10 write 1; 20-30 read null", FAIL),  # a stale read
        ("0-30 write 1; 10-20 read null; 40-50 read 1", PASS),  # it was under way
        ("0-30 write 1; 10-20 read 1", PASS),
        ("0-40 write 1; 10-15 read 1; 20-30 read null", FAIL),  # seen once, it can't unhappen
        ("0- write 1; 20-30 read null; 40-50 write 2; 60-70 read 2", PASS),  # a timeout may never have happened
        ("0- write 1; 20-30 read 1", PASS),  # or later
        ("0- write 1; 20-30 read 1; 40-50 read null", FAIL),
        ("0- write 1; 10-20 write 2; 30-40 read 2; 50-60 read 1", PASS),  # later still
        ("0-10 fail write 1; 20-30 read 1", FAIL),  # a refusal did not happen
        ("0-10 fail write 1; 20-30 read null; 40-50 write 2; 60-70 read 2", PASS),
        ("0-10 write 1; 20-30 cas [1,2]; 40-50 read 2", PASS),
        ("0-10 write 1; 20-30 cas [3,2]", FAIL),
        ("0-10 write 1; 20-60 cas [1,2]; 30-50 cas [1,3]", FAIL),  # both can't have found 1
        ("0-10 write 1; 20-60 cas [1,2]; 30-50 cas [2,1]; 70-80 read 1", PASS),
        ("0-10 write 1; 20-30 fail cas [1,2]; 40-50 read 1", PASS),
        ("0-10 info read 5; 20-30 write 1; 40-50 read 1", PASS),  # no client got that answer
        ("0-10 read 0; 20-30 read null", FAIL),  # nought is not nothing
        ("0-10 fail write 1", UNKNOWN),
    ],
)
def test_a_register_is_linearizable_only_if_no_read_goes_back(history, verdict):
    assert judge_check("linearizable", _story(history).recording()).valid == verdict


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        ('0-10 put ["a","x"]; 20-30 append ["a","y"]; 40-50 get ["a","xy"]; 60-70 get ["b",null]', PASS),
        ('0-10 append ["a","x"]; 20-30 append ["a","y"]; 40-50 get ["a","yx"]', FAIL),
        ('0-30 append ["a","x"]; 10-40 append ["a","y"]; 50-60 get ["a","yx"]', PASS),
        ('0-10 put ["a","x"]; 20-30 get ["b","x"]', FAIL),  # another key's
        ('0-10 append ["a","x"]; 20- put ["a",""]; 30-40 get ["a",""]', PASS),  # a reset on its way
    ],
)
def test_keys_are_checked_separately(history, verdict):
    assert judge_check("linearizable", _story(history).recording()).valid == verdict


def test_values_may_name_their_register():
    assert (
        judge_check("linearizable", _story("0-10 write [1,7]; 20-30 read [2,null]; 40-50 read [1,7]").recording()).valid
        == PASS
    )
    assert judge_check("linearizable", _story("0-10 write [1,7]; 20-30 read [1,null]").recording()).valid == FAIL


@pytest.mark.parametrize("check", ["linearizable", "sequential"])
@pytest.mark.parametrize(
    "history",
    [
        "0-10 write 1; 20-30 write 2",
        "0-10 write 1; 20- read 1",  # no client got the answer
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
def test_a_history_that_needs_no_storage_is_unknown(history, check):
    checked = judge_check(check, _story(history).recording())
    assert (checked.valid, checked.why.split(":")[0]) == (UNKNOWN, "Nothing was compared")


def test_a_refused_write_must_stay_invisible():
    assert judge_check("linearizable", _story("0-10 fail write 1; 20-30 read null").recording()).valid == PASS
    assert judge_check("linearizable", _story("0-10 fail write 1; 20-30 read 1").recording()).valid == FAIL


def test_a_contended_mutex_has_one_holder():
    held = "0-10 acquire null; 20-50 acquire null; 40-45 release null"
    assert judge_check("linearizable", _story(held).recording()).valid == PASS
    assert judge_check("linearizable", _story("0-10 acquire null; 20-30 acquire null").recording()).valid == FAIL


def test_operations_of_one_instant_count_in_the_order_of_the_history():
    after = Story().call("write", 0, 10, value=1).call("read", 10, 20, result=None)
    assert judge_check("linearizable", after.recording()).valid == FAIL


def test_a_stale_read_is_explained():
    checked = judge_check("linearizable", _story("0-10 write 1; 20-30 write 2; 40-50 read 1").recording())
    assert checked.why == "c2 read 1 through n1, but 2 had already replaced it."
    assert [one.text for one in checked.evidence] == [
        "c0 wrote 1 through n1 at 0.010 s",
        "c1 wrote 2 through n1 at 0.030 s",
        "c2 read 1 through n1 at 0.050 s",
    ]
    assert checked.contradiction.instead == ["2"]


@pytest.mark.parametrize(
    ("history", "why", "instead", "written"),
    [
        ("0-10 write 1; 20- write 2; 30-40 read 2; 50-60 read 1",
         "c3 read 1 through n1, but 2 had already replaced it.",
         ["2"], ["c1 wrote 2 through n1 at 0.020 s, no answer"]),
        ("0-10 write 1; 20-30 write 2; 40-90 cas [2,3]; 50-60 read 1",
         "c3 read 1 through n1, but 2 had already replaced it.",
         ["2", "3"],
         ["c1 wrote 2 through n1 at 0.030 s", "c2 replaced 2 with 3 through n1 at 0.040 s, answered later"]),
        ("0-10 write 1; 20-30 read null", "c1 read null through n1, but 1 was already written.",
         ["1"], ["c0 wrote 1 through n1 at 0.010 s"]),
        ("0-10 write 1; 20-30 write 2; 40-50 cas [1,3]",
         "c2 replaced 1 with 3 through n1, but 2 had already replaced 1.", [], ["c1 wrote 2 through n1 at 0.030 s"]),
        # All later reads agree with the last one: the first is the stale one.
        ("0-20 write 1; 10-30 write 2; 40-50 read 1; 60-70 read 2; 80-90 read 2",
         "No valid order of the operations explains this answer: c2 read 1 through n1.",
         ["2"], ["c1 wrote 2 through n1 at 0.030 s"]),
    ],
)  # fmt: skip
def test_each_expected_value_has_its_write_as_evidence(history, why, instead, written):
    checked = judge_check("linearizable", _story(history).recording())
    assert checked.why == why
    assert checked.contradiction.instead == instead
    texts = [one.text for one in checked.evidence]
    assert [text for text in written if text not in texts] == []
    assert len(texts) <= 7


@pytest.mark.parametrize(
    ("transactions", "verdict"),
    [
        ('0-10 txn [["w","x",1],["w","y",2]]; 20-30 txn [["r","x",1],["r","y",2]]', PASS),
        ('0-10 txn [["w","x",1],["w","y",2]]; 20-30 txn [["r","x",1],["r","y",null]]', FAIL),
        ('0-10 txn [["append","x",1]]; 20-30 txn [["r","x",[1]]]', UNKNOWN),  # Lists are another model's.
    ],
)
def test_transactions_see_several_registers_at_one_instant(transactions, verdict):
    assert judge_check("linearizable", _story(transactions).recording()).valid == verdict


def test_operations_without_a_model_are_unknown():
    assert judge_check("linearizable", Story().call("transfer", 0, 1).recording()).valid == UNKNOWN


def test_a_budget_that_runs_out_is_unknown_and_never_a_pass():
    story = _story("; ".join([*(f"0-100 enqueue {number}" for number in range(8)), "200-300 dequeue 99"]))
    calls = calls_of(story.recording())
    assert judge_objects({"q": calls}, Queue(), budgets=(10, 100)).valid == UNKNOWN


def test_a_search_that_would_take_too_much_memory_is_unknown(monkeypatch):
    monkeypatch.setattr(linearizable_search, "MAX_MEMORY_BYTES", 100_000)
    story = _story("; ".join([*(f"0-100 enqueue {number}" for number in range(8)), "200-300 dequeue 99"]))
    assert judge_objects({"q": calls_of(story.recording())}, Queue()).valid == UNKNOWN


def test_all_objects_share_a_budget(monkeypatch):
    story = _story("; ".join([*(f"0-100 enqueue {number}" for number in range(4)), "200-300 dequeue 99"]))
    queues = {"q": calls_of(story.recording())}
    assert judge_objects(queues, Queue()).valid == FAIL
    monkeypatch.setattr(linearizable, "MAX_TOTAL_CONFIGURATIONS", 10)
    assert judge_objects(queues, Queue()).valid == UNKNOWN


def test_equal_writes_without_answers_do_not_multiply_the_search():
    writes = "; ".join("0- write 1" for _ in range(40))
    steps = steps_of(calls_of(_story(f"{writes}; 0-10 write 2; 20-30 read 1; 40-50 read 3").recording()), Register())
    found = search(steps, Register(), budget=1000)
    assert found.is_linearizable is False


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize(("final_read", "verdict"), [(2, PASS), (1, FAIL)])
def test_a_long_jepsen_log_fails_only_with_a_planted_stale_read(tmp_path, seed, final_read, verdict):
    rows = _atomic_register_log(Random(seed))
    rows += ["0 :invoke :write 2", "0 :ok :write 2", "1 :invoke :read nil", f"1 :ok :read {final_read}"]
    path = tmp_path / "jepsen.log"
    path.write_text("\n".join(rows))
    assert judge_check("linearizable", import_history(path).recording, Register()).valid == verdict


def _atomic_register_log(random: Random, clients: int = 5, steps: int = 600) -> list[str]:
    """Log concurrent clients of a correct register. Values repeat, so the check has to search."""
    rows, pending, state = [], {}, "nil"
    for _ in range(steps):
        process = random.randrange(clients)
        if process in pending:
            rows.append(pending.pop(process))
            continue
        f, old, new = random.choice(("read", "write", "cas")), random.randrange(4), random.randrange(4)
        value = {"read": state, "write": new, "cas": f"[{old} {new}]"}[f]
        outcome = "fail" if f == "cas" and state != old else "ok"
        if f != "read" and outcome == "ok":
            state = new
        rows.append(f"{process} :invoke :{f} {'nil' if f == 'read' else value}")
        pending[process] = f"{process} :{outcome} :{f} {value}"
    return rows + list(pending.values())


def _story(history: str) -> Story:
    """Parse `0-10 write 1; 20- info read 5`: times in ms, an outcome other than ok, what, its argument or answer."""
    story = Story()
    for clause in history.split("; "):
        span, *rest, f, text = clause.split()
        begin, end = span.split("-")
        value = json.loads(text)
        is_read = f in ("read", "get", "dequeue")
        asked = [value[0], None] if is_read and isinstance(value, list) else (None if is_read else value)
        outcome = rest[0] if rest else "ok"
        story.call(f, float(begin), float(end) if end else None, outcome, value=asked, result=value)
    return story
