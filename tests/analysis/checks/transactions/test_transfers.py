"""Transfers and messages must be finished at the end of a run.

The transfer g moves 5 in two local transactions: a debit of account a0 on n1, and a credit of a1 on n2. These
changes are its `legs`, and `g/back` is its refund. A dead letter is a message that was set aside after too many
deliveries.

Each event is written as `node event field=value`. `@100` sets its time in ms, `@end-10` is 10 ms before the run ends,
`@grace` is 2 s before it ends, `n1/1` is n1 after a restart, and `!` marks an event that the runner recorded.
"""

import pytest

from chaosctl import Facts
from tests.analysis.checks.recording_builder import GRACE_START_MS, MS, RecordingBuilder

DEBIT = 'n1 prepared gid=g effects={"a0":-5}; n1 committed gid=g'
CREDIT = 'n2 prepared gid=g effects={"a1":5}; n2 committed gid=g'
WRONG_CREDIT = 'n2 prepared gid=g effects={"a3":5}; n2 committed gid=g'
WRONG_REFUND = 'n2 prepared gid=g/back effects={"a1":5}; n2 committed gid=g/back'
DEBIT_OF_H = 'n1 prepared gid=h effects={"a0":-5}; n1 committed gid=h'
H_ACCEPTED = 'n1 accepted_transfer gid=h legs={"a0":-5,"a1":5}'
REFUND = 'n1 prepared gid=g/back effects={"a0":5}; n1 committed gid=g/back'
ACCEPTED = 'n1 accepted_transfer gid=g legs={"a0":-5,"a1":5}'


@pytest.mark.rows(quick=12)
@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (f"{DEBIT}; @6000 {CREDIT}", "pass"),  # Slow, but complete.
        (f"{DEBIT}; {REFUND}", "pass"),  # Refused, and compensated.
        (DEBIT, "fail"),
        (CREDIT, "fail"),  # A credit without a debit.
        (f"{DEBIT}; {CREDIT}; {REFUND}", "fail"),  # Done and undone.
        (f"{ACCEPTED}; {DEBIT}; {CREDIT}", "pass"),
        (f"{ACCEPTED}; {DEBIT}; {REFUND}", "pass"),
        (f"{ACCEPTED}; {DEBIT}; {WRONG_CREDIT}", "fail"),  # Arrived on another account.
        (f"{DEBIT}; {WRONG_REFUND}", "fail"),  # Paid back to the wrong account.
        (f"{DEBIT}; {CREDIT}; n2 committed gid=g", "fail"),  # Arrived twice.
        (f"{DEBIT}; {CREDIT}; @end-10 {DEBIT_OF_H}", "unknown"),  # h was on its way as the run ended.
        (f"@end-10 {DEBIT}", "unknown"),  # So was the only transfer.
        (f"{DEBIT}; @end-1000 !n2 killed incarnation=0", "unknown"),  # n2 is down.
        (f"{DEBIT}; !n2 started lost_syncs=1", "unknown"),  # Its disk forgot what it had.
        # Aborted too late for a refund:
        (f"{DEBIT}; @end-500 n3 decided gid=g decision=abort participants=[]", "unknown"),
        (f"{DEBIT}; {CREDIT}; @end-500 {REFUND}", "unknown"),  # The compensation is still running.
        (f"{DEBIT}; @grace-1000 n3 decided gid=g decision=abort participants=[]", "fail"),  # No refund in 3 s.
        (f"{DEBIT}; @end-500 n3 decided gid=h decision=abort participants=[]", "fail"),  # Another transfer.
        # g is stuck:
        (f"{DEBIT}; {DEBIT_OF_H}; @end-500 n3 decided gid=h decision=abort", "fail"),
        ("n1 decided gid=g decision=abort participants=[]", "unknown"),  # Nothing ever happened.
    ],
)
def test_transfer_is_complete_or_undone(events, verdict):
    assert RecordingBuilder(events).check("eventual-atomicity").result == verdict


