"""A reconciler must report exactly the real discrepancies.

A reconciler compares the records of services. Here the record of transaction g is `damaged` on purpose, and the
reconciler must report a `discrepancy` of the same kind. Transaction h is intact.

Each event is written as `node event field=value`. `@end-10` is 10 ms before the run ends, and `!` marks an event that
the runner recorded.
"""

import pytest

from tests.analysis.checks.recording_builder import RecordingBuilder

H_COMMITS = "n1 committed gid=h"
DAMAGED = "n1 damaged gid=g kind=missing"
REPORTED = "n1 discrepancy gid=g kind=missing"
REPAIRED = "n1 repaired gid=g kind=missing"
LATE_ON_BUSY_MACHINE = (
    "@1300 n2 committed gid=g; !runner machine_busy process=n2 delay_ns=4e8 timeout_ns=5e7 delays=[[5e8,4e8]]"
)


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (H_COMMITS, "pass"),  # Nothing injected, nothing reported.
        (f"{DAMAGED}; {REPORTED}; {REPAIRED}", "pass"),
        (f"{DAMAGED}; {REPORTED}; {REPORTED}; {REPAIRED}", "pass"),  # Found twice, repaired once.
        (f"{DAMAGED}; {REPORTED}; {REPAIRED}; {REPAIRED}", "fail"),
        (DAMAGED, "fail"),  # Missed.
        (REPORTED, "fail"),  # A false alarm.
        (f"{DAMAGED}; n1 discrepancy gid=g kind=amount", "fail"),  # The wrong kind.
        (f"{DAMAGED}; {REPORTED}; n1 discrepancy gid=f kind=missing", "fail"),  # One too many.
        (f"@end-100 {DAMAGED}", "unknown"),  # Too late to be found.
        (f"{DAMAGED}; @end-1000 !n2 killed incarnation=0", "unknown"),  # n2 is down.
        (f"{REPORTED}; !n2 started lost_syncs=1", "unknown"),  # Its disk forgot something.
        (f"n1 message_acknowledged message=g consumer=n2; {REPORTED}", "pass"),  # A message broker lost it.
        (f"n1 message_acknowledged message=g consumer=n2; n2 committed gid=g; {REPORTED}", "fail"),
        (f"@100 n1 message_acknowledged message=g consumer=n2; @1200 {REPORTED}; {LATE_ON_BUSY_MACHINE}", "unknown"),
        (f"@1200 {REPORTED}; {LATE_ON_BUSY_MACHINE}", "fail"),  # No broker had it, so no delay explains it.
    ],
)
def test_reconciler_finds_exactly_the_damage(events, verdict):
    assert RecordingBuilder(f"{H_COMMITS}; {events}").check("reconciliation").result == verdict


def test_a_run_without_transactions_is_unknown():
    assert RecordingBuilder().check("reconciliation").result == "unknown"
