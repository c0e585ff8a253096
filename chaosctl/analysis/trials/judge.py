"""The verdict on one trial. The runner asks for it while it waits, and every report asks again.

The changes must be those of one *reference*:

    trial       must end like
    fault       the request once. If the client has sent it again after an error, also like twice in a row.
    twice       twice in a row
    two users   one after the other
    together    one of the two orders

A request with `retries` or an idempotency key must always end like once. One that fails may also have changed nothing.
A request *fails* if it does not get the answer that its samples got, whatever that is.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from itertools import compress
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from chaosctl.analysis.history.effects import Contract, all_final_traces
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.trials import (
    Answer,
    Change,
    RestartSampled,
    Sample,
    Sampled,
    TracedId,
    Trial,
    TrialEnded,
    WarmedUp,
    WarmUp,
)
from chaosctl.analysis.trials.comparison import Comparison, Difference, Kind, Mismatch, kind_of
from chaosctl.analysis.trials.excuses import Excuses, is_among

LATE_ADVICE = "Shorten the application's timers, or set expect.deadline."

GUARD_STATUSES = ("401", "403", "412")
"""A request that is refused in this way lacks a right or a condition. It is not merely done already."""

ONCE, TWICE = "Without a fault", "Sent twice without a fault"

SymptomKind = Literal["wiped", "stuck", "race", "doubled", "deadlock", "hangs", "lost", "half done", "scenario fails"]
"""What can go wrong, the worst first.

    wiped             data from before the trial is gone
    stuck             the application does not recover from the fault
    race              two requests at once left a wrong result
    doubled           work was done twice
    deadlock          two requests locked each other, and a client got the error
    hangs             a program waits for a stub without a timeout
    lost              work is missing, although the client was told that all is well
    half done         the request failed, but a part of its work was done
    scenario fails    the user's own test failed
"""


class Symptom(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What is wrong after a trial."""

    kind: SymptomKind
    title: str
    details: list[str] = []
    subjects: list[str] = []
    """The tables, stubs and effects that are wrong."""
    differences: list[Difference] = []
    reference: str = ""
    """The words for the sample in `differences`, such as "Without a fault"."""
    may_heal: bool = False
    """Whether more work could still put it right."""
    is_traced: bool = False
    """Whether the ID of the request shows it, so that no other trial can be to blame."""
    doubt: str = ""
    """Why this may be no bug. Empty if it is proven."""


class Judgement(NamedTuple):
    """A trial with its verdict. `remarks` say what is odd without being wrong."""

    trial: Trial
    symptom: Symptom | None
    remarks: list[str]


class _Reference(NamedTuple):
    wording: str
    changes: list[Change]


class _Result(NamedTuple):
    """How a trial compares with one reference, whose changes are `usual`."""

    rank: tuple[int, ...]
    mismatch: Mismatch
    remarks: list[str]
    wording: str
    usual: list[Change]


