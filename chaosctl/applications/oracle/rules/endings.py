"""The ways in which a trial may end, and how it differs from the closest of them.

    trial       must end like
    fault       the request once. If the client has sent it again after an error, also like twice in a row.
    twice       twice in a row
    two users   one after the other
    together    one of the two orders

A request with `retries` or an idempotency key must always end like once. One that fails may also have changed nothing.
A request *fails* if it does not get the answer that its reference runs got, whatever that is.
If a trial ends in none of these ways, some of its attempts may be undone (`undone.py`).
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property
from typing import NamedTuple

from chaosctl.applications.oracle.rules.aborts import Abort, Attempt, abort_in, overtaken_work
from chaosctl.applications.oracle.rules.statuses import States
from chaosctl.applications.oracle.rules.tolerances import Tolerances
from chaosctl.applications.records.trials import Answer, Change, ReferenceRun, Trial
from chaosctl.applications.reference.behavior import ReferenceBehavior, is_among, is_like
from chaosctl.applications.reference.comparison import Mismatch

OVERTAKEN = "{1} can stop {0} before its work, and then leaves out its own"


class Ending(StrEnum):
    """A way to end, with the words that introduce it."""

    USUAL = "Without a fault"
    ONCE = "Sent once"
    TWICE = "Sent twice without a fault"
    SERIAL = "One after the other"
    ONE_FAILS = "If one of the two fails"
    NOTHING = "If it fails"
    UNDONE = "If it is undone"
    ONE_UNDONE = "If that attempt is undone"


class Fit(NamedTuple):
    """How a trial compares with one ending, whose changes are `usual`."""

    ending: Ending
    usual: list[Change]
    wrong: Mismatch
    doubtful: Mismatch
    remarks: list[str]
    abort: Abort | None = None

    @property
    def rows(self) -> Mismatch:
        return Mismatch(self.wrong.surplus + self.doubtful.surplus, self.wrong.missing + self.doubtful.missing)

    @property
    def distance(self) -> tuple[int, ...]:
        wrong = len(self.wrong.changes)
        hides_loss = wrong > 0 and self.ending is Ending.NOTHING  # A reader would not see what is missing.
        return wrong > 0, hides_loss, wrong, len(self.doubtful.changes), len(self.remarks)


@dataclass
class Case:
    """A trial beside what is normal. The checks share what it derives."""

    trial: Trial
    reference: ReferenceBehavior

    def __post_init__(self) -> None:
        trial = self.trial
        self.request = self.reference.warm_up.request(trial.requests[0])
        self.scope = self.reference.scope(trial.requests)
        self.comparison = self.scope.comparison(trial.race or ("twice" if len(trial.answers) > 1 else None))
        self.found = self.scope.own(trial.changes)

    # Answers.

    @cached_property
    def orders(self) -> list[list[ReferenceRun]]:
        """The reference runs of a race: with the request that is held first, and with the other first."""
        requests = self.trial.requests
        return [self.reference.runs_of(names, self.trial.race) for names in (requests, requests[::-1])]

    def serial_answers(self, position: int) -> list[Answer]:
        """Return what one request of a race gets if it comes first or second."""
        same, other = self.orders
        return [each.answers[position] for each in same] + [each.answers[1 - position] for each in other]

    @cached_property
    def has_failed(self) -> list[bool]:
        """For each answer: whether that request may have done nothing."""
        failed = []
        for position, answer in enumerate(self.trial.answers):
            request = self.trial.requests[position if self.trial.race else 0]
            # In a race, the second request may succeed in another way than the first.
            is_second = self.trial.race and not answer.is_refusal and is_like(answer, self.serial_answers(position))
            failed.append(self.reference.has_failed(request, answer) and not is_second)
        return failed

    @property
    def ends_with_other_success(self) -> bool:
        """Whether the last answer has another status of success than usual, such as 200 for 201."""
        last, usual = self.trial.answers[-1].status, self.request.status
        return not self.trial.race and last != usual and last[:1] == usual[:1] == "2"

    def has_lost_lock(self, position: int) -> bool:
        """Return whether a request of a race was held until its lock expired. It may then be refused in any way."""
        return position == 0 and bool(self.trial.hold.expired_lock)

    # Changes.

    @cached_property
    def fits(self) -> list[Fit]:
        """One for each ending, the closest first. Empty if the reference runs are missing."""
        endings = list(self._endings())
        if endings and all(self.has_failed):
            endings.append((Ending.NOTHING, []))
        fits = [self.fit(ending, self.found, self.scope.own(changes)) for ending, changes in endings]
        # Redis shares no transaction with the rest. It may count an attempt that was rolled back, or lose stock so.
        if any(all(each.store != "redis" for each in fit.wrong.changes) for fit in fits):
            fits = list(map(_with_doubtful_keys, fits))
        fits.sort(key=lambda fit: fit.distance)
        if fits and fits[0].rows.changes:
            undone = [each for each in (*self._undone_fits(), *self._overtaken_fits()) if _explains_more(each, fits[0])]
            return sorted(undone, key=lambda fit: fit.distance)[:1] + fits
        return fits

    def fit(self, ending: Ending, found: list[Change], usual: list[Change]) -> Fit:
        restart = self.scope.own(self.reference.restarts.get(str(self.trial.fault.get("target")), []))
        surplus, missing = self.comparison.mismatch(found, usual)
        tolerances = Tolerances(self.trial, usual, self.reference.warm_up, self.scope, self.comparison)
        mismatch, remarks = tolerances.apply(Mismatch(self.comparison.without(surplus, restart), missing))
        wrong = tolerances.without_doubts(mismatch)
        doubtful = mismatch.without(wrong.changes).surplus
        wrong.surplus.extend(row for row in doubtful if not row.expires and self.unfinished(row))
        return Fit(ending, usual, wrong, mismatch.without(wrong.changes), remarks)

    def model(self, requests: Sequence[str], race: str | None = None) -> ReferenceRun | None:
        return self.reference.model(requests, race, self.trial.injection.reference_run_count)

    def in_order(self, tables: Iterable[str]) -> list[str]:
        """Return each of these once, as the requests write them. The main work mostly comes before its records."""
        messages = [each for name in self.trial.requests for each in self.reference.warm_up.request(name).messages]
        written = list(dict.fromkeys(name for message in messages for name in message.writes))

        def position(table: str) -> int:
            return next((number for number, name in enumerate(written) if is_among(table, [name])), len(written))

        return sorted(sorted(set(tables)), key=position)

    def _endings(self) -> Iterator[tuple[Ending, list[Change]]]:
        trial, name = self.trial, self.request.name
        if trial.race and not (trial.race == "twice" and self.request.is_idempotent):
            yield from self._endings_of_race()
            return
        if once := self.model([name]):
            yield Ending.ONCE if trial.race else Ending.USUAL, once.changes
        if len(trial.answers) > 1 and not self.request.is_idempotent and (twice := self.model([name, name], "twice")):
            yield Ending.TWICE, twice.changes

    def _endings_of_race(self) -> Iterator[tuple[Ending, list[Change]]]:
        trial = self.trial
        orders = [self.model(names, trial.race) for names in (trial.requests, trial.requests[::-1])]
        # Many libraries raise an error at the release of an expired lock. That takes no write back.
        is_void = [each and not (trial.hold.has_stale_write and n == 0) for n, each in enumerate(self.has_failed)]
        for order, has_other_failed in zip(orders, is_void[::-1], strict=False):
            alone = order if trial.race == "together" else self.model(trial.requests[:1])
            if has_other_failed and alone:
                yield Ending.ONE_FAILS, alone.first_changes if alone.race else alone.changes
        answered = zip(orders, (trial.answers, trial.answers[::-1]), strict=True)
        fitting = [order for order, answers in answered if _lets_winners_win(order, answers)]
        yield from ((Ending.SERIAL, order.changes) for order in fitting or orders if order)

    # Aborts.

    @cached_property
    def states(self) -> dict[str, States]:
        every = {name: States(self.reference, name, self.trial) for name in set(self.trial.requests)}
        return {name: states for name, states in sorted(every.items()) if states.is_known}

    def unfinished(self, row: Change) -> list[str]:
        """Return the paths at which a row is on its way, unless it has given up there."""
        paths = (each.unfinished(row) for each in self.states.values() if not each.other_words(row))
        return next(filter(None, paths), [])

    def _undone_fits(self) -> Iterator[Fit]:
        endings = [
            (attempt, self.fit(Ending.ONE_UNDONE if rows else Ending.UNDONE, self.found, self.scope.own(rows)), context)
            for attempt, rows, context in self._undone_endings()
        ]
        # If the work of each success is there, it must not be offset against what another attempt has left.
        is_kept = any(not (each.is_acknowledged or each.is_internal or fit.wrong.missing) for each, fit, _ in endings)
        for attempt, fit, context in endings:
            if is_kept and attempt.is_acknowledged and attempt.request not in attempt.states.aborting:
                continue
            if abort := abort_in(fit.rows, attempt, self.comparison):
                yield _with_abort(fit, abort._replace(name=abort.name + context))

    def _overtaken_fits(self) -> Iterator[Fit]:
        for names in (self.trial.requests, self.trial.requests[::-1]) if self.trial.race == "together" else ():
            if (order := self.model(names, "together")) and (states := self.states.get(names[0])):
                fit = self.fit(Ending.SERIAL, self.found, self.scope.own(order.changes))
                if abort := overtaken_work(fit.rows, order, self.found, states, self.comparison):
                    yield _with_abort(fit, abort)._replace(remarks=[*fit.remarks, OVERTAKEN.format(*names)])

    def _undone_endings(self) -> Iterator[tuple[Attempt, list[Change], str]]:
        """Yield an attempt that may be undone, the work of the others, and words that tell this ending apart."""
        for name, states in self.states.items():
            for done, changes in self._work_beside(name):
                is_acknowledged = self.has_failed.count(False) > done
                is_promised = is_acknowledged and name not in states.aborting
                # A request that is over when it answers, and has a status for giving up, must use that.
                can_refuse = any(map(states.is_refused, states.aborting))
                if is_promised and can_refuse and not self.reference.warm_up.request(name).is_async:
                    continue
                is_beside = done >= len(self.trial.answers)
                context = ", after a success" if is_promised else ", beside its work" if is_beside else ""
                yield Attempt(name, states, is_acknowledged, is_beside), changes, context

    def _work_beside(self, name: str) -> Iterator[tuple[int, list[Change]]]:
        """Yield how many attempts may be done if one of this request is undone, with their changes."""
        trial = self.trial
        if trial.race == "together":
            other = 1 - trial.requests.index(name)
            if order := self.model([trial.requests[other], name], trial.race):
                yield 1, order.first_changes
            if self.has_failed[other] or trial.requests[other] in self.states[name].aborting:
                yield int(not self.has_failed[other]), []
            return
        yield 0, []
        if once := self.model([name]):
            yield 1, once.changes
        if len(trial.answers) > 2 and not self.request.is_idempotent and (twice := self.model([name, name], "twice")):
            yield 2, twice.changes


def _with_abort(fit: Fit, abort: Abort) -> Fit:
    """A key in Redis that was only doubtful stays so."""
    wrong = abort.wrong.without(row for row in fit.doubtful.changes if row.store == "redis")
    keys = abort.wrong.without(wrong.changes)
    doubtful = Mismatch(abort.doubtful.surplus + keys.surplus, abort.doubtful.missing + keys.missing)
    return fit._replace(wrong=wrong, doubtful=doubtful, abort=abort)


def _explains_more(undone: Fit, other: Fit) -> bool:
    if undone.abort and undone.abort.is_evident:
        return True
    return not undone.wrong.changes and undone.distance < other.distance


def _lets_winners_win(order: ReferenceRun | None, answers: Sequence[Answer]) -> bool:
    """Return whether an order refuses none of the requests that have succeeded in a race."""
    pairs = zip(order.answers if order else (), answers, strict=False)
    return all(raced.is_refusal or raced.is_error for usual, raced in pairs if usual.is_refusal)


def _with_doubtful_keys(fit: Fit) -> Fit:
    if any(change.store != "redis" for change in fit.wrong.changes):
        return fit
    return fit._replace(wrong=Mismatch([], []), doubtful=fit.rows)
