"""A special case of the oracle stays only while it decides a trial of a running program.

Each is switched off in turn, and some verdict in its recording must change. For a new one, add a route to
designs/designs.py. But first ask whether a difference to review (`rules/review.py`) would do.
"""

from collections.abc import Iterator
from functools import cache

import pytest

from chaosctl.applications.oracle.judge import judge_trial
from chaosctl.applications.oracle.rules.leftovers import Leftovers
from chaosctl.applications.oracle.rules.tolerances import Tolerances
from chaosctl.applications.records.changes import Change
from tests.applications.oracle.judging import judged_instances

RECORDED_ELSEWHERE = {
    "_skipped_tokens": "fencing-token",
    "_resent_mails": "job-table",
    "_is_abort_decision": "xa-transfer-good",
    "is_abort_evident": "saga-bug",
    "_is_barrier": "saga-bug",
    "_has_amount_back": "saga-bug",
}
ONLY_WORDING = {"_is_stable_amount"}

judged_once = cache(judged_instances)


def members_that_return(owner, result):
    for name, member in vars(owner).items():
        annotations = getattr(getattr(member, "fget", member), "__annotations__", {})
        if annotations.get("return") == result and name not in ONLY_WORDING:
            yield owner, name


SPECIAL_CASES = [*members_that_return(Tolerances, Iterator[Change]), *members_that_return(Leftovers, bool)]


def verdict(symptoms):
    return [(each.kind, each.is_question, each.subjects) for each in symptoms]


def test_the_number_of_special_cases_changes_only_on_purpose():
    assert len(SPECIAL_CASES) == 21


@pytest.mark.thorough
@pytest.mark.parametrize(("owner", "name"), SPECIAL_CASES)
def test_each_special_case_decides_a_recorded_trial(owner, name, monkeypatch):
    instances = judged_once(RECORDED_ELSEWHERE.get(name, "designs"))
    is_property = isinstance(vars(owner)[name], property)
    monkeypatch.setattr(owner, name, False if is_property else lambda *_arguments: ())
    assert any(
        verdict(judge_trial(each.trial, reference).symptoms) != verdict(each.symptoms)
        for reference, judgements in instances
        for each in judgements
    )
