"""The ways in which a trial may end, and how it differs from the closest of them.

    trial       must end like
    fault       the request once. If the client has sent it again after an error, also like twice in a row.
    twice       twice in a row
    two users   one after the other
    together    one of the two orders

A request with `retries` or an idempotency key must always end like once. One that fails may also have changed nothing.
A request *fails* if it does not get the answer that its samples got, whatever that is.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property
from typing import NamedTuple

from chaosctl.analysis.history.trials import Answer, Change, Sample, Trial
from chaosctl.analysis.trials.comparison import Mismatch
from chaosctl.analysis.trials.excuses import Excuses
from chaosctl.analysis.trials.normal import Normal, is_like


class Ending(StrEnum):
    """A way to end, with the words that introduce it."""

    USUAL = "Without a fault"
    ONCE = "Sent once"
    TWICE = "Sent twice without a fault"
    SERIAL = "One after the other"
    ONE_FAILS = "If one of the two fails"
    NOTHING = "If it fails"


class Fit(NamedTuple):
    """How a trial compares with one ending, whose changes are `usual`."""

    ending: Ending
    usual: list[Change]
    wrong: Mismatch
    doubtful: Mismatch
    remarks: list[str]

    @property
    def distance(self) -> tuple[int, ...]:
        wrong = len(self.wrong.changes)
        hides_loss = wrong > 0 and self.ending is Ending.NOTHING  # A reader would not see what is missing.
        return wrong > 0, hides_loss, wrong, len(self.doubtful.changes), len(self.remarks)


@dataclass
class Case:
    """A trial beside what is normal. The checks share what it derives."""

    trial: Trial
    normal: Normal

    def __post_init__(self) -> None:
        trial = self.trial
        self.request = self.normal.warm_up.request(trial.requests[0])
        self.scope = self.normal.scope(trial.requests)
        self.comparison = self.scope.comparison(trial.race or ("twice" if len(trial.answers) > 1 else None))
        self.found = self.scope.own(trial.changes)
        self.has_outcomes = any(self.normal.warm_up.request(name).has_outcomes for name in trial.requests)

    # Answers.

    @cached_property
    def orders(self) -> list[list[Sample]]:
        """The samples of a race: with the request that is held first, and with the other first."""
        requests = self.trial.requests
        return [self.normal.samples_of(names, self.trial.race) for names in (requests, requests[::-1])]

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
            failed.append(self.normal.has_failed(request, answer) and not is_second)
        return failed

    # Changes.

    @cached_property
    def fits(self) -> list[Fit]:
        """One for each ending, the closest first. Empty if the samples are missing."""
        endings = [] if self.has_outcomes else list(self._endings())
        if endings and all(self.has_failed):
            endings.append((Ending.NOTHING, []))
        fits = [self.fit(ending, self.found, self.scope.own(changes)) for ending, changes in endings]
        # Redis shares no transaction with the rest. It may count an attempt that was rolled back, or lose stock so.
        if any(all(each.store != "redis" for each in fit.wrong.changes) for fit in fits):
            fits = list(map(_with_doubtful_keys, fits))
        return sorted(fits, key=lambda fit: fit.distance)

    def fit(self, ending: Ending, found: list[Change], usual: list[Change]) -> Fit:
        restart = self.scope.own(self.normal.restarts.get(str(self.trial.fault.get("target")), []))
        surplus, missing = self.comparison.mismatch(found, usual)
        excuses = Excuses(self.trial, usual, self.normal.warm_up, self.scope, self.comparison)
        mismatch, remarks = excuses.apply(Mismatch(self.comparison.without(surplus, restart), missing))
        wrong = excuses.without_doubts(mismatch)
        return Fit(ending, usual, wrong, mismatch.without(wrong.changes), remarks)

    def model(self, requests: Sequence[str], race: str | None = None) -> Sample | None:
        return self.normal.model(requests, race, self.trial.sample_count)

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
        for order, has_other_failed in zip(orders, self.has_failed[::-1], strict=False):
            alone = order if trial.race == "together" else self.model(trial.requests[:1])
            if has_other_failed and alone:
                yield Ending.ONE_FAILS, alone.first_changes if alone.race else alone.changes
        answered = zip(orders, (trial.answers, trial.answers[::-1]), strict=True)
        fitting = [order for order, answers in answered if _lets_winners_win(order, answers)]
        yield from ((Ending.SERIAL, order.changes) for order in fitting or orders if order)


def _lets_winners_win(order: Sample | None, answers: Sequence[Answer]) -> bool:
    """Return whether an order refuses none of the requests that have succeeded in a race."""
    pairs = zip(order.answers if order else (), answers, strict=False)
    return all(raced.is_refusal or raced.is_error for usual, raced in pairs if usual.is_refusal)


def _with_doubtful_keys(fit: Fit) -> Fit:
    if any(change.store != "redis" for change in fit.wrong.changes):
        return fit
    doubtful = Mismatch(fit.doubtful.surplus + fit.wrong.surplus, fit.doubtful.missing + fit.wrong.missing)
    return fit._replace(wrong=Mismatch([], []), doubtful=doubtful)