@pytest.mark.parametrize(
    ("events", "outcomes", "verdict"),
    [
        (ACCEPTED, ["ok"], "pass"),
        (ACCEPTED, ["info", "ok"], "pass"),
        (f"{ACCEPTED}; {ACCEPTED}", ["ok"], "pass"),  # One transfer, reported twice.
        (f"{ACCEPTED}; {H_ACCEPTED}", ["ok"], "fail"),  # One requested, two accepted.
        (ACCEPTED, ["ok", "ok"], "fail"),  # Two acknowledged, one accepted.
        (ACCEPTED, ["fail:abort"], "fail"),  # Refused, and accepted.
        (ACCEPTED, ["info"], "unknown"),  # No definite answer to compare.
        (f"{ACCEPTED}; @end-1000 !n2 killed incarnation=0", ["ok", "ok"], "unknown"),
    ],
)
def test_answers_match_accepted_transfers(events, outcomes, verdict):
    run = RecordingBuilder(events)
    for outcome in outcomes:
        run.then("transfer", outcome, value={"from": "a0", "to": "a1", "amount": 5})
    assert run.check("response-matches-acceptance").result == verdict


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ("n1 message_stored message=g; n1 message_done message=g", "pass"),
        ("n1 message_stored message=g; n1/1 message_done message=g", "pass"),
        ("n1 message_stored message=g", "fail"),
        ("n1 message_stored message=g; n1 message_done message=g; n1 message_stored message=g", "fail"),  # Put back.
        ("n1 message_stored message=g; n2 message_done message=g", "fail"),  # Another node's table.
        ("@end-10 n1 message_stored message=g", "unknown"),  # As the run ended.
        ("n1 message_stored message=g; n1 dead_lettered message=g gid=g", "pass"),  # Kept and counted.
        # Tried again:
        ("n1 message_stored message=g; n1 dead_lettered message=g; n1 message_stored message=g", "fail"),
        ("n1 message_stored message=g; @end-1000 !n2 killed incarnation=0", "unknown"),
        ("n1 message_done message=g", "unknown"),
    ],
)
def test_no_message_is_left(events, verdict):
    assert RecordingBuilder(events).check("no-stuck-messages").result == verdict


THREE_DELIVERIES = "n1 message_stored message=g; n1 redelivered message=g nth=1; n1 redelivered message=g nth=2"
DEAD_LETTER = f"{THREE_DELIVERIES}; n1 dead_lettered message=g gid=g tries=3"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (DEAD_LETTER, "pass"),
        (f"{THREE_DELIVERIES}; n1 message_done message=g", "pass"),  # The last delivery succeeded.
        (f"{THREE_DELIVERIES}; n1 redelivered message=g nth=3; n1 message_done message=g", "fail"),  # Too many.
        # A new count:
        (f"{DEAD_LETTER}; n1 message_stored message=g; {THREE_DELIVERIES}; n1 message_done message=g", "pass"),
    ],
)
def test_deliveries_are_limited(events, verdict):
    run = RecordingBuilder(events, facts=Facts(max_deliveries=3))
    assert run.check("no-stuck-messages").result == verdict


@pytest.mark.parametrize(
    ("later_events", "verdict"),
    [
        ("", "fail"),
        ("@5000 n1 message_stored message=g; n1 message_done message=g", "pass"),
        ("@5000 n1 message_stored message=g; n1 dead_lettered message=g gid=g", "pass"),  # It failed again.
        ("@5000 !n1 killed incarnation=0; !n1 started; !n1 ready", "pass"),  # The crash may have lost the command.
        ("@5000 !n2 killed incarnation=0; !n2 started; !n2 ready", "fail"),  # Another node restarted.
        ("@end-1000 !n1 killed incarnation=0", "unknown"),
    ],
)
def test_operator_revives_dead_letters(later_events, verdict):
    run = RecordingBuilder(f"{DEAD_LETTER}; {later_events}")
    run.fault_row("applied", 4500, kind="operator", targets=["n1"], keys={"command": "redeliver"})
    assert run.check("no-stuck-messages").result == verdict


def test_later_dead_letter_may_stay():
    run = RecordingBuilder(f"@5000 {DEAD_LETTER}")
    run.fault_row("applied", 4500, kind="operator", targets=["n1"], keys={"command": "redeliver"})
    assert run.check("no-stuck-messages").result == "pass"


@pytest.mark.parametrize(("stalled_ms", "verdict"), [(500, "fail"), (1500, "fail"), (2000, "unknown")])
def test_delayed_task_may_still_finish_a_transfer(stalled_ms, verdict):
    run = RecordingBuilder(DEBIT)
    run.fault_row("armed", name="stall", kind="stall", targets=["n3"], stall_ns=stalled_ms * MS)
    run.fault_row("applied", GRACE_START_MS - 1000, name="stall", kind="stall", targets=["n3"], occurrence=0)
    run.fault_row("healed", GRACE_START_MS, name="stall", kind="stall", targets=["n3"], occurrence=0)
    assert run.check("eventual-atomicity").result == verdict
