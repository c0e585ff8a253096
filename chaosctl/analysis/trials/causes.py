"""Groups the trials that went wrong, the *suspects*, by their likely cause, so that one bug is one finding.

A cause has a name, and after a colon the tables, stubs or effects that are wrong. That is its key in `[expect.accept]`:

    POST /pay, race: revenue                    whichever race, held wherever
    POST /pay, doubled: payments                any fault can make a message come twice; the receiver is to blame
    missing: receipts                           lost or half done, often in a place that requests share
    lost in a crash of broker: receipts         the server is to blame, whatever the request
    stuck after reset between worker and db
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, get_args

import msgspec
from msgspec.structs import replace

from chaosctl.analysis.history.trials import Trial, WarmUp
from chaosctl.analysis.trials.judge import Symptom, SymptomKind


class Cause(msgspec.Struct, frozen=True):
    """What the trials of one bug probably share."""

    name: str
    subjects: frozenset[str] = frozenset()

    def __str__(self) -> str:
        return f"{self.name}: {', '.join(sorted(self.subjects))}" if self.subjects else self.name

    def accepted_as(self, accept: Mapping[str, str]) -> str | None:
        """Return the key that accepts this cause. It must name all subjects, so that it hides no new damage."""
        for key in accept:
            name, colon, subjects = key.rpartition(": ")
            if key == str(self) or (colon and name == self.name and self.subjects <= set(subjects.split(", "))):
                return key
        return None


class Suspect(msgspec.Struct, frozen=True, kw_only=True):
    """A trial that went wrong."""

    name: str
    request: str
    fault: dict[str, Any]
    symptom: Symptom
    cause: Cause
    is_cut_short: bool = False
    run: int = 0
    position: int = 0
    """Which run of the search has it, and its place among the trials there."""


def suspect_of(trial: Trial, symptom: Symptom, warm_up: WarmUp) -> Suspect:
    """Return a trial that went wrong, with its cause."""
    fault = trial.fault
    crashed = str(fault.get("target", ""))
    ends = [str((fault.get("when") or fault).get(end, "")) for end in ("from", "to")]
    ends.sort(key=lambda service: (warm_up.role_of(service) in ("server", "stub"), service))
    link = " between {} and {}".format(*ends) if all(ends) else ""
    # "POST /pay #2" is the same code as "POST /pay".
    request = " and ".join(sorted({name.partition(" #")[0] for name in trial.requests}))
    subjects = frozenset(symptom.subjects)

    if warm_up.role_of(crashed) == "server" and symptom.kind in ("wiped", "lost"):
        why = warm_up.services[crashed].why_it_forgets  # It may then lose anything, so one line accepts all.
        cause = Cause(f"lost in a crash of {crashed}", frozenset() if why else subjects)
        symptom = replace(symptom, details=[why, *symptom.details]) if why else symptom
    elif symptom.kind in ("wiped", "stuck"):
        what = f"crash of {crashed}" if crashed else f"{'resets' if fault.get('burst') else fault.get('kind')}{link}"
        cause = Cause(f"{symptom.kind} after {what}", subjects)
    elif symptom.kind == "scenario fails":  # It has no subjects that could tell two bugs apart.
        cause = Cause(f"{request}, scenario fails after a {'race' if trial.race else f'fault{link}'}")
    elif symptom.kind in ("lost", "half done"):
        cause = Cause("missing", subjects)
    else:
        cause = Cause("no timeout" if symptom.kind == "hangs" else f"{request}, {symptom.kind}", subjects)
    return Suspect(
        name=trial.name, request=request, fault=fault, symptom=symptom, cause=cause, is_cut_short=trial.is_cut_short
    )


def group_by_cause(suspects: Iterable[Suspect]) -> dict[Cause, list[Suspect]]:
    """Return the suspects by cause. The worst group comes first, and in each group the worst suspect.

    Causes of one name are joined if their subjects overlap, unless one of them shows in several requests: that is a bug
    in code of its own.
    """
    by_cause: defaultdict[Cause, list[Suspect]] = defaultdict(list)
    for suspect in _blame_resets_first(list(suspects)):
        by_cause[suspect.cause].append(suspect)

    groups: dict[Cause, list[Suspect]] = {}
    for cause, suspects_of_cause in by_cause.items():
        joined, members = cause, suspects_of_cause
        for other in list(groups):
            is_one_request = len({suspect.request for suspect in members + groups[other]}) == 1
            if other.name == cause.name and other.subjects & joined.subjects and is_one_request:
                joined, members = Cause(cause.name, joined.subjects | other.subjects), groups.pop(other) + members
        groups[joined] = sorted(groups.get(joined, []) + members, key=rank)
    return dict(sorted(groups.items(), key=lambda item: rank(item[1][0])))


def rank(suspect: Suspect) -> tuple[object, ...]:
    """Sort proven before doubtful, then by the worse kind, then by more subjects. The name makes the order stable."""
    symptom = suspect.symptom
    severity = get_args(SymptomKind).index(symptom.kind)
    return bool(symptom.doubt), severity, -len(symptom.subjects), suspect.fault.get("kind") == "half-open", suspect.name


def _blame_resets_first(suspects: Sequence[Suspect]) -> list[Suspect]:
    """Give a crash the cause of a reset at the same message, if that reset lost the same work.

    A crash also loses the message that is held. If that alone does the damage, the server is not to blame.
    """

    def loss(suspect: Suspect) -> tuple[object, ...]:
        return suspect.request, str(suspect.fault.get("when")), suspect.symptom.kind, *suspect.symptom.subjects

    resets = [each for each in suspects if each.fault.get("kind") == "reset" and each.symptom.kind == "lost"]
    causes = {loss(each): each.cause for each in resets if each.fault.get("when")}
    return [replace(each, cause=causes.get(loss(each), each.cause)) for each in suspects]
