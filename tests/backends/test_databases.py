"""`make databases` names experiments that exist, and its slow motion changes nothing but times."""

from chaosctl.catalogue import catalogue
from chaosctl.experiment.load import load
from tests.backends import databases


def test_the_exceptions_name_existing_experiments():
    assert {*databases.EMBEDDED_ONLY, *databases.SLOWDOWN_OVERRIDES} <= set(databases.names())


def test_slow_motion_changes_times_and_the_rate_and_nothing_else():
    case = databases.Case("two-phase-commit/partition", "embedded")
    usual, slow = (load(text, catalogue()) for text in (case.text, databases.slowed(case.text, 4)))
    assert (slow.duration, slow.workload.rate) == (usual.duration * 4, usual.workload.rate / 4)
    assert slow.faults[0].at.low == usual.faults[0].at.low * 4
    assert (slow.expect, slow.seed, slow.faults[0].groups) == (usual.expect, usual.seed, usual.faults[0].groups)
    assert "system.options.vote_timeout=400ms" in list(databases.slowed_defaults(case.text, 4))
