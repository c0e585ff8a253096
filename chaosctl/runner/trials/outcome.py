"""Decides whether the outcome of a trial is also possible without the fault.

    trial       must end like
    fault       the request once. If the client has sent it again after an error, also like twice in a row.
    twice       twice in a row
    two users   one after the other
    together    one of the two orders

A request with `retries` or an idempotency key must always end like once. One that fails may also have changed nothing.
"""

import re
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.analysis.history.changes import Changes, Difference, differences
from chaosctl.analysis.history.effects import Trace
from chaosctl.analysis.history.trials import Symptom, SymptomKind, symptom_in
from chaosctl.runner.application.relay import Answer
from chaosctl.runner.trials.samples import Sampler
from chaosctl.runner.trials.walk import Target, Way

RETRY_COLUMN = re.compile(r"attempt|retr(y|ies)|tries|error|fail", re.IGNORECASE)
"""A fault rightly changes what such a column says."""

PRECONDITION_FAILED = "412"

MAX_DETAILS = 4

HOW_SENT = {"twice": "sent twice at once", "two-users": "sent by two users at once", "together": "sent together with"}


class Reference(NamedTuple):
    """A way in which a trial may end. If the changes fit none, the closest one describes the symptom."""

    target: Target
    way: Way
    wording: str
    """Begins a sentence that compares with it."""

    @property
    def changes(self) -> Changes:
        return self.target.samples[self.way][-1].changes

    @property
    def success_count(self) -> int:
        return sum(answer.is_success for answer in self.target.samples[self.way][-1].answers)


