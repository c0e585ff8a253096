"""The kinds of fault that a screen lists as untested."""

import pytest

from chaosctl.reports.details.limits import largest_gaps
from tests.analysis.checks.recording_builder import RecordingBuilder


@pytest.mark.parametrize("is_upgrade", [True, False])
def test_an_action_tests_sigterm_only_if_it_restarts_the_node(is_upgrade):
    run = RecordingBuilder(subject_kind="service")
    run.fault(100, 200, kind="operator", keys={"command": "deploy"}, targets=["n1"], is_upgrade=is_upgrade)
    assert ("SIGTERM" not in largest_gaps(run.recording())) == is_upgrade
