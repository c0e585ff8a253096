"""A reconciler must report exactly the real discrepancies.

A reconciler compares the records of services. Here the record of transaction g is `damaged` on purpose, and the
reconciler must report a `discrepancy` of the same kind. Transaction h is intact.

`stories.py` explains `Story` and the notation of events.
"""

import pytest

from tests.checkers.stories import Story

DONE = "n1 committed gid=h"
DAMAGED = "n1 damaged gid=g kind=missing"
FOUND = "n1 discrepancy gid=g kind=missing"
REPAIRED = "n1 repaired gid=g kind=missing"


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        (DONE, "pass"),  # Nothing injected, nothing reported.
        (f"{DAMAGED}; {FOUND}; {REPAIRED}", "pass"),
        (f"{DAMAGED}; {FOUND}; {FOUND}; {REPAIRED}", "pass"),  # Found twice, repaired once.
        (f"{DAMAGED}; {FOUND}; {REPAIRED}; {REPAIRED}", "fail"),
        (DAMAGED, "fail"),  # Missed.
        (FOUND, "fail"),  # A false alarm.
        (f"{DAMAGED}; n1 discrepancy gid=g kind=amount", "fail"),  # The wrong kind.
        (f"{DAMAGED}; {FOUND}; n1 discrepancy gid=f kind=missing", "fail"),  # One too many.
        (f"@end-100 {DAMAGED}", "pass"),  # Too late to be found.
        (f"{DAMAGED}; @end-1000 !n2 killed incarnation=0", "unknown"),  # n2 is down.
        (f"{FOUND}; !n2 started lost_syncs=1", "unknown"),  # Its disk forgot something.
        (f"n1 message_acknowledged message=g consumer=n2; {FOUND}", "pass"),  # A message broker lost it.
        (f"n1 message_acknowledged message=g consumer=n2; n2 committed gid=g; {FOUND}", "fail"),
        ("", "unknown"),
    ],
)
def test_reconciler_finds_exactly_the_damage(events, verdict):
    assert Story(f"{DONE}; {events}" if events else "").check("reconciles-exactly").valid == verdict
