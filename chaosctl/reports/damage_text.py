"""The sentences of a run's narrative that say what the faults cost the clients: outages and lost writes.

    Clients got no successful answer to write for up to 2 s on the minority side. 3 acknowledged writes were lost.

An outage is a time in which clients get no successful answer. The numbers come from the metrics of the run, and a
sentence is omitted if its metric has no value.
"""

from collections.abc import Iterator

from chaosctl.history.phases import FAULTS, MAJORITY, Phases
from chaosctl.history.records import EventRow
from chaosctl.history.stored_run import StoredRun
from chaosctl.reports.formatting import span_text
from chaosctl.reports.metric_values import overall_value
from chaosctl.reports.node_names import name_nodes
from chaosctl.text import plural, printable

MIN_OUTAGE_S = 0.1
"""Shorter outages are not mentioned."""


# Outages.


def describe_outages(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Describe the longest outage, if it was noticeable and longer than any before the faults.

    The sides of a partition are described separately, because one side may have been unaffected.
    """
    availability = overall_value(run, "availability", FAULTS)
    if availability is not None and availability.value == 0:
        yield "Clients got no successful answer during the faults."
        return

    overall_s = _longest_outage_s(run, phase="all")
    noticeable_s = max(MIN_OUTAGE_S, _longest_outage_s(run, phase="before"))
    if availability is not None and availability.value == 1:
        # Every operation was answered within its timeout, so the clients only had to wait.
        if overall_s > noticeable_s:
            yield f"Clients waited up to {span_text(overall_s)} for answers."
        return

    outages_s = {side: _longest_outage_s(run, phase="all", side=side) for side in phases.named_sides}
    # If the run's longest outage exceeds that of every side, naming only the sides would hide it.
    if outages_s and overall_s <= max(outages_s.values()):
        spans = {side: span_text(seconds) for side, seconds in outages_s.items() if seconds > noticeable_s}
        if spans:
            yield f"Clients got no successful answer{_worst_operation_phrase(run)} {_durations_by_side(spans)}."
    elif overall_s > noticeable_s:
        yield f"Clients got no successful answer{_worst_operation_phrase(run)} for up to {span_text(overall_s)}."


def worst_outage_end_ns(run: StoredRun, phases: Phases) -> int:
    """Return when the longest outage ended. With a partition, return when that healed."""
    if phases.named_sides:
        return max(side.end_ns for side in phases.sides)
    longest = overall_value(run, "longest-unavailability")
    return int(longest.extra.get("end_ns", phases.end_ns)) if longest else phases.end_ns


def _durations_by_side(spans: dict[str, str]) -> str:
    """Turn {"minority": "2 s"} into "for up to 2 s on the minority side"."""
    sides_agree = len(spans) == 2 and len(set(spans.values())) == 1
    if sides_agree:
        return f"for up to {spans[MAJORITY]} on both sides"
    return " and ".join(f"for up to {span} on the {side} side" for side, span in spans.items())


def _worst_operation_phrase(run: StoredRun) -> str:
    """Name the operations that an outage hit, as in " to write". Return "" if it hit all kinds alike.

    An operation counts as hit if its own longest outage is at least half the longest of any operation. With 2 s for
    writes and 0.1 s for reads, only writes were hit.
    """
    outages = run.metrics.values_of("longest-unavailability") if run.metrics else []
    overall = [outage for outage in outages if outage.phase == "all" and not outage.side and not outage.node]
    seconds_by_operation = {outage.f: outage.value or 0 for outage in overall if outage.f}

    longest_s = max(seconds_by_operation.values(), default=0)
    worst = sorted(name for name, seconds in seconds_by_operation.items() if seconds >= longest_s / 2)
    if len(worst) == len(seconds_by_operation):
        return ""
    return printable(f" to {' or '.join(worst)}")


def _longest_outage_s(run: StoredRun, phase: str, side: str = "") -> float:
    """Return the longest time without a successful answer in seconds, or 0 if it was not measured."""
    longest = overall_value(run, "longest-unavailability", phase, side)
    return 0 if longest is None or longest.value is None else longest.value


# Lost writes.


def describe_lost_writes(run: StoredRun, phases: Phases) -> Iterator[str]:
    """Yield how many acknowledged writes are missing in the end, and why if the nodes reported that."""
    lost = overall_value(run, "lost-writes")
    if lost is None or not lost.value:
        return
    count = int(lost.value)
    writes = f"{count} acknowledged {plural(count, 'write')}"
    were = "was" if count == 1 else "were"

    # A node reports "discarded" when it drops its own writes to copy another node's data, and "replaced" when one
    # write overwrites others.
    discards = [event for event in run.recording.events if event.event == "discarded"]
    if discards:
        yield f"{_adoption_clause(discards, phases)} and discarded {writes}."
    elif any(event.event == "replaced" for event in run.recording.events):
        yield f"{writes} {were} lost, because concurrent writes replaced them."
    else:
        yield f"{writes} {were} lost."


def _adoption_clause(discards: list[EventRow], phases: Phases) -> str:
    """Return "n1 adopted the data of another node". A partition is named if it was the only fault."""
    first = discards[0]
    # Other nodes that discarded the same are replicas of the first one.
    others = [event.node for event in discards if event.fields != first.fields]
    subject = name_nodes(list(dict.fromkeys([first.node, *others])))

    fault, *other_faults = phases.faults
    follows_only_partition = not other_faults and fault.row.kind == "partition" and fault.end_ns <= first.time
    if not follows_only_partition:
        return f"{subject} adopted the data of another node"
    source = "the other side" if fault.row.groups else "another node"
    return f"After the partition, {subject} adopted the data of {source}"
