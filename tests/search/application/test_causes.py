"""Trials that went wrong become one finding per cause, and `[expect.accept]` hides no more than it names."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from chaosctl.analysis.history.changes import Measure, differences
from chaosctl.analysis.history.trials import Symptom
from chaosctl.analysis.verdict.result import untested, violated
from chaosctl.experiment.model import ServiceTable
from chaosctl.faults.network.labelled import common_label, has_label
from chaosctl.runner.trials.client import MessageKind
from chaosctl.search.application.candidates import Candidate
from chaosctl.search.application.causes import blame_resets_first, group_by_cause, suspect_of
from chaosctl.search.application.findings import Examination, explained_by_late_work, unexplained_checks
from chaosctl.search.application.sites import Site


def suspect(kind, *subjects, request="POST /pay", stopped_before="", crash=None, answer_to=None):
    site = answer_to and Site(MessageKind("broker", "worker", f"answer to {answer_to}"), 1, True, True, True, (0, 0))
    candidate = Candidate(request, "crash" if crash else "reset", site, crash_target=crash)
    symptom = Symptom(kind=kind, title="", subjects=list(subjects), stopped_before=stopped_before)
    return suspect_of(candidate, symptom, 0, {"broker": ServiceTable(kind="redis")})


def test_suspects_are_grouped_by_cause_with_the_worst_first():
    suspects = [
        suspect("half done", "log"),
        suspect("half done", "log", "payments", request="POST /pay #2"),
        suspect("doubled", "mail"),
        suspect("doubled", "payments"),
        suspect("lost", "hook", stopped_before="RPUSH jobs"),
        suspect("lost", "hook", stopped_before="RPUSH jobs", crash="api"),
        suspect("lost", "hook", stopped_before="POST /hook"),
        suspect("lost", "hook", stopped_before="POST /hook", crash="broker"),
        suspect("lost", "hook", stopped_before="POST /hook", crash="broker", request="POST /other"),
    ]
    assert {str(cause): len(group) for cause, group in group_by_cause(suspects).items()} == {
        "lost before RPUSH jobs: hook": 2,
        "lost before POST /hook: hook": 1,
        "lost in a crash of broker: hook": 2,
        "POST /pay, doubled: mail": 1,
        "POST /pay, doubled: payments": 1,
        "POST /pay, half done: log, payments": 2,
    }
    assert [group[0].symptom.kind for group in group_by_cause(suspects).values()][::2] == ["lost", "lost", "doubled"]


def test_a_suspect_does_not_excuse_damage_to_other_requests():
    suspects = [suspect("lost", "hook")]
    assert unexplained_checks({"effects": untested("A job is pending.")}, suspects) == []
    checks = {"effects": violated("A payment happened twice.")}
    assert [each.result for each in unexplained_checks(checks, suspects)] == ["unknown"]
    assert [each.result for each in unexplained_checks(checks, [])] == ["fail"]


def test_a_server_is_not_blamed_for_what_a_reset_at_the_same_message_loses_too():
    suspects = [
        suspect("lost", "hook", stopped_before="POST /hook", crash="broker", answer_to="BRPOP"),
        suspect("lost", "hook", stopped_before="POST /hook", answer_to="BRPOP"),
        suspect("lost", "hook", stopped_before="POST /hook", crash="broker", answer_to="LPUSH"),
    ]
    assert [each.cause.name for each in blame_resets_first(suspects)] == [
        "lost before POST /hook",
        "lost before POST /hook",
        "lost in a crash of broker",
    ]


@pytest.mark.parametrize(
    ("trials", "late", "explained"),
    [
        ([("race", "seats")], {0}, []),
        ([("doubled", "mail")], {0}, []),
        ([("lost", "mail")], set(), []),
        ([("lost", "mail")], {0}, [0]),
        ([("lost", "mail"), ("doubled", "mail"), ("doubled", "payments")], set(), [0, 1]),
        ([("doubled", "mail"), ("lost", "mail")], set(), []),
    ],
)
def test_a_suspect_that_does_not_happen_again_is_excused_only_by_work_that_was_seen_to_be_late(trials, late, explained):
    cleared = [suspect(*trial)._replace(position=position) for position, trial in enumerate(trials)]
    assert [each.position for each in explained_by_late_work(cleared, late)] == explained


def test_late_work_is_listed_in_the_order_of_its_causes(monkeypatch):
    suspects = [suspect("lost", f"table{number}")._replace(position=number) for number in range(10)]
    causes = {each.cause for each in suspects}
    confirmation = Mock(run=None, confirmed={}, cleared=causes, late=causes)
    module = "chaosctl.search.application.findings"
    monkeypatch.setattr(f"{module}.Confirmation", lambda *_: confirmation)
    monkeypatch.setattr(f"{module}.trials_of", lambda _: [SimpleNamespace(ids=[])] * len(suspects))
    monkeypatch.setattr(f"{module}.all_final_traces", lambda _: [])
    application = Mock()
    application.experiment.expect.accept = {}

    examination = Examination(application, Mock(interrupted=False), progress=Mock())
    examination.examine(suspects)

    assert examination.late_work == suspects


@pytest.mark.parametrize(
    ("found", "is_accepted"),
    [
        (suspect("doubled", "log"), True),
        (suspect("doubled", "log", "mail"), True),
        (suspect("doubled", "log", "payments"), False),
        (suspect("race", "log"), False),
        (suspect("doubled", "log", request="POST /refund"), False),
    ],
)
def test_an_accepted_finding_hides_no_other_damage(found, is_accepted):
    assert bool(found.cause.accepted_as({"POST /pay, doubled: log, mail": "harmless"})) == is_accepted


def test_differences_name_rows_before_numbers_and_leave_out_the_columns_of_wrong_rows():
    rows, stars, state = Measure("rows", "star"), Measure("amount", "repo", "stars"), Measure("values", "star", "state")
    found = differences({rows: 2, stars: -2, state: "a"}, {rows: 1, stars: -1, state: "b"}, [state, stars, rows])
    assert [difference.describe("Alone") for difference in found] == [
        "star gained 2 rows. Alone, it gains 1 row.",
        "repo.stars fell by 2. Alone, it falls by 1.",
    ]


def test_a_random_word_in_a_key_is_learned_but_another_table_or_verb_is_not():
    pattern = common_label("RPUSH inbox:apple", "RPUSH inbox:pear")
    assert has_label("RPUSH inbox:plum", pattern)
    assert not has_label("RPUSH inbox:plum:old", pattern)
    assert common_label("INSERT orders", "INSERT payments") is None
    assert common_label("GET user:ada", "SET user:ada") is None
