"""The check `effects` and the final wait: duplicates fail at once, and late is not lost.

An effect is a trace that a request leaves in an application, such as a row with its ID. Here an order must be paid,
and then either shipped or refunded. It may be paid and refunded at most once.

In the final wait, the runner reads the effects and the amount of pending work again and again. The `ending` says
why it stopped: see `WaitEnding` in `chaosctl/analysis/facts/transactions/effects.py`. Times in the tables are in
seconds.
"""

import msgspec
import pytest

from chaosctl.analysis.facts.transactions.effects import Contract, FinalReading, Reading
from chaosctl.analysis.metrics import measure_all
from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.recording.records import EventRow
from tests.analysis.checks.recording_builder import RecordingBuilder

SECOND = 10**9
EFFECTS = ["paid", "shipped", "refunded"]
SAGA = {"done": ["paid", "shipped"], "compensated": ["paid", "refunded"]}


def order_recording(effect_ids, ending="idle", pending=0, *, answers="", error=""):
    """Clients sent a and b with success, and c without an answer.

    `effect_ids` has the IDs found for each effect, as "paid/shipped/refunded". Each character is one ID.
    So "ab/a/" says that a and b were paid, and a was shipped. If the application chooses the IDs, `answers` has
    those that it returned for a and b. `pending` is the length of its queue, or None if that is not measured.
    """
    run = RecordingBuilder().call("order", 5, 6, "info:net-timeout", value="c")
    for key, result in zip("ab", answers or "ab", strict=True):
        run.call("order", 1, 2, value=key, result=result)

    contract = Contract(EFFECTS, exactly_once=["paid", "refunded"], outcomes=SAGA, has_id_in_answer=bool(answers))
    effects = {effect: list(ids) for effect, ids in zip(EFFECTS, effect_ids.split("/"), strict=True)}
    reading = Reading(effects, pending={} if pending is None else {"queue": pending}, error=error)
    final = FinalReading({"order": contract}, reading, ending, since_ns=20 * SECOND, until_ns=25 * SECOND)
    fields = {"final": msgspec.to_builtins(final)}

    recording = run.recording()
    recording.events.append(
        EventRow(time=final.until_ns, node="runner", event="effects_read", role="runner", fields=fields)
    )
    return recording


@pytest.mark.parametrize(
    ("effect_ids", "answers", "verdict"),
    [
        pytest.param("ab/ab/", "", "pass", id="unacknowledged and absent"),
        pytest.param("abc/ac/b", "", "pass", id="done or compensated"),
        pytest.param("ab/aab/", "", "pass", id="at least once"),
        pytest.param("aab/ab/", "", "fail", id="paid twice"),
        pytest.param("abcc/abc/", "", "fail", id="unacknowledged and paid twice"),
        pytest.param("a/a/", "", "fail", id="lost"),
        pytest.param("//", "", "fail", id="empty tables"),
        pytest.param("abc/ab/", "", "fail", id="unacknowledged and half done"),
        pytest.param("ab/ab/b", "", "fail", id="done and compensated"),
        pytest.param("123/123/", "12", "pass", id="the answer with an ID was lost"),
        pytest.param("123/12/", "12", "fail", id="an unknown ID is half done"),
        pytest.param("1234/1234/", "12", "fail", id="more IDs than operations"),
        pytest.param("1/1/", "11", "fail", id="one ID for two operations"),
    ],
)
def test_each_id_needs_one_outcome(effect_ids, answers, verdict):
    assert judge_check("effects", order_recording(effect_ids, answers=answers)).result == verdict


@pytest.mark.parametrize(
    ("effect_ids", "ending", "pending", "verdict"),
    [
        ("ab/a/", "timeout", 1, "unknown"),
        ("ab/a/", "timeout", None, "unknown"),
        ("ab/a/", "backlog", 1, "unknown"),
        ("ab/a/", "deadline", 1, "fail"),
        ("ab/ab/", "timeout", 1, "unknown"),
        ("aab/ab/", "timeout", 1, "fail"),
    ],
)
def test_late_is_not_lost(effect_ids, ending, pending, verdict):
    result = judge_check("effects", order_recording(effect_ids, ending, pending))
    assert result.result == verdict
    assert "does not fit" not in result.why


def test_a_failed_query_proves_nothing():
    assert judge_check("effects", order_recording("//", "deadline", error="db is down")).result == "unknown"


def test_lost_writes_excludes_late_and_unacknowledged_effects():
    def lost_writes(ending):
        values = measure_all(order_recording("abc/a/", ending)).values_of("lost-writes")
        return [value.value for value in values if value.phase == "all"]

    assert lost_writes("idle") == [1]  # b. c was never acknowledged.
    assert lost_writes("timeout") == []  # b may still be shipped.
    assert measure_all(order_recording("ab/ab/", "timeout")).value("lost-writes") == 0  # Nothing is missing.
