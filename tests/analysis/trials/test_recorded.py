"""Recordings of real programs get their right verdicts. Each lists the trials that must fail; all others must pass.

Each file in recorded/ has the events `warmed_up`, `sampled`, `restart_sampled` and `trial_ended` of one search.
"""

from dataclasses import replace
from pathlib import Path

import pytest

from chaosctl.analysis.history.files.log_files import read_rows
from chaosctl.analysis.history.records import EventRow
from chaosctl.analysis.trials.causes import group_by_cause, suspect_of
from chaosctl.analysis.trials.judge import judge_trials
from tests.analysis.checks.recording_builder import RecordingBuilder

CAUSES = {
    # Gitea 1.25.5 lowers both counts of stars even if its DELETE finds no row. It writes its activity feed in a second
    # transaction, and the size of a new repository in a third.
    "gitea": {
        "DELETE /api/v1/user/starred/tester/*, race: repository, user": 3,
        "missing: action": 6,
        "missing: action, repository": 2,
    },
    # Oscar 4.2.1 accepts a voucher for a basket that is being checked out at the full price. It also counts the uses
    # of a voucher by reading and writing back (django-oscar#4580).
    "oscar": {
        "POST /api/basket/add-voucher/ and POST /api/checkout/, race: offer_conditionaloffer, order_line, "
        "order_lineprice, order_order, order_orderdiscount, order_orderlinediscount, voucher_voucher, "
        "voucher_voucherapplication": 4,
        "POST /api/checkout/, race: offer_conditionaloffer, voucher_voucher": 2,
    },
    # Celery on RabbitMQ acknowledges before the work. Only the crash between the two loses it.
    "celery-early-ack": {"missing: exports": 1},
    # Two replicas claim rows with SKIP LOCKED, and send a mail for each. That is correct.
    "job-table": {},
}


@pytest.mark.parametrize("name", CAUSES)
def test_exactly_the_true_bugs_are_found_and_the_worst_comes_first(name):
    events = list(read_rows(Path(__file__).with_name("recorded") / f"{name}.jsonl.gz", EventRow))
    judge, judgements = judge_trials(replace(RecordingBuilder().call("pay", 0, 1).recording(), events=events), ())
    suspects = [suspect_of(trial, symptom, judge.warm_up) for trial, symptoms, _ in judgements for symptom in symptoms]
    assert len(judgements) > 20
    assert [(str(cause), len(group)) for cause, group in group_by_cause(suspects).items()][:1] == [
        *CAUSES[name].items()
    ][:1]
    assert {str(cause): len(group) for cause, group in group_by_cause(suspects).items()} == CAUSES[name]
