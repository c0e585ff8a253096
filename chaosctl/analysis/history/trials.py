"""The record of a trial, and what went wrong in it: its *symptom*.

The runner judges each trial when its work has ended, by its changes (`changes.py`) and its declared effects
(`effects.py`), and records a `TrialRecord`. But an effect may still happen twice much later. So `trials_of` also looks
at the run's last reading of the effects, in which the IDs of the requests show which trial is to blame.

In a *race*, a second request disturbs the trial's request.
"""

from collections.abc import Mapping, Sequence
from typing import Literal

import msgspec
from msgspec.structs import replace

from chaosctl.analysis.history.effects import Contract, FinalReading, Trace, final_reading, final_traces
from chaosctl.analysis.history.event_types.runner import RunnerEvent
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording

SymptomKind = Literal["wiped", "stuck", "lost", "doubled", "race", "half done", "scenario fails"]
"""What can go wrong, the worst first.

    wiped             data from before the trial is gone
    stuck             the application does not recover from the fault
    lost              work is missing, although the client was told that all is well
    doubled           work was done twice
    race              two requests in a race left a wrong result
    half done         the client got no success, but a part of the work was done
    scenario fails    the user's own test failed
"""


class Symptom(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What is wrong after a trial."""

    kind: SymptomKind
    title: str
    details: list[str] = []
    """More sentences on what was found."""
    subjects: list[str] = []
    """The tables, stubs and effects that are wrong."""
    stopped_before: str = ""
    """For lost work: the first of the request's usual writes that did not happen."""
    is_traced: bool = False
    """Whether the ID of a request shows it. Otherwise late work of an earlier trial could look the same."""
    doubt: str = ""
    """Why this may be no bug, and what to change. Empty if it is proven."""


class TrialRecord(msgspec.Struct, kw_only=True, omit_defaults=True):
    """What the runner saw during one trial."""

    fault: str
    request: str
    """The name of the request."""
    key: str
    """The ID of the request."""
    ids: list[str] = []
    """All IDs that appeared in the effects during the trial."""
    missed: str = ""
    """Why the fault did not happen; empty if it did."""
    answers: list[str] = []
    """The status of each request that was sent, the retries included."""
    symptom: Symptom | None = None
    was_late: bool = False
    """Whether missing work came in the end, but so late that a search might have taken it for lost."""
    remark: str = ""
    """What was unusual but allowed."""
    messages: list[int] = []
    """The IDs of its messages in the message log, without polls."""
    second_messages: list[int] = []
    """Those that belong to the second request of a race."""


class TrialEnded(RunnerEvent):
    """A trial and the wait for recovery from it are over."""

    trial: TrialRecord


def trials_of(recording: Recording) -> list[TrialRecord]:
    """Return all trials, with the symptoms that only the last reading of the effects has shown."""
    trials = [event.trial for event in events_of(recording, TrialEnded)]
    final = final_reading(recording)
    if final is None:
        return trials
    traces = {trace.id: trace for trace in final_traces(recording)}
    return [trial if trial.symptom else _with_late_symptom(trial, traces, final) for trial in trials]


def symptom_in(traces: Sequence[Trace], contracts: Mapping[str, Contract]) -> Symptom | None:
    """Return the main way in which the effects of these requests break their contracts, if any."""
    for trace in traces:
        if repeated := contracts[trace.operation].repeated_effects(trace.counts):
            title = f"{_quote_all(repeated)} happened twice."
            details = [f"Found {trace.counts_text}."]
            return Symptom(kind="doubled", title=title, details=details, subjects=repeated, is_traced=True)

    for trace in traces:
        if trace.is_incomplete:
            absent = [effect for effect, count in trace.counts.items() if not count]
            return Symptom(
                kind="lost" if trace.is_acknowledged else "half done",
                title=_describe_incomplete(trace, absent, contracts[trace.operation]),
                details=[f"Found {trace.counts_text}."],
                subjects=absent or list(trace.counts),
                is_traced=True,
            )
    return None


def _with_late_symptom(trial: TrialRecord, traces_by_id: Mapping[str, Trace], final: FinalReading) -> TrialRecord:
    own_traces = [traces_by_id[traced_id] for traced_id in trial.ids if traced_id in traces_by_id]
    symptom = symptom_in(own_traces, final.contracts)
    if symptom is None:
        return trial
    is_proven = symptom.kind == "doubled" or final.is_conclusive
    doubt = "" if is_proven else "It may be late. Add [expect.pending] or expect.deadline."
    return replace(trial, symptom=replace(symptom, doubt=doubt))


def _describe_incomplete(trace: Trace, absent: list[str], contract: Contract) -> str:
    present = [effect for effect, count in trace.counts.items() if count]
    if not present:
        return f"An acknowledged {trace.operation} had no effect."
    if len(contract.outcomes) > 1 or not absent:
        return f"{_quote_all(present)} happened, which fits no outcome."
    return f"{_quote_all(present)} happened without {_quote_all(absent)}."


def _quote_all(effects: Sequence[str]) -> str:
    return " and ".join(f'"{effect}"' for effect in effects)
