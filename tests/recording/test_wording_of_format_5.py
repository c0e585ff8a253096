"""A verdict of format 5 gets the words that its checks state today."""

import json

import pytest

from chaosctl.recording.files.verdict_document import Damage
from chaosctl.recording.migration import migrate_document


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("name", ["lease/no-fencing", "outbox/not-idempotent", "eventual/no-tombstones"])
def test_an_old_verdict_gets_the_plurals_predicates_and_actors_of_a_new_one(simulated, tmp_path, name):
    text = (simulated(name).folder / "verdict.json").read_text()
    old = json.loads(text, object_hook=_without_wording)
    assert old != json.loads(text)
    (tmp_path / "run.json").write_text('{"format": 5}')

    migrate_document(tmp_path / "verdict.json", old)

    assert old["checks"] == json.loads(text)["checks"]


def _without_wording(table):
    return {key: value for key, value in table.items() if key not in ("plural", "predicate", "is_by_client")}


@pytest.mark.parametrize(
    ("damage", "clause"),
    [
        (Damage(1, "seat", "sold twice"), "1 seat was sold twice"),
        (Damage(1, "seat", "sold twice", out_of=9), "1 of 9 seats was sold twice"),
        (Damage(2, "entry", "lost", plural="entries"), "2 entries were lost"),
        (Damage(2, "read", "with a wrong sum", predicate="had a wrong sum"), "2 reads had a wrong sum"),
    ],
)
def test_a_damage_has_the_words_that_its_check_states(damage, clause):
    assert damage.clause == clause