@dataclass
class Outcome:
    """One trial, from just before its first request. `way` is "once" for a fault."""

    sampler: Sampler
    target: Target
    way: Way
    since_ns: int
    complete_ids: set[str]
    """The IDs that had all their effects before the trial."""
    known_ids: set[str]
    """All IDs from before the trial."""
    answers: list[Answer] = field(default_factory=list)
    changes: Changes = field(default_factory=dict)
    traces: list[Trace] = field(default_factory=list)
    """Those of new IDs, and of earlier ones that have lost an effect."""
    stopped_before: str = ""
    """The label of the first usual write that has not happened."""
    excused_tables: set[str] = field(default_factory=set)

    async def read(self) -> None:
        """Read the changes and the effects."""
        sampler = self.sampler
        self.changes = await sampler.watcher.read()
        await sampler.application.refresh()
        damaged = [each for each in sampler.application.traces if each.is_incomplete and each.id in self.complete_ids]
        self.traces = sampler.new_traces(self.known_ids) + damaged
        missing = sampler.client.missing_since(self.since_ns, self.target.commits)
        self.stopped_before = next((kind.label for kind in missing if kind.is_request), "")

    @property
    def is_sent_twice(self) -> bool:
        """Whether the application may rightly have done the request twice."""
        is_repeated = self.way == "twice" or (self.way == "once" and len(self.answers) > 1)
        return is_repeated and not self.target.is_idempotent

    @property
    def has_extra_success(self) -> bool:
        """Whether both requests of a race have succeeded, although one is refused in either order."""
        is_refused_in_turn = all(each.way == self.way and each.success_count < 2 for each in self.references())
        return self.way != "once" and is_refused_in_turn and all(answer.is_success for answer in self.answers)

    @property
    def has_usual_answers(self) -> bool:
        """Whether the requests have also got these answers without a fault, in one order or the other."""
        target = self.target
        statuses = [answer.status for answer in self.answers]
        if self.way == "once":
            return statuses == [target.status]
        usual = [sample.answers for sample in target.samples.get(self.way, [])]
        if self.way == "together" and target.partner:
            usual += [sample.answers[::-1] for sample in target.partner.samples["together"]]
        return any(statuses == [answer.status for answer in answers] for answers in usual)

    # What is allowed.

    def references(self) -> list[Reference]:
        """Return the ways in which the trial may end, besides with no change."""
        target = self.target
        once = Reference(target, "once", "Without a fault" if self.way == "once" else "Sent once")
        if self.way == "once":
            return [Reference(target, "twice", "Sent twice without a fault"), once] if self.is_sent_twice else [once]
        if self.way == "twice" and target.is_idempotent:
            return [once]

        racers = target.racers(self.way)
        references = [Reference(racer, self.way, "One after the other") for racer in racers]
        # A request that has failed may have left the other one alone.
        for racer, other_answer in zip([racers[0], racers[-1]], reversed(self.answers), strict=False):
            if not other_answer.is_success:
                references.append(Reference(racer, "once", "If one of the two fails"))
        return references

    def differences(self) -> list[Difference]:
        """Return how the changes differ from the closest reference."""
        _reference, found = self._compare()
        return found

    def _compare(self) -> tuple[Reference, list[Difference]]:
        """Return the reference that the changes are closest to, and how they differ from it."""
        measures = {
            each for each in self.sampler.measures(self.target).compared if each.subject not in self.excused_tables
        }
        if self.way == "once":
            measures = {each for each in measures if each.kind == "calls" or not RETRY_COLUMN.search(each.detail)}
        references = self.references()
        if not any(answer.is_success for answer in self.answers) and not differences(self.changes, {}, measures):
            return references[0], []
        compared = [
            (each, self._without_allowed_duplicates(differences(self.changes, each.changes, measures)))
            for each in references
        ]
        return min(compared, key=lambda pair: len(pair[1]))

    def excuse(self, restart: Changes) -> None:
        """Leave out the tables whose surplus is exactly what a restart adds without any request.

        A worker that repeats all earlier jobs at each start is not excused: it adds more each time.
        """
        for difference in self.differences():
            measure, found, expected = difference
            is_in_table = measure.kind in ("rows", "amount")
            if is_in_table and difference.is_surplus and float(found) - float(expected) == restart.get(measure):
                self.excused_tables.add(measure.subject)

    def _without_allowed_duplicates(self, found: list[Difference]) -> list[Difference]:
        """Leave out the duplicates that an effect with `times = "at-least-once"` allows, and what comes with them."""
        effects = self.sampler.application.experiment.expect.effects
        surplus = [each.measure for each in found if each.is_surplus and each.measure.kind == "effect"]
        if surplus and all(effects[measure.subject].times == "at-least-once" for measure in surplus):
            return [each for each in found if not each.is_surplus and each.measure.kind != "values"]
        return found

    # The result.

    def symptom(self) -> Symptom | None:
        """Return what is wrong as of the last reading. Declared effects come first, because the user has named them."""
        symptom = self._broken_contract() or self._wrong_changes() or self._impossible_answers()
        if symptom is None:
            return None
        if self.way != "once":
            return replace(symptom, kind="race")
        if symptom.kind != "lost":
            return symptom
        if self.answers[0].status != self.target.status:
            return replace(symptom, kind="half done")
        return replace(symptom, stopped_before=self.stopped_before)

    def remark(self) -> str:
        """Return what is odd about the trial without being wrong, or ""."""
        if self.sampler.watcher.has_repeated_call():
            return "a stub got the same call again, with the same idempotency key"
        if self.way != "once" and any(answer.is_error for answer in self.answers):
            return "a race ends with a server error, but the data is right"
        if self.way == "twice" and self.has_extra_success:
            return "sent twice at once, it succeeds twice, and otherwise only once; but the data is right"
        return ""

    def _broken_contract(self) -> Symptom | None:
        earlier = [trace for trace in self.traces if trace.id in self.complete_ids]
        if earlier:
            lost = sorted({effect for trace in earlier for effect, count in trace.counts.items() if not count})
            title = f"Earlier requests lost their effects: {len(earlier)} had them before this fault."
            return Symptom(kind="wiped", title=title, subjects=lost, is_traced=True)
        return None if self.is_sent_twice else symptom_in(self.traces, self.sampler.application.contracts)

    def _wrong_changes(self) -> Symptom | None:
        reference, found = self._compare()
        if not found:
            return None
        first, *others = (difference.describe(reference.wording) for difference in found)
        more = [f"{len(others) - MAX_DETAILS} more differ."] if len(others) > MAX_DETAILS else []
        return Symptom(
            kind=_kind_of(found),
            title=f"{self.target.name}, {self._how_sent()}: {first}",
            details=others[:MAX_DETAILS] + more,
            subjects=sorted({difference.measure.subject for difference in found}),
        )

    def _impossible_answers(self) -> Symptom | None:
        """Find an extra success. For a double click that is harmless, except with a condition such as `If-Match`."""
        if not self.has_extra_success:
            return None
        if self.way == "twice" and self.target.samples["twice"][-1].answers[-1].status != PRECONDITION_FAILED:
            return None
        title = f"{self.target.name}, {self._how_sent()}: both succeeded. One after the other, one is refused."
        return Symptom(kind="race", title=title, subjects=["answers"])

    def _how_sent(self) -> str:
        if self.way == "together" and self.target.partner:
            return f"{HOW_SENT[self.way]} {self.target.partner.name}"
        if self.way != "once":
            return HOW_SENT[self.way]
        return "sent again after an error" if len(self.answers) > 1 else f"answered with {self.answers[0].status}"


def _kind_of(found: list[Difference]) -> SymptomKind:
    """Return whether rows from before the trial are gone, whether too much has happened, or else too little."""
    counts = [each for each in found if each.measure.kind != "values"]
    if any(each.measure.kind in ("rows", "effect") and float(each.found) < 0 < float(each.expected) for each in counts):
        return "wiped"
    return "doubled" if counts and all(each.is_surplus for each in counts) else "lost"
