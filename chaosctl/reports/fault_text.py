"""Describe faults in English, so that all reports name a fault in the same way.

    describe_fault          n2 (leader) crashes
    describe_with_times     A partition isolates n1 from 4.000 s to 6.000 s
    list_active_faults      partition "split" isolates n1 from 4.000 s to 6.000 s

A `FaultRow` has the nodes that a fault hit (`targets`) and its settings (`details`), whose keys depend on the kind of
fault. A `FaultPeriod` adds when it began and ended.
"""

from collections.abc import Sequence

from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.analysis.history.records import FaultRow
from chaosctl.reports.formatting import time_text
from chaosctl.reports.link_fault_text import describe_link_fault, link_phrase, message_limit
from chaosctl.reports.node_names import name_nodes
from chaosctl.reports.partition_text import describe_partition
from chaosctl.support.text import plural, printable

MAX_LISTED_FAULTS = 3

DATA_LOSS_BY_DISK_MODE = {
    "wipe": "all data",
    "lose-tail": "the last synced writes",
    "lose-unsynced": "unsynced writes",
}

DISK_FAULT_PHRASES = {"slow": "is slow", "full": "is full", "fsync-error": "fails to sync"}


def describe_fault(row: FaultRow, all_nodes: Sequence[str], leader: str | None = None) -> str:
    """Describe a fault as the start of a sentence, without times or a full stop. `leader` led when it began."""
    clause = fault_clause(row, all_nodes, leader)
    # A name such as "n2" must not become "N2".
    starts_with_node_name = row.kind in ("crash", "pause", "disconnect")
    return clause if starts_with_node_name else clause[:1].upper() + clause[1:]


def describe_with_times(
    fault: FaultPeriod, all_nodes: Sequence[str], run_end_ns: int, leader: str | None = None
) -> str:
    """Describe a fault as `describe_fault` does, and add when it was active."""
    return describe_fault(fault.row, all_nodes, leader) + _time_phrase(fault, run_end_ns)


def list_active_faults(active: Sequence[FaultPeriod], all_nodes: Sequence[str], run_end_ns: int) -> str:
    """Return the name, nodes and times of the last few of these faults, on one line."""
    if not active:
        return "none active"
    return "; ".join(_list_entry(fault, all_nodes, run_end_ns) for fault in active[-MAX_LISTED_FAULTS:])


def name_and_kind(row: FaultRow) -> str:
    """Return "split (partition)", or only the name if that contains the kind."""
    return row.name if row.kind in row.name else f"{row.name} ({row.kind})"


def affected_nodes(row: FaultRow) -> str:
    """Return the sides of a partition, "n1 | n2,n3", or else the targets."""
    return " | ".join(",".join(group) for group in row.groups) or ",".join(row.targets)


def fault_clause(row: FaultRow, all_nodes: Sequence[str], leader: str | None) -> str:
    """Describe a fault as `describe_fault` does, but without a capital letter."""
    targets = row.targets
    details = row.details
    subject = name_nodes(targets, leader)
    is_one = len(targets) == 1
    are = "is" if is_one else "are"
    match row.kind:
        case "partition":
            text = "a " + describe_partition(row, all_nodes, leader, subject="partition")
        case "crash":
            crash = "crashes" if is_one else "crash"
            verb = f"{are} stopped with SIGTERM" if details.get("signal") == "TERM" else crash
            data_loss = DATA_LOSS_BY_DISK_MODE.get(str(details.get("disk")))
            text = f"{subject} {verb}, losing {data_loss}" if data_loss else f"{subject} {verb}"
        case "pause":
            text = f"{subject} {are} paused"
        case "stall":
            text = f"one task of {subject} is stalled"
        case "operator":
            text = f'an operator sends "{details.get("command", "")}" to {subject}'
        case "command":
            command = " ".join(details.get("start", ()))
            text = f'the command "{command}" runs'
        case "disconnect":
            text = f"{subject} {'loses its' if is_one else 'lose their'} connections"
        case "clock":
            text = f"the {plural(len(targets), 'clock')} of {subject} {_clock_errors(row, are)}"
        case "disk":
            symptom = DISK_FAULT_PHRASES.get(str(details.get("mode")), "fails")
            text = f"the disk of {subject} {symptom}"
        case "delay" | "loss" | "duplicate" | "reorder" | "bandwidth":
            text = describe_link_fault(row, all_nodes, leader)
        case "reset":
            manner = "reset at random" if "probability" in details else "reset"
            text = f"connections{link_phrase(row, all_nodes, leader)} are {manner}"
        case _:
            text = f'the fault "{row.name or row.kind}" is active'
    return printable(text)


def _clock_errors(row: FaultRow, are: str) -> str:
    """Return "is 2 s ahead and is 10 % slow". `are` is that verb in the right number."""
    errors = []
    if offset_s := row.details.get("offset"):
        direction = "ahead" if offset_s > 0 else "behind"
        errors.append(f"{are} {abs(offset_s):g} s {direction}")
    if drift := row.details.get("drift"):
        pace = "fast" if drift > 0 else "slow"
        errors.append(f"{are} {abs(drift) * 100:g} % {pace}")
    return " and ".join(errors) or f"{are} wrong"


def _list_entry(fault: FaultPeriod, all_nodes: Sequence[str], run_end_ns: int) -> str:
    """Describe a fault, beginning with its kind and its name in the experiment file."""
    row = fault.row
    if row.kind == "crash":
        restarted = f", restarted at {time_text(fault.end_ns)}" if fault.end_ns < run_end_ns else ""
        return f"crash of {name_nodes(row.targets)} at {time_text(fault.start_ns)}{restarted}"

    label = row.kind if row.name in ("", row.kind) else row.kind + printable(f' "{row.name}"')
    if row.kind == "partition":
        clause = printable(describe_partition(row, all_nodes, leader=None, subject=label))
    else:
        clause = f"{label}: {fault_clause(row, all_nodes, leader=None)}"
    return clause + _time_phrase(fault, run_end_ns)


def _time_phrase(fault: FaultPeriod, run_end_ns: int) -> str:
    """Return " at 1.000 s" or " from 1.000 s to 2.000 s"."""
    if message_limit(fault.row):
        return ""  # The fault was active while it waited for its messages. That does not say when it hit them.

    start = time_text(fault.start_ns)
    end = time_text(fault.end_ns)
    if fault.row.kind in ("crash", "command") or start == end:
        return f" at {start}"
    if fault.end_ns >= run_end_ns:
        return f" from {start} to the end of the run"
    return f" from {start} to {end}"
