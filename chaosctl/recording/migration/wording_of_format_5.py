"""States in verdict.json what the reports of format 5 read from its English: plurals, predicates and actors."""

import re

from chaosctl.recording.migration import OldFile, Table

PREPOSITION = re.compile(r" (?=(?:of|from|for|with|in|on) )")

CLIENT_AS_SUBJECT = re.compile(r"c\d+ ")


def state_wording(verdict: Table, _source: OldFile) -> None:
    """Add the fields to each damage and each piece of evidence that lacks them."""
    for check in verdict.get("checks", {}).values():
        for damage in check.get("damage", []):
            damage.setdefault("plural", _plural(damage["unit"]))
            damage.setdefault("predicate", _predicate(damage["effect"]))
        for evidence in check.get("evidence", []):
            evidence.setdefault("is_by_client", bool(CLIENT_AS_SUBJECT.match(evidence["text"])))


def _plural(unit: str) -> str:
    noun, *complement = PREPOSITION.split(unit, maxsplit=1)
    return f"{noun}s {complement[0]}" if complement else ""


def _predicate(effect: str) -> str:
    if effect.startswith("with "):
        return effect.replace("with", "had", 1)
    return effect if effect == "came back" else ""
