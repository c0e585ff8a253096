"""The runner learns from one module whether to wait, to sample again, or to stop."""

import re
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from chaosctl.applications import execution
from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.oracle.next_step import NothingWrong, SampleAgain, Wait, next_step, reason_to_wait
from chaosctl.applications.records.encoding import from_plain
from chaosctl.applications.records.trials import Trial
from tests.applications.oracle.recordings import CANCEL, CONFLICT, OK, PAY, app, new
from tests.applications.oracle.trips import BOOKED, FAILED, saga

ORDER, PAYMENT = new("orders", total=5), new("payments", amount=5)
SHOP = app([ORDER, PAYMENT])


def steps_for(run):
    """Return the answer while the runner may wait, and afterwards."""
    reference, [judgement] = judge_trials(run.recording(), (), run.matters)
    return reason_to_wait(judgement.trial, reference), next_step(judgement.trial, reference)


def test_a_trial_with_the_usual_changes_is_done_at_once():
    assert steps_for(SHOP.fault([ORDER, PAYMENT])) == (None, NothingWrong(is_undone=False))


@pytest.mark.parametrize(("payments", "is_work_missing"), [(0, True), (2, False)])
def test_wrong_changes_are_first_waited_for_and_then_sampled_again(payments, is_work_missing):
    wait, afterwards = steps_for(SHOP.fault([ORDER, *[PAYMENT] * payments]))
    assert isinstance(wait, Wait)
    assert (wait.is_work_missing, wait.expects_timer) == (is_work_missing, False)
    assert afterwards == SampleAgain(differs_in="rows", tables=("payments",), is_question=False, is_undone=False)


def test_missing_work_in_a_polled_table_may_come_from_a_timer():
    wait, _ = steps_for(app([ORDER, PAYMENT], polled=["payments"]).fault([ORDER]))
    assert wait.expects_timer


def test_a_race_whose_second_request_was_never_sent_is_done():
    staged = tuple(msgspec.structs.replace(run, has_stages=True) for run in SHOP.reference_runs)
    shop = replace(SHOP, reference_runs=staged).with_reference_runs([PAY, CANCEL], [ORDER], race="together")
    run = shop.race([ORDER, PAYMENT], OK, race="together", not_injected_reason="no such message")
    reference, [judgement] = judge_trials(run.recording(), (), run.matters)
    assert next_step(judgement.trial, reference) == NothingWrong(is_undone=False)


@pytest.mark.parametrize(("second", "is_undone"), [(CONFLICT, False), (OK, True)])
def test_the_winner_of_a_race_is_not_undone_if_the_loser_was_told(second, is_undone):
    _, afterwards = steps_for(saga([BOOKED]).twice([BOOKED, BOOKED]).race([BOOKED, FAILED], OK, second))
    assert afterwards.is_undone == is_undone


def test_the_runner_knows_nothing_else_of_the_oracle():
    source = "".join(path.read_text("utf-8") for path in Path(execution.__file__).parent.rglob("*.py"))
    assert set(re.findall(r"applications\.oracle\S*", source)) == {"applications.oracle.next_step"}


def test_a_trial_in_another_format_is_refused_and_does_not_pass_as_empty():
    with pytest.raises(msgspec.ValidationError, match="changes"):
        from_plain({"name": "reset", "changes": []}, Trial)
