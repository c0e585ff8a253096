"""Which exits fail a run. Recovery is tested with whole runs, in tests/runs/test_recovery.py."""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story

READY = "@0 !n2 ready incarnation=0; @700 !n2 exited incarnation=0 status=2 error=panic"
AGAIN = "@800 !n2 exited incarnation=1 expected=false was_starting=true status=1 error=corrupt"


@pytest.mark.parametrize(
    ("events", "may_exit", "why"),
    [
        (f"{READY} expected=true", False, ""),
        (f"{READY} expected=false", True, ""),
        (f"{READY} expected=false", False, "n2 exited on its own at 0.700 s with status 2: 'panic'."),
        (f"{READY} expected=true; {AGAIN}", True, "n2 could not start again: it exited at 0.800 s with status 1"),
        (f"{READY} expected=true; {AGAIN}; @900 !n2 ready incarnation=2", True, ""),
    ],
)
def test_an_exit_fails_unless_a_fault_caused_it_or_the_file_allows_it(events, may_exit, why):
    result = judge_check("progress", Story(events, tolerates_exits=may_exit).call("read", 0, 5).recording())
    assert result.valid == ("fail" if why else "pass")
    assert result.why.startswith(why)
