"""Correct patterns pass the schedules that are aimed at their variants and mutants.

An aimed schedule is an experiment that was written to expose one planted bug. Without the bug, no check may fail.
"""

import pytest

from tests.conftest import SHIPPED_PATTERNS
from tests.mutants.hunt import aimed_schedules
from tests.mutants.mutant import failure_names


@pytest.mark.conformance
@pytest.mark.parametrize("pattern", SHIPPED_PATTERNS)
def test_correct_pattern_passes_aimed_schedules(pattern, simulate):
    false_alarms = {}
    for text in aimed_schedules(pattern):
        run = simulate(text)
        if failure_names(run.finished.verdict):
            false_alarms[run.finished.plan.experiment.name] = run.why
    assert not false_alarms
