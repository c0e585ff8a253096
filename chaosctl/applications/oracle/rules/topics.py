"""Which invariants apply to a trial, and in which order?"""

from collections.abc import Callable, Iterator

from chaosctl.applications.oracle.rules import invariants, race_invariants
from chaosctl.applications.oracle.rules.abandoned_keys import no_abandoned_key_blocks
from chaosctl.applications.oracle.rules.anomalies import TrialAnomaly
from chaosctl.applications.oracle.rules.endings import TrialAnalysis
from chaosctl.applications.records.trials import Trial

Invariant = Callable[[TrialAnalysis], TrialAnomaly | None]

Topic = list[Invariant]
"""Invariants that look at the same rows. If `judge.py` sets some of those rows aside, it checks all of them again."""


def topics_of(trial: Trial) -> Iterator[Topic]:
    if trial.in_doubt:
        # A two-phase commit is still open. So the data is undecided, and the transaction's locks may block any request.
        yield [invariants.no_transaction_in_doubt]
    else:
        yield [_first_of([invariants.calls_time_out, no_abandoned_key_blocks, invariants.application_recovers])]
        if tests_data(trial):
            yield [invariants.no_collateral_writes]
            yield [_first_of(_about_own_work(trial)), invariants.no_doubtful_abort, invariants.repeat_is_whole]
    yield [invariants.later_requests_unaffected]
    yield [invariants.scenario_passes]


def tests_data(trial: Trial) -> bool:
    """Return whether the changes of a trial are judged."""
    return bool(trial.answers) and not trial.not_injected_reason


def _about_own_work(trial: Trial) -> list[Invariant]:
    in_order: list[Invariant] = [invariants.changes_match_an_ending]
    if trial.race and len(trial.answers) == 2:
        in_order += [
            race_invariants.generated_values_unique,
            race_invariants.no_deadlock_reaches_client,
            race_invariants.no_valid_request_refused,
            race_invariants.at_most_one_winner,
        ]
    return [*in_order, invariants.success_implies_work, invariants.failure_is_atomic]


def _first_of(overlapping: list[Invariant]) -> Invariant:
    """Return an invariant that reports only the first anomaly of these, which show the same damage in other words."""

    def first_anomaly(analysis: TrialAnalysis) -> TrialAnomaly | None:
        for invariant in overlapping:
            if anomaly := invariant(analysis):
                return anomaly
        return None

    return first_anomaly