class Judge:
    """Judges the trials of one run. Whoever takes more samples adds them to `samples` and `restarts`."""

    def __init__(self, warm_up: WarmUp, ignore: Sequence[str] = ()) -> None:
        self.warm_up = warm_up
        self.samples: list[Sample] = []
        self.restarts: dict[str, list[Change]] = {}
        self._ignore = [each.replace("[]", "") for each in ignore]  # An array stands for its items too.
        self._comparisons: dict[tuple[frozenset[str], str | None], tuple[int, Comparison]] = {}

    def judge(self, trial: Trial) -> Judgement:
        if trial.missed or trial.fault.get("burst") or not trial.answers:  # A burst tests only the recovery.
            return Judgement(trial, _outage(trial), [])
        wrong_changes, remarks = self._compare(trial)
        symptom = self._broken_contract(trial) or wrong_changes
        if symptom and trial.race:
            symptom = replace(symptom, kind="race")
        elif symptom and symptom.kind == "lost" and self.has_failed(trial.requests[0], trial.answers[0]):
            symptom = replace(symptom, kind="half done")
        if symptom and (why := trial.unread or (symptom.may_heal and trial.pending)):
            symptom = replace(symptom, doubt=f"It may be late: {why}. {LATE_ADVICE}")

        if not symptom and trial.race:
            symptom = self._impossible_answers(trial, remarks)
        outage = _outage(trial)
        if outage and outage.doubt and symptom:
            outage = None
        return Judgement(trial, _hang(trial) or outage or symptom or _failed_scenario(trial), remarks)

    # What the samples say.

    def samples_of(self, requests: Sequence[str], race: str | None = None) -> list[Sample]:
        return [each for each in self.samples if (each.requests, each.race) == (list(requests), race)]

    def has_failed(self, request: str, answer: Answer) -> bool:
        """Return whether an answer is not the usual one."""
        return not _is_like(answer, [sample.answers[0] for sample in self.samples_of([request])])

    def comparison(self, requests: Sequence[str], race: str | None = None) -> Comparison:
        """Return how the changes of these requests are compared, if they are sent once or in this way.

        Only those samples count. A bug may show by chance in a sample, which must not blind all other trials.
        """
        names = frozenset(requests)
        if self._comparisons.get((names, race), (-1,))[0] != len(self.samples):
            samples = [each for each in self.samples if names.issuperset(each.requests) and each.race in (None, race)]
            orders = {(tuple(each.requests), each.race) for each in samples}
            groups = [[self.own(each.changes, names) for each in self.samples_of(*order)] for order in orders]
            self._comparisons[names, race] = len(self.samples), Comparison(groups)
        return self._comparisons[names, race][1]

    def own(self, changes: Sequence[Change], requests: frozenset[str]) -> list[Change]:
        """Return the changes that count for these requests, without those of the background and of earlier requests."""
        samples = [sample for sample in self.samples if requests.issuperset(sample.requests)]
        shared: set[Kind] = set()
        for name in requests:
            kinds = [{kind_of(row) for row in each.changes if row.is_foreign} for each in self.samples_of([name])]
            shared.update(set.intersection(*kinds) if kinds else ())
        own_tables = {change.table for sample in samples for change in sample.changes if not change.is_foreign}
        restless = set(map(kind_of, self.warm_up.idle_changes))

        def counts(change: Change) -> bool:
            if change.is_foreign:  # Unless every sample has such a row: then it is shared, and names its first user.
                return kind_of(change) in shared
            is_others_job = change.table not in own_tables and is_among(change.table, self.warm_up.polled)
            return change.verb == "new" or not is_others_job

        kept = (each for each in changes if counts(each) and kind_of(each) not in restless and self.is_compared(each))
        return _without_repeated_calls([each for each in map(self._without_ignored, kept) if each])

    def is_compared(self, change: Change) -> bool:
        """Return False for a Redis key that may be part of a job queue: it has no ID, and not only APIs use it.

        All keys of a script belong together. So a queue's counter of jobs is part of it, although no worker uses that.
        """
        if change.store != "redis" or "{id}" in change.table:
            return True
        messages = [message for request in self.warm_up.requests for message in request.messages]
        uses = [message for message in messages if change.table in (*message.reads, *message.writes)]
        keys = {change.table, *(key for use in uses if use.label.startswith("script") for key in use.writes)}
        users = {message.caller for message in messages if not keys.isdisjoint([*message.reads, *message.writes])}
        return {self.warm_up.role_of(user) for user in users} == {"api"} and keys.isdisjoint(self.warm_up.polled)

    def unfinished_jobs(self, trial: Trial, symptom: Symptom | None) -> list[str]:
        """Return the tables in which a trial has left something that a program may still pick up."""
        request = self.warm_up.request(trial.requests[0])
        changes = self.own(trial.changes, frozenset(trial.requests))
        queues = [each.table for each in changes if (each.store, each.verb) == ("table", "new")]
        queues = [table for table in queues if table not in self._used_tables()]
        tables = [table for table in queues if is_among(table, {*self.warm_up.polled, *request.writes})]
        if symptom and request.is_async and not trial.race:
            changed = {each.table for each in changes if each.store == "table"}
            tables += [name for name in symptom.subjects if name in changed and is_among(name, self.warm_up.polled)]
        return sorted(set(tables))

    def _used_tables(self) -> set[str]:
        return {change.table for sample in self.samples for change in sample.changes if not change.is_foreign}

    def _without_ignored(self, change: Change) -> Change | None:
        def is_ignored(name: str) -> bool:
            name = name.replace("[]", "")
            return any(fnmatchcase(name, each) or fnmatchcase(name, f"{each}.*") for each in self._ignore)

        if not self._ignore:
            return change
        cells = {path: pair for path, pair in change.cells.items() if not is_ignored(f"{change.table}.{path}")}
        is_empty = change.verb == "changed" and not cells
        return None if is_ignored(change.table) or is_empty else replace(change, cells=cells)

    # The changes.

    def _references(self, trial: Trial) -> Iterator[_Reference]:
        """Yield each way in which a trial may end. Of equally close ones, the first describes the symptom."""
        first = trial.requests[0]
        is_idempotent = self.warm_up.request(first).is_idempotent
        if trial.race is None or (trial.race == "twice" and is_idempotent):
            orders = [("Sent once" if trial.race else ONCE, self.samples_of([first]))]
            if len(trial.answers) > 1 and not is_idempotent:
                orders.append((TWICE, self.samples_of([first, first], "twice")))
            has_failed = [self.has_failed(first, answer) for answer in trial.answers]
        else:
            racers = [trial.requests, trial.requests[::-1]]
            serial = [self.samples_of(names, trial.race) for names in racers]
            fitting = list(compress(serial, map(_lets_winners_win, serial, (trial.answers, trial.answers[::-1]))))
            orders = [("One after the other", samples) for samples in fitting or serial]
            has_failed = [self._has_lost_race(trial, position) for position in range(len(trial.answers))]
            for names, has_other_failed in zip(racers, has_failed[::-1], strict=False):
                alone = self.samples_of(names, "together") if trial.race == "together" else self.samples_of([first])
                if has_other_failed and alone:
                    changes = alone[0].first_changes if trial.race == "together" else alone[0].changes
                    yield _Reference("If one of the two fails", changes)
        yield from (_Reference(wording, samples[0].changes) for wording, samples in orders if samples)
        if all(has_failed):
            yield _Reference("", [])

    def _has_lost_race(self, trial: Trial, position: int) -> bool:
        """Return whether a request may have done nothing. It may also succeed only in the race, or after the other."""
        answer, request = trial.answers[position], trial.requests[position]
        serial = [each.answers[position] for each in self.samples_of(trial.requests, trial.race)]
        serial += [each.answers[1 - position] for each in self.samples_of(trial.requests[::-1], trial.race)]
        return self.has_failed(request, answer) and (answer.is_refusal or not _is_like(answer, serial))

    def _compare(self, trial: Trial) -> tuple[Symptom | None, list[str]]:
        """Compare with the closest reference. Return the symptom and the remarks."""
        names = frozenset(trial.requests)
        if wiped := self._wiped_tables(trial):
            title = f"Rows of earlier requests are gone from {', '.join(wiped)}."
            return Symptom(kind="wiped", title=title, subjects=wiped), []
        if any(self.warm_up.request(name).has_outcomes for name in names):
            return None, []
        references = list(self._references(trial))
        if not any(each.wording for each in references):
            return Symptom(kind="lost", title=f"{_how_sent(trial)}: it has no samples.", doubt="They are lost."), []
        comparison = self.comparison(trial.requests, trial.race or ("twice" if len(trial.answers) > 1 else None))
        found = self.own(trial.changes, names)
        restart = self.own(self.restarts.get(str(trial.fault.get("target")), []), names)
        calls = [(each.table, each.idempotency_key) for each in trial.changes if each.idempotency_key]
        remarks = ["a stub got the same call again, with the same idempotency key"] * (len(set(calls)) < len(calls))

        # Redis shares no transaction with the rest, so it may fit another reference.
        for in_redis in (False, True):
            results = []
            for reference in references:
                usual = self.own(reference.changes, names)
                ours, theirs = (
                    [each for each in side if (each.store == "redis") == in_redis] for side in (found, usual)
                )
                surplus, missing = comparison.mismatch(ours, theirs)
                excuses = Excuses(trial, usual, self.warm_up, comparison, self._used_tables())
                mismatch, notes = excuses.apply(Mismatch(comparison.without(surplus, restart), missing))
                # "It changes nothing" would not show a reader what is missing.
                rank = mismatch.size > 0, not reference.wording and mismatch.size > 0, mismatch.size, len(notes)
                results.append(_Result(rank, mismatch, notes, reference.wording, usual))
            _rank, mismatch, notes, wording, usual = min(results, key=lambda result: result.rank)
            if mismatch.size:
                symptom = self._wrong_changes(trial, comparison.differences(mismatch, usual), wording)
                # A row less than after two requests looks like a correct retry, unless we show what was doubled.
                once = [each for each in results if each.wording == ONCE and wording == TWICE]
                lines = [line for each in once for line in comparison.differences(each.mismatch, each.usual)]
                return replace(symptom, details=[line.sentence.format("Sent once") for line in lines[:1]]), []
            remarks += notes
        return None, remarks

    def _wrong_changes(self, trial: Trial, differences: list[Difference], wording: str) -> Symptom:
        is_doubled = all(difference.is_surplus for difference in differences)
        return Symptom(
            kind="doubled" if is_doubled else "lost",
            title=f"{_how_sent(trial)}: {differences[0].sentence.format(wording or 'If it fails')}",
            subjects=sorted({difference.table for difference in differences}),
            differences=differences,
            reference=wording,
            may_heal=not is_doubled,
        )

    def _wiped_tables(self, trial: Trial) -> list[str]:
        """Return the tables that have lost rows of earlier requests in a crash, although samples only add to them."""
        if trial.fault.get("kind") != "crash":
            return []
        usual = [change for sample in self.samples for change in sample.changes] + self.warm_up.idle_changes
        growing = {each.table for each in usual if each.verb == "new" and each.store in ("table", "effect")}
        growing -= {each.table for each in usual if each.verb == "gone"}
        gone = [each for each in trial.changes if each.is_foreign and each.verb == "gone" and each.table in growing]
        return sorted({each.table for each in gone if self._without_ignored(each)})

    # Declared effects and answers.

    def _broken_contract(self, trial: Trial) -> Symptom | None:
        """Judge the effects of an operation. They come first, because the user has named them."""
        if earlier := [trace for trace in trial.traces if trace.is_earlier]:
            lost = sorted({effect for trace in earlier for effect, count in trace.counts.items() if not count})
            title = f"Earlier requests lost their effects: {len(earlier)} had them before this fault."
            return Symptom(kind="wiped", title=title, subjects=lost, is_traced=True)
        is_repeated = trial.race == "twice" or (trial.race is None and len(trial.answers) > 1)
        if is_repeated and not self.warm_up.request(trial.requests[0]).is_idempotent:
            return None
        contracts = self.warm_up.contracts
        symptoms = [
            _wrong_effects(each, contracts[each.operation]) for each in trial.traces if each.operation in contracts
        ]
        return min(filter(None, symptoms), key=lambda symptom: symptom.may_heal, default=None)

    def _impossible_answers(self, trial: Trial, remarks: list[str]) -> Symptom | None:
        """Judge a race whose data is right. Add to `remarks` what is harmless."""
        unrefused = [position for position, answer in enumerate(trial.answers) if not answer.is_refusal]
        if trial.has_deadlock and any(self._has_lost_race(trial, position) for position in unrefused):
            title = f"{_how_sent(trial)}: the database found a deadlock, and a client got the error."
            return Symptom(kind="deadlock", title=title)
        if any(answer.is_error for answer in trial.answers):
            remarks.append("a race ends with a server error, but the data is right")
            return None

        orders = [self.samples_of(names, trial.race) for names in (trial.requests, trial.requests[::-1])]
        if not all(orders) or len(trial.answers) < 2:
            return None
        firsts = [[sample.answers[0] for sample in samples] for samples in orders]
        have_both_won = all(map(_is_like, trial.answers, firsts)) and not any(a.is_refusal for a in trial.answers)
        seconds = [samples[0].answers[1] for samples in orders]
        if not have_both_won or not all(map(_is_turned_down, seconds, firsts[::-1])):
            return None
        is_same_answer = trial.answers[0].digest == trial.answers[1].digest
        if trial.race == "twice" and is_same_answer and seconds[0].status not in GUARD_STATUSES:
            remarks.append("sent twice at once, it succeeds twice, and otherwise only once; but the data is right")
            return None
        title = f"{_how_sent(trial)}: both succeeded. One after the other, one is refused ({seconds[0].status})."
        return Symptom(kind="race", title=title, subjects=["answers"])


