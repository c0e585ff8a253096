"""The record of a trial, and what went wrong in it. A trial is one request to an application with one fault.

The IDs of the requests keep the trials of a run apart. `effects.py` defines the other terms: a *trace* counts the
effects of one ID, and a *contract* says which effects an operation must have.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

import msgspec

from chaosctl.history.effects import Contract, Trace
from chaosctl.history.event_types.runner import RunnerEvent
from chaosctl.history.records import Unserved


class Trial(msgspec.Struct, frozen=True, kw_only=True):
    """What the runner saw during one trial."""

    key: str
    """The `{id}` of the request."""
    ids: list[str]
    """All IDs that appeared during the trial, those of later requests included."""
    missed: str
    """Why the fault did not happen; empty if it did."""
    surplus: list[str]
    """The operations that gained more IDs than clients had sent requests."""
    unserved: list[Unserved]
    """What did not work again after the fault."""


class TrialEnded(RunnerEvent):
    """A trial and the wait for recovery from it are over."""

    trial: Trial


class Symptom(NamedTuple):
    """What is wrong after a trial. It tells the search where to look: only the checks decide what fails."""

    kind: Literal["stuck", "twice", "surplus", "incomplete"]
    title: str
    request_id: str
    observed: str


def symptom_of(trial: Trial, traces: Sequence[Trace], contracts: Mapping[str, Contract]) -> Symptom | None:
    """Return the main symptom of a trial, given the traces of a reading at its end or later."""
    own_traces = [trace for trace in traces if trace.id in trial.ids]
    return next(_symptoms(trial, own_traces, contracts), None)


def _symptoms(trial: Trial, traces: list[Trace], contracts: Mapping[str, Contract]) -> Iterator[Symptom]:
    """Yield all symptoms of a trial, the most important first."""
    for gap in trial.unserved:  # First, because the restart that follows is a second fault.
        observed = f"{gap.node} did not serve {gap.kind}: {gap.error}"
        yield Symptom("stuck", "The application did not recover.", trial.key, observed)
    for trace in traces:
        if repeated := contracts[trace.operation].repeated(trace.counts):
            yield Symptom("twice", f"{_quoted(repeated)} happened twice.", trace.id, _observed(trial, trace))
    if trial.surplus:
        title = f"{_quoted(trial.surplus)} happened twice, under different IDs."
        yield Symptom("surplus", title, trial.key, "There were more new IDs than requests.")
    for trace in traces:
        if trace.is_incomplete:
            title = _describe_incomplete(trace, contracts[trace.operation])
            yield Symptom("incomplete", title, trace.id, _observed(trial, trace))


def _describe_incomplete(trace: Trace, contract: Contract) -> str:
    present = [effect for effect, count in trace.counts.items() if count]
    if not present:
        return f"An acknowledged {trace.operation} had no effect."
    absent = [effect for effect in contract.effects if effect not in present]
    if len(contract.outcomes) > 1 or not absent:
        return f"{_quoted(present)} happened, which fits no outcome."
    return f"{_quoted(present)} happened without {_quoted(absent)}."


def _observed(trial: Trial, trace: Trace) -> str:
    request = "Another request" if trace.attempt and trace.attempt.key != trial.key else "The request"
    status = "acknowledged" if trace.is_acknowledged else "not acknowledged"
    return f"{request} was {status}. Found {trace.found}."


def _quoted(effects: Sequence[str]) -> str:
    return " and ".join(f'"{effect}"' for effect in effects)
