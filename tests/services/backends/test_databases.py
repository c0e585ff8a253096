"""Tests of `databases.py`, the script that runs experiments slowed down on real servers."""

from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from tests.services.backends import databases

CASE = databases.Case("two-phase-commit/partition", backend="embedded")
SLOWDOWN = 4


def test_the_exceptions_name_existing_experiments():
    assert {*databases.EMBEDDED_ONLY, *databases.SLOWDOWN_OVERRIDES} <= set(databases.experiment_names())


def test_slow_motion_changes_times_and_the_rate_and_nothing_else():
    original = load(CASE.text, catalogue())

    slow = load(databases.slow_down(CASE.text, SLOWDOWN), catalogue())

    assert slow.duration == original.duration * SLOWDOWN
    assert slow.faults[0].at.low == original.faults[0].at.low * SLOWDOWN
    assert slow.workload.rate == original.workload.rate / SLOWDOWN
    assert slow.expect == original.expect
    assert slow.seed == original.seed
    assert slow.faults[0].groups == original.faults[0].groups


def test_slow_motion_also_stretches_the_default_timeouts_of_the_pattern():
    overrides = list(databases.slow_default_overrides(CASE.text, SLOWDOWN))
    assert "system.options.vote_timeout=400ms" in overrides  # The default is 100 ms.