def judge_trials(recording: Recording, ignore: Sequence[str]) -> tuple[Judge, list[Judgement]]:
    """Return the judge of a run, and its verdict on each trial. `ignore` is that of `[expect]`."""
    judge = Judge(next((event.warm_up for event in events_of(recording, WarmedUp)), WarmUp()), ignore)
    judge.samples = [event.sample for event in events_of(recording, Sampled)]
    judge.restarts = {event.service: event.changes for event in events_of(recording, RestartSampled)}
    # A queue may repeat a job long after its trial. The ID in the last reading of the effects shows whose it was.
    final_counts = {trace.id: Counter(trace.counts) for trace in all_final_traces(recording)}

    def with_late_repeats(trace: TracedId) -> TracedId:
        late = {name: count for name, count in final_counts.get(trace.id, {}).items() if count > 1}
        return replace(trace, counts=trace.counts | late)

    trials = [event.trial for event in events_of(recording, TrialEnded)]
    return judge, [judge.judge(replace(each, traces=list(map(with_late_repeats, each.traces)))) for each in trials]


def _is_like(answer: Answer, usual: Sequence[Answer]) -> bool:
    """Return whether an answer has a usual status, and the usual shape if there is only one."""
    shapes = {each.shape for each in usual if each.status == answer.status}
    return not answer.is_error and (answer.shape in shapes or len(shapes) > 1)


