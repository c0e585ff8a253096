"""In which ways may a trial end, and how does it differ from the closest of them?

An *ending* is a list of changes that would be correct. Each comes from a reference run:

    trial                        must end like
    a fault                      the request sent once; after the client's retry, also like twice in a row
    the race "twice"             the request sent twice in a row
    the race "two-users"         one user after the other
    the race "together"          one of the two serial orders

A request with `retries` or an idempotency key must always end as if sent once. A request that fails may also have
changed nothing. It *fails* if it does not get the answer that its reference runs got, whatever that answer is.

If a trial ends in none of these ways, an *attempt* may have aborted, which is one sending of a request. We then take
away the work of the other attempts, and `aborts.py` grades the rows that are left over.

Start reading at `TrialAnalysis.diffs`.
"""

from collections.abc import Iterable, Iterator, Sequence
from enum import StrEnum
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.applications.oracle.rules.aborts import Abort, Attempt, find_abort
from chaosctl.applications.oracle.rules.cancellations import find_early_cancellation
from chaosctl.applications.oracle.rules.outcomes import route_outcomes
from chaosctl.applications.oracle.rules.statuses import Statuses
from chaosctl.applications.oracle.rules.tolerances import Tolerances
from chaosctl.applications.records.changes import Change
from chaosctl.applications.records.trials import Answer, ReferenceRun, Trial
from chaosctl.applications.reference.behavior import ReferenceBehavior, is_like
from chaosctl.applications.reference.comparison import Mismatch, kind_of
from chaosctl.applications.reference.table_names import is_among

HELD, OTHER = 0, 1
"""The positions of the two requests of a race, and of their answers."""


class Ending(StrEnum):
    """A correct way to end. A report introduces it with these words: "Without a fault, it rises by 1"."""

    NO_FAULT = "Without a fault"
    ONCE = "Sent once"
    """The same changes as NO_FAULT, in words that suit a request which was sent twice."""
    TWICE = "Sent twice without a fault"
    SERIAL = "Run serially"
    ONE_FAILS = "If one of the two fails"
    NOTHING = "If it fails"
    UNDONE = "If it is rolled back"
    ONE_UNDONE = "If that attempt is rolled back"


class EndingDiff(NamedTuple):
    """How the changes of a trial differ from those of one ending, apart from what is tolerated."""

    ending: Ending
    expected: list[Change]
    """All changes of that ending."""
    wrong: Mismatch
    doubtful: Mismatch
    """What an abort has left that may or may not be a compensation."""
    remarks: list[str]
    """What was tolerated, if it is worth a mention."""
    abort: Abort | None = None

    @property
    def wrong_or_doubtful(self) -> Mismatch:
        return Mismatch(self.wrong.surplus + self.doubtful.surplus, self.wrong.missing + self.doubtful.missing)

    @property
    def is_match(self) -> bool:
        return not self.wrong_or_doubtful.changes

    def distance(self) -> tuple[int, ...]:
        """Return a key that sorts the closest ending first."""
        wrong_count = len(self.wrong.changes)
        is_wrong = wrong_count > 0
        hides_loss = is_wrong and self.ending is Ending.NOTHING  # Such a report would not show what is missing.
        return is_wrong, hides_loss, wrong_count, len(self.doubtful.changes), len(self.remarks)


class _DoneWork(NamedTuple):
    """A guess at how many attempts of a trial are done, with the changes that they would have made."""

    attempt_count: int
    changes: list[Change]


