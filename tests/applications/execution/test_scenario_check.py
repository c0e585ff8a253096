"""A failed assertion counts, unless the answer has told the scenario that its work is still under way."""

import pytest

from chaosctl.applications.execution.scenario_check import reports_unfinished_work
from chaosctl.applications.records.trials import Answer, ReferenceRun
from chaosctl.applications.reference.redaction import Redactor
from tests.applications.oracle.recordings import PAY
from tests.applications.oracle.test_undone import trip


@pytest.mark.parametrize(
    ("usual", "actual", "is_unfinished"),
    [
        ("booked", "started", True),
        ("booked", "booked", False),
        ("booked", "failed", False),
        ("booked", "", False),
        ("started", "started", False),
        ("started booked", "started booked", False),
    ],
)
def test_only_an_earlier_status_in_place_of_the_final_one_means_unfinished(usual, actual, is_unfinished):
    redactor = Redactor()

    def answer(words):
        return Answer(status="201", texts=tuple(map(redactor.digest, words.split())))

    runs = [ReferenceRun(requests=[PAY], answers=[answer(usual)], changes=[trip("booked", "started")])]
    assert reports_unfinished_work(answer(actual), runs, redactor) == is_unfinished