def _lets_winners_win(order: Sequence[Sample], answers: Sequence[Answer]) -> bool:
    """Return whether an order refuses none of the requests that have succeeded in a race."""
    pairs = zip(order[0].answers if order else (), answers, strict=False)
    return all(raced.is_refusal or raced.is_error for usual, raced in pairs if usual.is_refusal)


def _is_turned_down(second: Answer, if_first: Sequence[Answer]) -> bool:
    """Return whether the later request of a sample was refused: by its status, or by its shape with the same status."""
    return second.is_refusal or (second.status == if_first[0].status and not _is_like(second, if_first))


def _without_repeated_calls(changes: list[Change]) -> list[Change]:
    """A stub can tell a repeated call by its idempotency key, but only if the body is the same."""
    kept: list[Change] = []
    for change in changes:
        if not change.idempotency_key or change not in kept:
            kept.append(change)
    return kept


def _how_sent(trial: Trial) -> str:
    how = {
        "twice": "sent twice at once",
        "two-users": "sent by two users at once",
        "together": f"sent together with {trial.requests[-1]}",
        None: "sent again after an error" if len(trial.answers) > 1 else f"answered with {trial.answers[0].status}",
    }
    return f"{trial.requests[0]}, {how[trial.race]}"


def _wrong_effects(trace: TracedId, contract: Contract) -> Symptom | None:
    details = ["Found {}.".format(", ".join(f"{count} x {effect}" for effect, count in trace.counts.items()))]
    if repeated := contract.repeated_effects(Counter(trace.counts)):
        count = trace.counts[repeated[0]]
        title = f'"{repeated[0]}" happened {"twice" if count == 2 else f"{count} times"}.'
        return Symptom(kind="doubled", title=title, details=details, subjects=repeated, is_traced=True)

    present = [effect for effect, count in trace.counts.items() if count]
    absent = [effect for effect in trace.counts if effect not in present]
    if contract.outcome_with(set(present)) is not None or not (present or trace.is_acknowledged):
        return None
    happened, missing = (" and ".join(f'"{effect}"' for effect in effects) for effects in (present, absent))
    if not present:
        title = f"An acknowledged {trace.operation} had no effect."
    elif len(contract.outcomes) > 1 or not absent:
        title = f"{happened} happened, which fits no outcome."
    else:
        title = f"{happened} happened without {missing}."
    return Symptom(kind="lost", title=title, details=details, subjects=absent or present, may_heal=True, is_traced=True)


