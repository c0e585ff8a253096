"""What the model checker needs of checks, to judge every prefix of a run."""

from types import SimpleNamespace

import pytest

from chaosctl import BadInput, Timing
from chaosctl.analysis.checks import CLASSES, load_check
from chaosctl.analysis.checks.check import timing_of
from chaosctl.analysis.checks.isolation.levels import LEVELS
from tests.analysis.checks.recording_builder import RecordingBuilder


def test_every_built_in_check_declares_its_timing():
    for check in map(load_check, (*CLASSES, *LEVELS)):
        assert timing_of(check) is check.timing


def test_a_check_without_a_timing_gets_the_order_across_nodes():
    assert timing_of(SimpleNamespace()) is Timing.GLOBAL_ORDER


def test_a_timing_of_another_type_is_refused():
    with pytest.raises(BadInput, match=r"must be one of Timing\.NO_ORDER"):
        timing_of(SimpleNamespace(timing="node"))


def test_an_exception_is_a_violation_and_a_crash_is_none():
    assert RecordingBuilder("!n2 started\n!n2 killed").check("no-exceptions").result == "pass"
    result = RecordingBuilder("!n2 died why=raised").check("no-exceptions")
    assert (result.result, result.why) == ("fail", "n2 raised.")