class TrialAnalysis:
    """A trial beside its reference runs. It derives once what all invariants need, above all the `closest` ending."""

    def __init__(self, trial: Trial, reference: ReferenceBehavior) -> None:
        self.trial = trial
        self.reference = reference
        self.warm_up = reference.warm_up
        self.request = self.warm_up.request(trial.requests[0])
        self.scope = reference.scope(trial.requests)
        self.may_cause_retry = bool(trial.may_break_something or trial.until or trial.hold.timed_out_call)
        """Whether the programs have a reason to try their work again. A plain race gives them none."""
        self.comparison = self.scope.comparison("twice" if self.trial.is_retried else trial.race)
        self.actual = self.scope.own(trial.changes)
        """The changes that the requests of the trial have made."""

    # Changes.

    @property
    def closest(self) -> EndingDiff | None:
        """The diff by which the trial is judged, or None if the reference runs are missing."""
        return self.diffs[0] if self.diffs else None

    @cached_property
    def diffs(self) -> list[EndingDiff]:
        """How the trial differs from each ending that it may have, the closest first."""
        endings = list(self._allowed_endings())
        if not endings:
            return []
        if all(self.has_failed):
            endings.append((Ending.NOTHING, []))
        diffs = [self._diff_from(ending, changes) for ending, changes in endings]
        diffs.sort(key=EndingDiff.distance)
        if diffs[0].is_match or self._has_all_work(diffs[0]):
            return diffs

        with_abort = [*self._diffs_with_abort(), *self._diffs_with_early_cancellation()]
        better = [diff for diff in with_abort if _explains_more(diff, diffs[0])]
        if better:
            diffs.insert(0, min(better, key=EndingDiff.distance))
        return diffs

    @cached_property
    def later_diff(self) -> EndingDiff | None:
        """How a request without a fault differed after the trial, if one did."""
        later = self.trial.later_run
        if later is None or (baseline := self.baseline(later.requests, later.race)) is None:
            return None
        actual = self.scope.own(later.changes) + self.scope.of_others(later.changes)
        return self.diff(Ending.NO_FAULT, actual, expected=self.scope.own(baseline.changes))

    def diff_for(self, ending: Ending) -> EndingDiff | None:
        """Return how the trial differs from this ending if nothing has aborted, or None if it may not end that way."""
        return next((diff for diff in self.diffs if diff.ending is ending and not diff.abort), None)

    def before_retry(self) -> "TrialAnalysis | None":
        """Return the trial as if it had ended with its first answer, or None if the changes were not read then."""
        trial = self.trial
        if trial.first_attempt.changes is None or trial.race:
            return None
        observation = replace(trial.observation, answers=trial.answers[:1], changes=trial.first_attempt.changes)
        return TrialAnalysis(replace(trial, observation=observation), self.reference)

    def ignoring(self, names: Sequence[str]) -> "TrialAnalysis":
        return TrialAnalysis(self.trial, self.reference.ignoring(names))

    def diff(self, ending: Ending, actual: list[Change], expected: list[Change]) -> EndingDiff:
        """Return the differences between two lists of changes, without those that `tolerances.py` explains."""
        surplus, missing = self.comparison.mismatch(actual, expected)
        written_at_restart = self.reference.restarts.get(self.trial.fault.failed_service, [])
        surplus = self.comparison.subtract(surplus, self.scope.own(written_at_restart))

        tolerances = Tolerances(self.trial, expected, self.warm_up, self.scope, self.comparison)
        mismatch, remarks = tolerances.without_tolerated(Mismatch(surplus, missing))
        return EndingDiff(ending, expected, mismatch, doubtful=Mismatch([], []), remarks=remarks)

    def baseline(self, requests: Sequence[str], race: str | None = None) -> ReferenceRun | None:
        """Return the reference run of these requests that is valid for this trial."""
        return self.reference.baseline(requests, race, self.trial.injection.reference_run_count)

    def in_write_order(self, tables: Iterable[str]) -> list[str]:
        """Return each table once: the main work first, which mostly precedes other writes."""
        written = []
        for request in self.trial.requests:
            for message in self.warm_up.request(request).messages:
                written += message.writes

        def first_write(table: str) -> int:
            return next((number for number, name in enumerate(written) if is_among(table, [name])), len(written))

        return sorted(set(tables), key=lambda table: (first_write(table), table))

    def _diff_from(self, ending: Ending, changes: list[Change]) -> EndingDiff:
        return self.diff(ending, self.actual, self.scope.own(changes))

    def _allowed_endings(self) -> Iterator[tuple[Ending, list[Change]]]:
        race, name = self.trial.race, self.request.name
        must_count_once = race == "twice" and self.request.is_idempotent
        if race and not must_count_once:
            held_first = self.baseline(self.trial.requests, race)
            other_first = self.baseline(self.trial.requests[::-1], race)
            yield from self._endings_if_one_fails(held_first, other_first)
            yield from self._serial_endings(held_first, other_first)
            return
        if once := self.baseline([name]):
            ending = Ending.ONCE if race else Ending.NO_FAULT
            yield ending, once.changes
        may_count_twice = self.trial.is_retried and not self.request.is_idempotent
        if may_count_twice and (twice := self.baseline([name, name], "twice")):
            yield Ending.TWICE, twice.changes

    def _endings_if_one_fails(
        self, held_first: ReferenceRun | None, other_first: ReferenceRun | None
    ) -> Iterator[tuple[Ending, list[Change]]]:
        """Yield for each failed request of a race the changes of its rival alone.

        If "pay" is HELD and "cancel" fails, those are the first changes of `held_first`, which sends "pay" and then
        "cancel". So that run goes with the answer of OTHER, and `other_first` with that of HELD. In all races but
        "together", the rival is the same request, sent once.
        """
        trial = self.trial
        may_have_no_effect = list(self.has_failed)
        if trial.answers and trial.hold.has_stale_write:
            # Many libraries raise an error at the release of an expired lock, but that takes no write back.
            may_have_no_effect[HELD] = False
        for run, may_lack_second in zip((held_first, other_first), reversed(may_have_no_effect), strict=False):
            if not may_lack_second:
                continue
            if trial.race != "together":
                if once := self.baseline([self.request.name]):
                    yield Ending.ONE_FAILS, once.changes
            elif run:
                yield Ending.ONE_FAILS, run.first_changes

    def _serial_endings(
        self, held_first: ReferenceRun | None, other_first: ReferenceRun | None
    ) -> Iterator[tuple[Ending, list[Change]]]:
        trial = self.trial
        # The answers may rule out one order. If they rule out both, `at_most_one_winner` reports that.
        orders = []
        if _allows_successes(held_first, trial.answers):
            orders.append(held_first)
        if _allows_successes(other_first, trial.answers[::-1]):
            orders.append(other_first)
        if not orders:
            orders = [held_first, other_first]
        for run in orders:
            if run:
                yield Ending.SERIAL, run.changes

    # Answers.

    @cached_property
    def has_failed(self) -> list[bool]:
        """For each answer: whether its request has failed, and so may have done nothing."""
        return [self._is_failure(position, answer) for position, answer in enumerate(self.trial.answers)]

    def _is_failure(self, position: int, answer: Answer) -> bool:
        if not self.trial.race:
            return self.reference.has_failed(self.request.name, answer)
        if not answer.is_refusal and is_like(answer, self.serial_answers(position)):
            return False  # The request that comes second may succeed in another way, such as with 200 for 201.
        return self.reference.has_failed(self.trial.requests[position], answer)

    @cached_property
    def runs_held_first(self) -> list[ReferenceRun]:
        """The reference runs of a race in which the request that the trial holds comes first."""
        return self.reference.runs_of(self.trial.requests, self.trial.race)

    @cached_property
    def runs_other_first(self) -> list[ReferenceRun]:
        return self.reference.runs_of(self.trial.requests[::-1], self.trial.race)

    @property
    def knows_both_orders(self) -> bool:
        return bool(self.runs_held_first and self.runs_other_first)

    @property
    def serial_outcomes(self) -> list[list[Answer]]:
        """For each reference run of a race, in either order: the answers of the HELD and of the OTHER request."""
        return [run.answers for run in self.runs_held_first] + [run.answers[::-1] for run in self.runs_other_first]

    def serial_answers(self, position: int) -> list[Answer]:
        """Return the answers that one request of a race gets without the race, whether it comes first or second."""
        return [answers[position] for answers in self.serial_outcomes]

    @property
    def ends_with_other_success(self) -> bool:
        """Whether the last answer has another status of success than without a fault, such as 200 for 201."""
        actual, expected = self.trial.answers[-1].status, self.request.status
        are_successes = actual.startswith("2") and expected.startswith("2")
        return not self.trial.race and are_successes and actual != expected

    def has_lost_lock(self, position: int) -> bool:
        """Return whether a request of a race was held until its lock expired. It may then be refused in any way."""
        return position == HELD and bool(self.trial.hold.expired_lock)

    # Endings with an abort.

    @cached_property
    def statuses(self) -> dict[str, Statuses]:
        """The status values of each request of the trial for which they are known."""
        known = {}
        for request in sorted(set(self.trial.requests)):
            if route := route_outcomes(request, self.reference):
                known[request] = Statuses(request, route, [*self.reference.trials, self.trial])
        return known

    def unfinished_paths(self, row: Change) -> list[str]:
        """Return the paths at which a row has a status such as "trying", unless it also records an abort."""
        for statuses in self.statuses.values():
            paths = statuses.unfinished_paths(row)
            if paths and not statuses.aborted_paths(row):
                return paths
        return []

    def is_done(self, row: Change) -> bool:
        return any(statuses.is_done(row) for statuses in self.statuses.values())

    def _has_all_work(self, diff: EndingDiff) -> bool:
        """Return whether only values differ, in rows that are done. Then nothing has aborted."""
        surplus, missing = diff.wrong
        return sorted(map(kind_of, surplus)) == sorted(map(kind_of, missing)) and all(map(self.is_done, surplus))

    def _diffs_with_abort(self) -> Iterator[EndingDiff]:
        """Yield a diff for each guess at an aborted attempt that the rows support.

        Say that a booking gets an error, and its retry a success. We do not know which attempt wrote which row:

            attempts done    left over                          the client of the aborted attempt got
            0                a "failed" and a "booked" trip     the success
            1                a "failed" trip                    the error

        We drop the first guess, because the second blames only an attempt that failed, and lacks no work. Otherwise, a
        refund that the failed attempt has left could pass as the compensation of the successful charge.
        """
        guesses = list(self._attempts_that_may_have_aborted())
        can_blame_failure = any(attempt.has_failed and not diff.wrong.missing for attempt, diff in guesses)
        for attempt, diff in guesses:
            if can_blame_failure and attempt.has_promised_success:
                continue
            if abort := find_abort(diff.wrong, attempt):
                yield _with_abort(diff, abort)

    def _attempts_that_may_have_aborted(self) -> Iterator[tuple[Attempt, EndingDiff]]:
        """Yield each such attempt, and how the trial differs from the work of the other attempts."""
        sent_count = len(self.trial.answers)
        acknowledged_count = self.has_failed.count(False)
        for request, statuses in self.statuses.items():
            # A request that is over when it answers, and that can report an abort by a refusal, must do so.
            must_report_abort = statuses.can_refuse and not self.warm_up.request(request).is_async
            for done in self._possible_work_beside_abort(request):
                # If more attempts got their usual answer than are done, the aborted one is among them.
                is_acknowledged = acknowledged_count > done.attempt_count
                # If all that the clients sent is done, the application must have made a further attempt by itself.
                is_internal = done.attempt_count >= sent_count
                attempt = Attempt(request, statuses, is_acknowledged, is_internal)
                if attempt.has_promised_success and must_report_abort:
                    continue
                ending = Ending.ONE_UNDONE if done.changes else Ending.UNDONE
                yield attempt, self._diff_from(ending, done.changes)

    def _possible_work_beside_abort(self, request: str) -> Iterator[_DoneWork]:
        """Yield each guess at what the other attempts have done, if one attempt of this request has aborted."""
        trial = self.trial
        if trial.race and self.may_cause_retry:  # Both requests may be done, and a program's own attempt has aborted.
            for ending, changes in self._allowed_endings():
                if ending is not Ending.ONE_FAILS:
                    yield _DoneWork(attempt_count=2, changes=changes)
        if trial.race == "together":
            yield from self._possible_work_of_rival(request)
            return
        yield _DoneWork(attempt_count=0, changes=[])
        if once := self.baseline([request]):
            yield _DoneWork(attempt_count=1, changes=once.changes)
        # Two attempts that are done and one that has aborted take three answers.
        may_count_twice = len(trial.answers) > 2 and not self.request.is_idempotent
        if may_count_twice and (twice := self.baseline([request, request], "twice")):
            yield _DoneWork(attempt_count=2, changes=twice.changes)

    def _possible_work_of_rival(self, request: str) -> Iterator[_DoneWork]:
        """Yield each guess at what the request that was sent together with this one has done."""
        position = OTHER if request == self.trial.requests[HELD] else HELD
        rival = self.trial.requests[position]
        if rival_first := self.baseline([rival, request], "together"):
            yield _DoneWork(attempt_count=1, changes=rival_first.first_changes)
        if self.has_failed[position]:
            yield _DoneWork(attempt_count=0, changes=[])
        elif rival in self.statuses[request].planned_aborts:
            # The rival aborts even without a fault, as with a declined card. It got its usual answer, so it counts as
            # done, but its rows are graded with those that are left over.
            yield _DoneWork(attempt_count=1, changes=[])

    def _diffs_with_early_cancellation(self) -> Iterator[EndingDiff]:
        if self.trial.race != "together":
            return
        for first, second in (self.trial.requests, self.trial.requests[::-1]):
            run = self.baseline([first, second], "together")
            if run is None or first not in self.statuses:
                continue
            diff = self._diff_from(Ending.SERIAL, run.changes)
            if abort := find_early_cancellation(diff.wrong, run, self.actual, self.statuses[first], self.comparison):
                remark = f"{second} can stop {first} before its work, and then skips its own"
                yield _with_abort(diff, abort)._replace(remarks=[*diff.remarks, remark])


def _with_abort(diff: EndingDiff, abort: Abort) -> EndingDiff:
    return diff._replace(wrong=abort.wrong, doubtful=abort.doubtful, abort=abort)


def _explains_more(with_abort: EndingDiff, without_abort: EndingDiff) -> bool:
    """Return whether to judge a trial as an abort: if that is evident, or if it is closer and leaves nothing wrong."""
    if with_abort.abort and with_abort.abort.is_evident:
        return True
    return not with_abort.wrong.changes and with_abort.distance() < without_abort.distance()


def _allows_successes(serial_run: ReferenceRun | None, answers: Sequence[Answer]) -> bool:
    """Return whether a serial order refuses none of the requests that have succeeded in a race."""
    if serial_run is None:
        return True
    for expected, actual in zip(serial_run.answers, answers, strict=False):
        has_succeeded = not (actual.is_refusal or actual.is_error)
        if has_succeeded and expected.is_refusal:
            return False
    return True
