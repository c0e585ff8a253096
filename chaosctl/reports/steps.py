"""The fault table of a stepwise run, which applies one fault at a time and waits for the system to recover."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.history.calls import Call
from chaosctl.history.events import runner_events
from chaosctl.history.recording import Recording
from chaosctl.metrics.demand import demand_of
from chaosctl.text import printable


class StepRow(NamedTuple):
    """One fault, and the operations that were due from its start until the system had recovered."""

    fault: str
    at: str
    clients: str
    recovery: str


HEADINGS = StepRow("fault", "at", "clients saw", "afterwards")


def step_rows(recording: Recording) -> Iterator[StepRow]:
    """Yield a row for each fault that had an effect."""
    ends = {str(event.fields.get("fault")): event for event in runner_events(recording, "step_ended")}
    for fault in demand_of(recording).phases.occurrences if ends else ():
        end, demand = ends.get(fault.row.name), demand_of(recording)
        if end is None or fault.row.name in _idle(recording):
            continue
        calls = [call for call in demand.calls if fault.start_ns <= demand.charged_at(call) < end.time]
        counts = Counter(map(_result, calls))
        results = [
            f"{counts[word]} {word}" for word in ("ok", "refused", "late", "failed", "indeterminate") if counts[word]
        ]
        recovery = "recovered within" if end.fields.get("has_recovered") else "not recovered after"
        yield StepRow(
            printable(fault.row.name),
            f"{fault.start_ns / 1e9:.1f} s",
            ", ".join(results) or "no operation",
            f"{recovery} {(end.time - fault.end_ns) / 1e9:.1f} s",
        )


def not_tried(recording: Recording) -> Iterator[str]:
    """Yield a sentence for each reason why faults or operations were left out."""
    names: defaultdict[str, list[str]] = defaultdict(list)
    for event in runner_events(recording, "not_tried"):
        names[str(event.fields.get("why"))].append(str(event.fields.get("fault")))
    for name in _idle(recording):
        names["chaosctl saw no traffic between these nodes"].append(name)
    for why, faults in names.items():
        yield printable(f"Not tried: {', '.join(faults)} ({why.removesuffix('.')}).")
    for event in runner_events(recording, "step_ended")[:1]:
        for f in event.fields.get("held_back", ()):
            yield printable(f"Not tried: {f} during faults. Availability there is that of the other operations.")


def _idle(recording: Recording) -> list[str]:
    """Return the names of the faults that met no traffic."""
    return [row.name for row in recording.faults if recording.declared.is_stepwise and row.met_no_traffic]


def _result(call: Call) -> str:
    if call.is_answered:
        return "late" if not call.in_time else "ok" if call.outcome == "ok" else "refused"
    return "failed" if call.outcome == "fail" else "indeterminate"
