"""The record of a trial, and what went wrong in it.

One run has many trials, and the IDs of the requests keep them apart.

An *effect* is something that a request should cause, such as a payment. A *contract* says which effects an operation
must have, and a *trace* counts the effects that were found for one ID. `effects.py` defines these.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

import msgspec

from chaosctl.analysis.history.effects import Contract, Trace
from chaosctl.analysis.history.event_types.runner import RunnerEvent
from chaosctl.analysis.history.records import UnservedOperation


class TrialRecord(msgspec.Struct, frozen=True, kw_only=True):
    """What the runner saw during one trial."""

    key: str
    """The ID that the client chose for the request."""
    ids: list[str]
    """All IDs that appeared during the trial, those of later requests included."""
    missed: str
    """Why the fault did not happen; empty if it did."""
    surplus: list[str]
    """The operations for which the application created more IDs than it got requests, such as two orders for one."""
    unserved: list[UnservedOperation]
    """What did not work again after the fault."""


class TrialEnded(RunnerEvent):
    """A trial and the wait for recovery from it are over."""

    trial: TrialRecord


class Symptom(NamedTuple):
    """What is wrong after a trial. It only tells `explore` where to look: the checks decide what fails."""

    kind: Literal["stuck", "twice", "surplus", "incomplete"]
    title: str
    """A sentence that is the same for all trials that go wrong in this way."""
    request_id: str
    observed: str
    """What the client was told, and which effects were found."""


def symptom_of(trial: TrialRecord, traces: Sequence[Trace], contracts: Mapping[str, Contract]) -> Symptom | None:
    """Return the main symptom of a trial, or None if all is well. `traces` must be from its end or later."""
    own_traces = [trace for trace in traces if trace.id in trial.ids]
    return next(_all_symptoms(trial, own_traces, contracts), None)


def _all_symptoms(trial: TrialRecord, traces: list[Trace], contracts: Mapping[str, Contract]) -> Iterator[Symptom]:
    """Yield all symptoms of a trial, the most important first."""
    # The runner restarts an application that does not recover. That restart is a second fault, and may itself cause
    # the other symptoms. So this one comes first.
    for operation in trial.unserved:
        observed = f"{operation.node} did not serve {operation.kind}: {operation.error}"
        yield Symptom("stuck", "The application did not recover.", trial.key, observed)

    for trace in traces:
        repeated_effects = contracts[trace.operation].repeated_effects(trace.counts)
        if repeated_effects:
            title = f"{_quote_all(repeated_effects)} happened twice."
            yield Symptom("twice", title, trace.id, _describe_observation(trial, trace))

    if trial.surplus:
        title = f"{_quote_all(trial.surplus)} happened twice, under different IDs."
        yield Symptom("surplus", title, trial.key, "There were more new IDs than requests.")

    for trace in traces:
        if trace.is_incomplete:
            title = _describe_incomplete(trace, contracts[trace.operation])
            yield Symptom("incomplete", title, trace.id, _describe_observation(trial, trace))


def _describe_incomplete(trace: Trace, contract: Contract) -> str:
    present = [effect for effect, count in trace.counts.items() if count]
    if not present:
        return f"An acknowledged {trace.operation} had no effect."
    absent = [effect for effect in contract.effects if effect not in present]
    if len(contract.outcomes) > 1 or not absent:
        return f"{_quote_all(present)} happened, which fits no outcome."
    return f"{_quote_all(present)} happened without {_quote_all(absent)}."


def _describe_observation(trial: TrialRecord, trace: Trace) -> str:
    request = "Another request" if trace.attempt and trace.attempt.key != trial.key else "The request"
    status = "acknowledged" if trace.is_acknowledged else "not acknowledged"
    return f"{request} was {status}. Found {trace.counts_text}."


def _quote_all(effects: Sequence[str]) -> str:
    return " and ".join(f'"{effect}"' for effect in effects)
