"""A bank may refuse a request only if a balance requires that.

In each case the bank refuses a transfer from account a0 to a1. Accounts open with 100. Another transaction, g,
reserves 60 of a0 when it prepares, and takes them when it commits.

Each event is written as `node event field=value`. `@100` sets its time in ms, and `!` marks an event that the runner
recorded.
"""

import pytest

from chaosctl.analysis.verdict.checking import judge_check
from chaosctl.node.messages import RUNNER
from chaosctl.patterns.transactions.saga import SagaOptions
from chaosctl.recording.records import EventRow
from tests.analysis.checks.recording_builder import RecordingBuilder

OPTIONS = {"accounts": 3, "balance": 100}
SENT_MS = 400
REFUSED_MS = 500
ANSWERED_MS = 600
REFUSED = f'@{REFUSED_MS} n1 decided gid=c1-1 decision=abort cause="business-rejection"'
RESERVED = 'n2 prepared gid=g effects={"a0":-60}'
DEBITED = f"{RESERVED}; n2 committed gid=g"


def refused_transfer(events: str, amount: int, extra_fields: dict | None = None, **options) -> RecordingBuilder:
    """Return a run in which a client is refused a transfer of `amount`. `options` are those of the bank."""
    run = RecordingBuilder(events, facts=SagaOptions(**OPTIONS | options).facts())
    transfer = {"from": "a0", "to": "a1", "amount": amount} | (extra_fields or {})
    return run.call("transfer", SENT_MS, ANSWERED_MS, "fail:abort", value=transfer)


def judge_refusal(events: str, amount: int, extra_fields: dict | None = None, **options) -> str:
    return refused_transfer(events, amount, extra_fields, **options).check("no-spurious-aborts").result


@pytest.mark.parametrize(
    ("events", "amount", "expected"),
    [
        (REFUSED, 100, "fail"),  # The balance is just enough.
        (REFUSED, 101, "pass"),
        (f"@100 {DEBITED}; {REFUSED}", 40, "fail"),
        (f"@100 {DEBITED}; {REFUSED}", 41, "pass"),
        (f"@450 {DEBITED}; {REFUSED}", 41, "pass"),  # Debited during the request.
        (f"{REFUSED}; @550 {DEBITED}", 41, "fail"),  # Debited after the refusal.
        (f"@100 {RESERVED}; {REFUSED}", 41, "pass"),  # Reserved money is unavailable.
        (f"@100 {RESERVED}; n2 aborted gid=g; {REFUSED}", 41, "fail"),  # The reservation was released.
        (REFUSED.replace("business-rejection", "lock-timeout"), 1, "pass"),
        (f"!n2 started lost_syncs=1; {REFUSED}", 1, "pass"),  # The balance is unknown after data loss.
    ],
)
def test_low_balance_justifies_a_refusal(events, amount, expected):
    assert judge_refusal(events, amount) == expected


def test_delayed_commit_may_justify_a_refusal():
    recording = refused_transfer(f"{REFUSED}; @900 {DEBITED}", amount=41).recording()
    for event in recording.events[1:]:
        event.incarnation = 1  # Emitted before the restart, and sent after it.
    assert judge_check("no-spurious-aborts", recording).result == "pass"


@pytest.mark.parametrize(("limit", "expected"), [(0, "fail"), (110, "fail"), (109, "pass")])
def test_limit_justifies_a_refusal(limit, expected):
    assert judge_refusal(REFUSED, amount=10, max_balance=limit) == expected


@pytest.mark.parametrize(("taken", "expected"), [(60, "fail"), (95, "pass")])
def test_poor_guarantor_justifies_a_refusal(taken, expected):
    events = f'@100 n2 prepared gid=g effects={{"a2":-{taken}}}; n2 committed gid=g; {REFUSED}'
    assert judge_refusal(events, amount=10, extra_fields={"guarantor": "a2"}) == expected


def test_refusal_without_a_request_is_ignored():
    run = RecordingBuilder(REFUSED, facts=SagaOptions(**OPTIONS).facts())
    transfer = {"from": "a0", "to": "a1", "amount": 1}
    run.call("transfer", REFUSED_MS + 100, REFUSED_MS + 200, "fail:abort", value=transfer)  # Sent after the refusal.
    assert run.check("no-spurious-aborts").result == "pass"


@pytest.mark.parametrize("outcome", ["info:net-timeout", "fail:temporarily-unavailable"])
def test_a_request_is_blamed_only_if_its_own_client_got_the_refusal(outcome):
    run = RecordingBuilder(REFUSED, facts=SagaOptions(**OPTIONS).facts())
    run.call("transfer", SENT_MS, ANSWERED_MS, outcome, value={"from": "a0", "to": "a1", "amount": 1})
    assert run.check("no-spurious-aborts").result == "pass"


def test_a_request_that_may_have_met_a_lock_is_not_blamed():
    assert judge_refusal(f'{REFUSED}; n1 decided gid=g decision=abort cause="lock-timeout"', amount=1) == "pass"


def test_lost_data_justifies_any_refusal():
    recording = refused_transfer(REFUSED, amount=1).recording()
    recording.events.insert(0, EventRow(time=1, node="n2", role=RUNNER, event="started", fields={"wiped": True}))
    result = judge_check("no-spurious-aborts", recording)
    assert result.result == "pass"
    assert "none was compared" in result.why
