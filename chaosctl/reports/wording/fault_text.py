"""Describe faults in English, so that all reports name a fault in the same way.

    describe_fault          n2 crashes
    describe_with_times     A partition isolates n1 from 4.000 s to 6.000 s

Each kind of fault words its own `clause`. This module adds what all share, such as the times of a `FaultPeriod`.
"""

from collections.abc import Sequence

from chaosctl.analysis.facts.run.phases import FaultPeriod
from chaosctl.faults.row import FaultRow
from chaosctl.faults.wording import NO_ROLES, Names, Roles, name_nodes
from chaosctl.recording.event_types.runner import FileDamaged
from chaosctl.reports.wording.formatting import time_text
from chaosctl.support.text import plural, printable
from chaosctl.support.units import END_OF_TIME


def describe_fault(row: FaultRow, all_nodes: Sequence[str]) -> str:
    """Describe a fault as the start of a sentence, without times or a full stop."""
    clause = fault_clause(row, all_nodes, roles=NO_ROLES)
    starts_with_node_name = bool(row.targets) and clause.startswith(f"{name_nodes(row.targets)} ")
    return clause if starts_with_node_name else clause[:1].upper() + clause[1:]  # "n2" must not become "N2".


def describe_with_times(fault: FaultPeriod) -> str:
    """Describe a fault as `describe_fault` does, and add when it was active."""
    return describe_fault(fault.row, all_nodes=()) + _time_phrase(fault)


def describe_ineffective(row: FaultRow, all_nodes: Sequence[str]) -> str:
    """Describe a fault that had no effect. If it was for one link, name that: two followers may never talk."""
    if not (row.sources and row.dests):
        return f'fault "{row.name}" starts, but affects nothing'
    link = printable(row.fault.link_phrase(row, Names(all_nodes)))
    return f'fault "{row.name}" starts, but affects no message{link}'


def describe_failed_start(row: FaultRow) -> str:
    """Describe a `command` fault whose `start` has failed at all its targets."""
    for_whom = f" for {name_nodes(row.targets)}" if row.targets else ""
    return printable(f'the `start` of "{row.name}" fails{for_whom}')


def describe_damage(event: FileDamaged) -> str:
    """Return a clause such as "n2's file log is truncated to 120 bytes"."""
    what = {
        "truncate": f"is truncated to {event.offset} {plural(event.offset, 'byte')}",
        "flip": f"has a bit flipped at offset {event.offset}",
        "remove": "is removed",
    }[event.how]
    return printable(f"{event.node}'s file {event.file} {what}")


def name_and_kind(row: FaultRow) -> str:
    """Return "split (partition)", or only the name if that contains the kind."""
    return row.name if row.kind in row.name else f"{row.name} ({row.kind})"


def affected_nodes(row: FaultRow) -> str:
    """Return the sides of a partition, "n1 | n2,n3", or else the targets, with any port."""
    nodes = " | ".join(",".join(group) for group in row.groups) or ",".join(row.targets)
    return (nodes + row.fault.port_phrase()).lstrip()


def fault_clause(row: FaultRow, all_nodes: Sequence[str], roles: Roles) -> str:
    """Describe a fault as `describe_fault` does, but without a capital letter."""
    clause = row.fault.clause(row, Names(all_nodes, roles))
    return printable(clause or f'the fault "{row.name or row.kind}" is active')


def _time_phrase(fault: FaultPeriod) -> str:
    """Return " at 1.000 s" or " from 1.000 s to 2.000 s"."""
    if fault.row.fault.message_limit():
        return ""  # The fault was active while it waited for its messages. That does not say when it hit them.

    start = time_text(fault.start_ns)
    end_ns = fault.release_ns
    end = time_text(end_ns)
    if fault.row.fault.is_shown_as_event or start == end:
        return f" at {start}"
    if end_ns >= END_OF_TIME:
        return f" from {start} to the end of the run"
    return f" from {start} to {end}"


def past_fault_clause(row: FaultRow, all_nodes: Sequence[str], roles: Roles) -> str:
    """Return `fault_clause` in the past tense. A user's fault has no such words, and is only named."""
    clause = row.fault.clause(row, Names(all_nodes, roles, is_past=True))
    return printable(clause or f'the fault "{row.name}" was injected')