def _outage(trial: Trial) -> Symptom | None:
    if (outage := trial.outage) is None:
        return None
    ending = "was stuck until restarted" if outage.did_restart_help else "did not recover"
    if trial.missed:
        title = f"The application {ending}, after an earlier trial."
        return Symptom(kind="stuck", title=title, details=[outage.what], doubt="No probe showed which one.")
    title = f"After a fault in {trial.requests[0]}, the application {ending}."
    doubt = "" if outage.is_proven else f"It may have sold out, or its work may be late. {LATE_ADVICE}"
    return Symptom(kind="stuck", title=title, details=[outage.what], doubt=doubt)


def _hang(trial: Trial) -> Symptom | None:
    if not trial.hung_s:
        return None
    program, stub = (str(trial.fault.get("when", {}).get(end, "a service")) for end in ("to", "from"))
    title = f"{trial.requests[0]}: {program} still waited for {stub} after {trial.hung_s:.0f} s. It needs a timeout."
    return Symptom(kind="hangs", title=title, subjects=[stub])


def _failed_scenario(trial: Trial) -> Symptom | None:
    if (lines := trial.scenario_output) is None:
        return None
    # A bare "AssertionError" says less than the statement above it.
    errors = [line for line in lines if re.search(r"(?i)assert|error|expected", line) and " " in line.strip()]
    marked = [line.removeprefix("E ") for line in lines if line.startswith("E ")]  # As pytest prints an assertion.
    assertion = (marked[:1] or errors[-1:] or lines[-1:] or ["It printed nothing."])[0].strip()
    details = [f"{_how_sent(trial)}. The scenario went on, and ended with:", *lines]
    return Symptom(kind="scenario fails", title=f"The scenario fails: {assertion}", details=details)
