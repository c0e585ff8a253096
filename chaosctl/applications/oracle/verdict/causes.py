"""Groups the trials that went wrong, the *suspects*, by their likely cause, so that one bug is one finding.

In doubt it keeps them apart: a second finding costs a repetition, but a bug that hides in another's is never read.

A cause has a name, and after a colon the tables, stubs or effects that are wrong. A key of `[expect.accept]` is
narrower: it covers one kind of symptom for one request, or one link on which a program is stuck.

    cause                                      key
    POST /pay, race: revenue                   the same: whichever race, held wherever
    missing: receipts                          POST /pay, lost: receipts
    POST /pay, half done: receipts             the same: the request is not atomic, wherever it breaks
    lost in a crash of broker: receipts        POST /pay, lost in a crash of broker: receipts
    stuck after reset between worker and db    the same
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from itertools import count
from typing import Any, get_args

import msgspec
from msgspec.structs import replace

from chaosctl.applications.oracle.judge import Judgement
from chaosctl.applications.oracle.wording.remedies import remedy_for
from chaosctl.applications.oracle.wording.symptoms import Harm, Symptom, SymptomKind
from chaosctl.applications.records.trials import Trial, WarmUp, route_of
from chaosctl.experiment.values import toml_text
from chaosctl.services.experiment.validation.effects import MISSING_REASON


class Cause(msgspec.Struct, frozen=True):
    """What the trials of one bug probably share."""

    name: str
    subjects: frozenset[str] = frozenset()
    places: frozenset[tuple[str, bool]] = frozenset()
    """The columns or kinds of rows that are wrong, each with whether there is too little of it."""
    worker: str = ""
    """The program in the background that has lost the work. Another bug may lose it on its way there."""

    def __str__(self) -> str:
        return f"{self.name}: {', '.join(sorted(self.subjects))}" if self.subjects else self.name

    def accepted_as(self, accept: Iterable[str]) -> str | None:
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
    key: Cause
    """What a line of `[expect.accept]` must name."""
    remedy: str = ""
    is_cut_short: bool = False
    run: int = 0
    position: int = 0
    """Which run of the search has it, and its place among the trials there."""


def open_suspect(judgement: Judgement, warm_up: WarmUp, accept: Collection[str]) -> Suspect | None:
    """Return the first symptom of a trial that is not accepted. One that is must not hide the others."""
    suspects = (suspect_of(judgement.trial, symptom, warm_up) for symptom in judgement.symptoms)
    return next((suspect for suspect in suspects if not suspect.key.accepted_as(accept)), None)


def suspect_of(trial: Trial, symptom: Symptom, warm_up: WarmUp) -> Suspect:
    """Return a trial that went wrong, with its cause."""
    crashed = str(trial.fault.get("target", ""))
    request = " and ".join(sorted({route_of(name) for name in trial.requests}))
    subjects = frozenset(symptom.subjects)
    cause = key = Cause(f"{request}, {symptom.kind}", subjects)

    if warm_up.role_of(crashed) == "server" and symptom.kind in ("harms others", "lost"):
        why = warm_up.services[crashed].why_it_forgets  # It may then lose anything.
        cause = Cause(f"lost in a crash of {crashed}", frozenset() if why else subjects)
        key = replace(cause, name=f"{request}, {cause.name}")
        symptom = replace(symptom, details=[why, *symptom.details]) if why else symptom
    elif symptom.kind == "stuck":
        kind = "resets" if trial.fault.get("burst") else trial.fault.get("kind")
        what = f"{kind} of {crashed}" if crashed else f"{kind}{_link(trial, warm_up)}"
        cause = key = Cause(f"stuck after {what}")
    elif symptom.kind == "scenario fails":  # It has no subjects that could tell two bugs apart.
        cause = key = Cause(f"{key.name} after a {'race' if trial.race else f'fault{_link(trial, warm_up)}'}")
    elif symptom.remains:  # An answer allows exactly one ending.
        cause = key = Cause(f"{request}, undone with {symptom.remains}")
    elif stall := _stall(trial, symptom):  # Whoever accepts that risk still needs a lock that works.
        cause = key = Cause(f"{request}, {stall}", subjects)
    elif symptom.kind == "in doubt":  # One recovery serves all servers.
        cause = Cause(symptom.kind)
    elif symptom.kind in _SHARED_CAUSES:
        cause = Cause(_SHARED_CAUSES[symptom.kind], subjects)
    return Suspect(
        name=trial.name,
        request=request,
        fault=trial.fault,
        symptom=symptom,
        cause=_narrowed(cause, trial, symptom, warm_up),
        key=key,
        remedy=remedy_for(symptom, trial, warm_up),
        is_cut_short=trial.is_cut_short,
    )


_SHARED_CAUSES: dict[SymptomKind, str] = {
    "lost": "missing",
    "hangs": "no timeout",
    "touches others": "touches others",
    "extra": "extra",
    "instead": "instead",
    "differs": "differs",
    "varies more": "varies more",
}
"""These often come from code that requests share, such as a feed or a log. So their cause names no request."""


def _narrowed(cause: Cause, trial: Trial, symptom: Symptom, warm_up: WarmUp) -> Cause:
    if not (symptom.harm and cause.subjects):
        return cause
    called = {callee for _caller, callee in warm_up.links}
    workers = [name for name in _ends(trial) if warm_up.role_of(name) == "worker" and name not in called]
    # Work is doubled where a repeat is not recognised, whichever program has repeated it.
    worker = workers[0] if workers and symptom.kind == "lost" else ""
    places = frozenset((line.name, line.trend == "less") for line in symptom.differences)
    return replace(cause, places=places, worker=worker)


def _ends(trial: Trial) -> list[str]:
    return [str((trial.fault.get("when") or trial.fault).get(end, "")) for end in ("from", "to")]


def _stall(trial: Trial, symptom: Symptom) -> str:
    if symptom.kind == "race" and trial.hold.expired_lock:
        return "expired lock"
    return "stale leader" if symptom.kind in ("doubled", "race") and trial.has_stalled_leader else ""


def _link(trial: Trial, warm_up: WarmUp) -> str:
    ends = sorted(_ends(trial), key=lambda service: (warm_up.role_of(service) in ("server", "stub"), service))
    return " between {} and {}".format(*ends) if all(ends) else ""


def keys_of(group: Iterable[Suspect]) -> list[str]:
    """Return the fewest keys that accept all these suspects."""
    subjects: defaultdict[str, frozenset[str]] = defaultdict(frozenset)
    for suspect in group:
        subjects[suspect.key.name] |= suspect.key.subjects
    return [str(Cause(*each)) for each in subjects.items()]


def accept_line(key: str) -> str:
    """Return the line of TOML that accepts a key, once the user has filled in the reason."""
    return f"{toml_text(key)} = {toml_text(MISSING_REASON)}"


def group_by_cause(suspects: Iterable[Suspect]) -> dict[Cause, list[Suspect]]:
    """Return the suspects by cause. The worst group comes first, and in each group the worst suspect."""
    by_cause: defaultdict[Cause, list[Suspect]] = defaultdict(list)
    for suspect in _blame_resets_first(list(suspects)):
        by_cause[suspect.cause].append(suspect)

    # The widest damage comes first, so that the order of the trials makes no difference.
    joined: list[list[Suspect]] = []
    for members in sorted(by_cause.values(), key=lambda each: (-len(each[0].cause.subjects), min(map(rank, each)))):
        if group := next((group for group in joined if _are_one_bug(group, members)), None):
            group += members
        else:
            joined.append(members)

    groups: dict[Cause, list[Suspect]] = {}
    for group in sorted(joined, key=lambda each: min(map(rank, each))):
        subjects = frozenset().union(*(suspect.cause.subjects for suspect in group))
        name = group[0].cause.name
        causes = (Cause(f"{name} ({number})" if number > 1 else name, subjects) for number in count(1))
        groups[next(cause for cause in causes if cause not in groups)] = sorted(group, key=_rank_in_group)
    return groups


def _are_one_bug(group: list[Suspect], others: list[Suspect]) -> bool:
    """Return whether the others, which have one cause, show a part of the damage of each in the group.

    A cause that shows in several requests stays alone: that is a bug in code of its own.
    """
    first, cause = group[0].cause, others[0].cause
    if (first.name, first.worker) != (cause.name, cause.worker) or len({each.request for each in group + others}) > 1:
        return False
    if others[0].symptom.kind == "half done":
        return True
    return all(
        cause.subjects <= wider.subjects and (cause.places & wider.places or not (cause.places and wider.places))
        for wider in {each.cause for each in group}
    )


def rank(suspect: Suspect) -> tuple[object, ...]:
    """Sort proven before doubtful, then by the harm, then by more subjects. The name makes the order stable."""
    symptom = suspect.symptom
    kinds = "half done" if symptom.harm is Harm.NOT_ATOMIC else symptom.kind, symptom.kind
    severity = tuple(map(get_args(SymptomKind).index, kinds))
    return bool(symptom.doubt), severity, -len(symptom.subjects), suspect.fault.get("kind") == "half-open", suspect.name


def _rank_in_group(suspect: Suspect) -> tuple[object, ...]:
    """If a failover alone shows the bug, an added race only makes it harder to understand."""
    is_combined = "race" in suspect.fault and suspect.fault.get("until") == "takeover"
    return bool(suspect.symptom.doubt), is_combined, rank(suspect)


def _blame_resets_first(suspects: Sequence[Suspect]) -> list[Suspect]:
    """Give a crash the cause of a reset at the same message, if that reset lost the same work.

    A crash also loses the message that is held. If that alone does the damage, the server is not to blame.
    """

    def loss(suspect: Suspect) -> tuple[object, ...]:
        return suspect.request, str(suspect.fault.get("when")), suspect.symptom.kind, *suspect.symptom.subjects

    resets = [each for each in suspects if each.fault.get("kind") == "reset" and each.symptom.kind == "lost"]
    causes = {loss(each): each.cause for each in resets if each.fault.get("when")}
    return [replace(each, cause=causes.get(loss(each), each.cause)) for each in suspects]
