"""The metric `lock-hold-time`, against the steps of one branch at known times in ms."""

import pytest

from tests.analysis.metrics.run_builder import RunBuilder
from tests.analysis.metrics.values import AtLeast, claim

LOCKED = (1000, "rows_locked")
PREPARED = (1100, "prepared")


@pytest.mark.parametrize(
    ("steps", "expected_s"),
    [
        ([LOCKED, PREPARED, (3000, "committed")], 2),
        ([LOCKED, PREPARED, (1200, "voted_no"), (3000, "aborted")], 2),
        ([LOCKED, (1300, "work_undone")], 0.3),
        ([LOCKED, (1300, "read_only")], 0.3),
        ([LOCKED, PREPARED, (1200, "committed"), (2000, "rows_locked"), (2500, "work_undone")], 0.5),
        ([LOCKED, PREPARED], AtLeast(9)),  # The run ends at 10 s.
        ([PREPARED, (3000, "committed")], None),  # TCC, or a recording from before nodes reported their locks.
    ],
)
def test_rows_are_locked_from_the_update_to_the_end_of_the_branch(steps, expected_s):
    run = RunBuilder()
    for at_ms, event in steps:
        run.event(at_ms, "n2", event, gid="g", effects={})
    assert claim(run, "lock-hold-time") == expected_s
