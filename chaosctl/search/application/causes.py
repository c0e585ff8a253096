"""Groups the trials that went wrong by their likely cause, so that one bug is one finding.

A *cause* has a name, which is also its key in `[expect.accept]`. After the colon come its *subjects*, the
tables, stubs or effects that are wrong:

    POST /pay, race: revenue                        whichever race, held wherever
    POST /pay, doubled: payments                    any fault can make a message come twice; the receiver is to blame
    POST /pay, half done: payments, receipts        the request is not atomic, wherever it was stopped
    lost before RPUSH jobs: receipts                acknowledged work can get lost in places that requests share
    lost in a crash of broker: receipts             the server is to blame, whatever the request
    lost in a crash of broker                       the same, for a Redis that is set up to forget

The words in a name are the kinds of `Symptom`. Work is *lost* if the client was told that all is well, and otherwise
*half done*. It is *doubled* if it happened twice, and *wiped* if it was there and has vanished. The application is
*stuck* if it does not recover. "Before" names the first of the request's usual writes that did not happen.

Trials with the same name before the colon are one finding if their subjects overlap.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, get_args

from msgspec.structs import replace

from chaosctl.analysis.history.trials import Symptom, SymptomKind
from chaosctl.experiment.model import ServiceTable
from chaosctl.experiment.services.workloads import why_it_forgets
from chaosctl.search.application.candidates import Candidate


class Cause(NamedTuple):
    """What the trials of one bug probably share."""

    name: str
    subjects: frozenset[str]

    def __str__(self) -> str:
        return f"{self.name}: {', '.join(sorted(self.subjects))}" if self.subjects else self.name

    def accepted_as(self, accept: Mapping[str, str]) -> str | None:
        """Return the key that accepts this cause. It must name all subjects, so that it hides no new damage."""
        for key in accept:
            name, colon, subjects = key.rpartition(": ")
            if key == str(self) or (colon and name == self.name and self.subjects <= set(subjects.split(", "))):
                return key
        return None


class Suspect(NamedTuple):
    """A trial that went wrong."""

    candidate: Candidate
    symptom: Symptom
    position: int
    """Its place among the trials of its run."""
    cause: Cause


def group_by_cause(suspects: Iterable[Suspect]) -> dict[Cause, list[Suspect]]:
    """Return the suspects by cause. The worst group comes first, and in each group the worst suspect."""
    groups: dict[Cause, list[Suspect]] = {}
    for suspect in suspects:
        name, subjects = suspect.cause
        members = [suspect]
        for other in list(groups):
            if other.name == name and (other.subjects & subjects or other.subjects == subjects):
                subjects |= other.subjects
                members = groups.pop(other) + members
        groups[Cause(name, subjects)] = sorted(members, key=_rank)
    return dict(sorted(groups.items(), key=lambda item: _rank(item[1][0])))


def suspect_of(candidate: Candidate, symptom: Symptom, position: int, services: Mapping[str, ServiceTable]) -> Suspect:
    """Return a trial that went wrong, with its cause."""
    name = candidate.crash_target or ""
    crashed = services.get(name)
    if crashed and crashed.kind and symptom.kind in ("wiped", "lost"):  # A server has lost work.
        cause = Cause(f"lost in a crash of {name}", frozenset(symptom.subjects))
        if why := why_it_forgets(name, crashed.kind, crashed.options):
            cause = cause._replace(subjects=frozenset())  # It may lose anything, so one line accepts all.
            symptom = replace(symptom, details=[why, *symptom.details])
    else:
        cause = _cause_in_program(candidate, symptom)
    return Suspect(candidate, symptom, position, cause)


def blame_resets_first(suspects: Sequence[Suspect]) -> list[Suspect]:
    """Give a crash the cause of a reset at the same message, if that reset lost the same work.

    A crash also loses the message that is held. If that alone does the damage, the server is not to blame.
    """

    def loss(suspect: Suspect) -> tuple[object, ...]:
        candidate, symptom = suspect.candidate, suspect.symptom
        return candidate.request, candidate.site, symptom.kind, symptom.stopped_before, suspect.cause.subjects

    resets = [each for each in suspects if each.candidate.kind == "reset" and each.candidate.site]
    causes = {loss(each): each.cause for each in resets if each.symptom.kind == "lost"}
    return [each._replace(cause=causes.get(loss(each), each.cause)) for each in suspects]


def _cause_in_program(candidate: Candidate, symptom: Symptom) -> Cause:
    request = candidate.request.partition(" #")[0]  # "POST /pay #2" is the same code as "POST /pay".
    link = f" between {candidate.site.caller} and {candidate.site.callee}" if candidate.site else ""
    if symptom.kind == "scenario fails":  # It has no subjects that could tell two bugs apart.
        name = f"{request}, scenario fails after a {'race' if candidate.kind == 'race' else 'fault'}{link}"
    elif symptom.kind in ("wiped", "stuck"):
        fault = f"crash of {candidate.crash_target}" if candidate.crash_target else candidate.action + link
        name = f"{symptom.kind} after {fault}"
    elif symptom.stopped_before:
        name = f"lost before {symptom.stopped_before}"
    else:
        name = f"{request}, {symptom.kind}"
    return Cause(name, frozenset(symptom.subjects))


def _rank(suspect: Suspect) -> tuple[bool, int, int, bool]:
    """Sort proven before doubtful, then by the worse kind, then by more subjects. Of equals, a half-open is last."""
    symptom = suspect.symptom
    severity = get_args(SymptomKind).index(symptom.kind)
    return bool(symptom.doubt), severity, -len(symptom.subjects), suspect.candidate.kind == "half-open"
