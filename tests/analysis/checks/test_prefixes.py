"""What the model checker needs of checks, to judge every prefix of a run."""

from chaosctl.analysis.checks import CLASSES, load_check
from chaosctl.analysis.checks.check import Check
from chaosctl.analysis.checks.isolation.levels import LEVELS
from tests.analysis.checks.recording_builder import RecordingBuilder


def test_every_built_in_check_declares_its_timing():
    for check in map(load_check, (*CLASSES, *LEVELS)):
        assert any("timing" in vars(base) for base in type(check).__mro__ if base is not Check)


def test_an_exception_is_a_violation_and_a_crash_is_none():
    assert RecordingBuilder("!n2 started\n!n2 killed").check("no-exceptions").result == "pass"
    result = RecordingBuilder("!n2 died why=raised").check("no-exceptions")
    assert (result.result, result.why) == ("fail", "n2 raised.")
