"""The core knows some things of applications only by name. These names must stay right."""

from chaosctl.analysis.facts.run.trials import has_ended_trial, has_warmed_up
from chaosctl.applications.records.events import TrialEnded, WarmedUp
from tests.analysis.metrics.run_builder import RunBuilder
from tests.analysis.verdict.judging import assert_documented_and_unknown_without_data


def test_the_check_is_documented_and_unknown_for_an_empty_recording():
    assert_documented_and_unknown_without_data("changes")


def test_the_core_recognises_the_events_of_trials():
    run = RunBuilder()
    for event in (WarmedUp, TrialEnded):
        run.event(0, "runner", event.event_name(), role="runner")
    assert has_warmed_up(run.recording)
    assert has_ended_trial(run.recording)
