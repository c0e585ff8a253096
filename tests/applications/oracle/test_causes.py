"""One bug is one finding, two bugs are two, and the worst comes first."""

import pytest

from chaosctl.applications.oracle.verdict.causes import AcceptKey, suspect_of
from chaosctl.applications.oracle.verdict.grouping import group_by_cause
from chaosctl.applications.oracle.wording.symptoms import Symptom
from chaosctl.applications.records.trials import Trial
from chaosctl.applications.records.warm_up import WarmUp
from tests.applications.oracle.recordings import (
    AT_COMMIT,
    CANCEL,
    CRASH,
    PAY,
    RACE,
    RESET,
    SERVICES,
    table_of,
)


def suspect(kind, subjects="", requests=(PAY,), fault=RESET, doubt="", name="trial"):
    first, *second = requests
    trial = Trial(name=name, fault=table_of(RACE | {"against": second[0]} if second else fault, first))
    symptom = Symptom(kind=kind, title="", subjects=subjects.split(), doubt=doubt)
    return suspect_of(trial, symptom, WarmUp(services=SERVICES))


def crash(service, **keys):
    return CRASH | {"target": service} | keys


CAUSES = {
    "POST /pay, doubled: a, b": suspect("doubled", "b a", [f"{PAY} #2"]),
    "POST /cancel and POST /pay, race: a": suspect("race", "a", [PAY, CANCEL]),
    "POST /pay, half done: a": suspect("half done", "a"),
    "POST /pay, lost: a": suspect("lost", "a", fault=CRASH),
    "POST /cancel, lost: a": suspect("lost", "a", [CANCEL]),
    "POST /pay, lost in a crash of db: a": suspect("lost", "a", fault=crash("db")),
    "POST /pay, lost in a crash of broker": suspect("harms others", "a", fault=crash("broker")),
    "POST /pay, doubled: a": suspect("doubled", "a", fault=crash("db")),
    "POST /pay, harms others: a": suspect("harms others", "a", fault=CRASH),
    "stuck after reset between api and db": suspect("stuck"),
    "POST /pay, hangs: bank": suspect("hangs", "bank"),
    "POST /pay, scenario fails after a fault between api and db": suspect("scenario fails"),
    "POST /pay, scenario fails after a race": suspect("scenario fails", "", [PAY], RACE),
}


@pytest.mark.parametrize("name", CAUSES)
def test_suspect_has_a_key_that_accepts_it_and_no_other(name):
    assert str(CAUSES[name].key) == name
    assert [other for other, each in CAUSES.items() if each.key.accepted_as({name: ""})] in (
        [name],
        [name, "POST /pay, doubled: a"],  # Less damage of the same kind.
    )


def test_server_that_forgets_is_explained():
    assert CAUSES["POST /pay, lost in a crash of broker"].symptom.details == ["It keeps nothing on disk."]


@pytest.mark.parametrize(
    ("key", "is_accepted"),
    [
        ("missing: a, cart:{id}", True),
        ("missing: cart:{id}, z, a", True),
        ("missing: a", False),
        ("missing", False),
        ("POST /pay, doubled: a, cart:{id}", False),
    ],
)
def test_accept_must_name_all_the_damage(key, is_accepted):
    needed = AcceptKey("missing", frozenset(["a", "cart:{id}"]))
    assert needed.accepted_as({"other": "", key: "known"}) == (key if is_accepted else None)


GROUPS = {
    "one entry of a feed in three requests": (
        [suspect("lost", "feed"), suspect("lost", "feed", [CANCEL]), suspect("lost", "feed", ["PUT /x"], CRASH)],
        {"missing: feed": 3},
    ),
    "other tables": ([suspect("lost", "a"), suspect("lost", "b")], {"missing: a": 1, "missing: b": 1}),
    "a request that breaks at three places": (
        [suspect("half done", "a"), suspect("half done", "b"), suspect("half done", "a b")],
        {"POST /pay, half done: a, b": 3},
    ),
    "a trial that loses both does not join two bugs": (
        [suspect("lost", "a"), suspect("lost", "b"), suspect("lost", "a b")],
        {"missing: a, b": 2, "missing: b": 1},
    ),
    "each request needs its own transaction, and an acknowledged loss comes before both": (
        [suspect("half done", "a"), suspect("half done", "a", [CANCEL]), suspect("refused"), suspect("lost", "a")],
        {"missing: a": 1, "POST /pay, half done: a": 1, "POST /cancel, half done: a": 1, "POST /pay, refused": 1},
    ),
    "a shared bug does not swallow that of one request": (
        [suspect("lost", "feed"), suspect("lost", "feed", [CANCEL]), suspect("lost", "feed orders")],
        {"missing: feed, orders": 1, "missing: feed": 2},
    ),
    "lost and doubled": (
        [suspect("lost", "a"), suspect("doubled", "a")],
        {"POST /pay, doubled: a": 1, "missing: a": 1},
    ),
    "a race in both orders": (
        [suspect("race", "a", [PAY, CANCEL]), suspect("race", "a", [CANCEL, PAY])],
        {"POST /cancel and POST /pay, race: a": 2},
    ),
    "a crash loses what a reset there loses": (
        [suspect("lost", "a", fault=crash("db", when=RESET["when"])), suspect("lost", "a")],
        {"missing: a": 2},
    ),
    "a crash loses it elsewhere": (
        [suspect("lost", "a", fault=crash("db", when=AT_COMMIT)), suspect("lost", "a")],
        {"lost in a crash of db: a": 1, "missing: a": 1},
    ),
    "corrupt counts come before a missing entry": (
        [suspect("lost", "feed"), suspect("lost", "feed", [CANCEL]), suspect("race", "stars")],
        {"POST /pay, race: stars": 1, "missing: feed": 2},
    ),
    "a proof comes before a doubt": (
        [suspect("race", "a", doubt="late"), suspect("lost", "b")],
        {"missing: b": 1, "POST /pay, race: a": 1},
    ),
}


@pytest.mark.rows(quick=6)
@pytest.mark.parametrize(("suspects", "groups"), GROUPS.values(), ids=GROUPS)
def test_suspects_are_grouped_and_the_worst_come_first(suspects, groups):
    assert [(str(cause), len(group)) for cause, group in group_by_cause(suspects).items()] == list(groups.items())


def test_worst_suspect_leads_its_group():
    suspects = [
        suspect("lost", "a b", name="4"),
        suspect("lost", "a", name="3"),
        suspect("lost", "a", fault=RESET | {"kind": "half-open"}, name="2"),
        suspect("lost", "a b", doubt="late", name="0"),
    ]
    assert list(group_by_cause(suspects[::-1]).values()) == [suspects]
