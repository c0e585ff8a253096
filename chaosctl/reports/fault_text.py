"""Describe faults in English, so that all reports name a fault in the same way.

    describe_fault          n2, the leader, was killed
    describe_with_times     A partition isolated n1 from 4.000 s to 6.000 s
    list_active_faults      partition "split" isolated n1 from 4.000 s to 6.000 s

A `FaultRow` has the nodes that a fault hit (`targets`) and its settings (`details`), whose keys depend on the kind of
fault. A `FaultPeriod` adds when it began and ended.
"""

from collections.abc import Sequence

from chaosctl.history.phases import FaultPeriod
from chaosctl.history.records import FaultRow
from chaosctl.reports.formatting import time_text
from chaosctl.reports.link_fault_text import describe_link_fault, link_phrase, message_limit
from chaosctl.reports.node_names import name_nodes
from chaosctl.reports.partition_text import describe_partition
from chaosctl.text import plural, printable

MAX_LISTED_FAULTS = 3

IRREGULAR_NOUNS = {
    "crash": ("crash", "crashes"),
    "loss": ("message loss", "message losses"),
    "clock": ("clock fault", "clock faults"),
    "disk": ("disk fault", "disk faults"),
    "bandwidth": ("bandwidth limit", "bandwidth limits"),
    "nemesis": ("fault", "faults"),
    "operator": ("operator command", "operator commands"),
}
"""Singular and plural of each fault kind whose name is not a regular noun."""

DATA_LOSS_BY_DISK_MODE = {
    "wipe": " and lost all data",
    "lose-tail": " and lost the last synced writes",
    "lose-unsynced": " and lost unsynced writes",
}

DISK_FAULT_PHRASES = {"slow": "was slow", "full": "was full", "fsync-error": "failed to sync"}


def describe_fault(row: FaultRow, all_nodes: Sequence[str], leader: str | None = None) -> str:
    """Describe a fault as the start of a sentence, without times or a full stop. `leader` led when it began."""
    clause = _lowercase_clause(row, all_nodes, leader)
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


def count_faults(kind: str, count: int) -> str:
    """Return "1 crash", "8 crashes"."""
    singular, plural_form = IRREGULAR_NOUNS.get(kind, (kind, f"{kind}s"))
    return printable(f"{count} {singular if count == 1 else plural_form}")


def name_and_kind(row: FaultRow) -> str:
    """Return "split (partition)", or only the name if that contains the kind."""
    return row.name if row.kind in row.name else f"{row.name} ({row.kind})"


def affected_nodes(row: FaultRow) -> str:
    """Return the sides of a partition, "n1 | n2,n3", or else the targets."""
    return " | ".join(",".join(group) for group in row.groups) or ",".join(row.targets)


def _lowercase_clause(row: FaultRow, all_nodes: Sequence[str], leader: str | None) -> str:
    """Describe a fault as a clause that can stand in the middle of a sentence."""
    targets = row.targets
    details = row.details
    subject = name_nodes(targets, leader)
    were = "was" if len(targets) == 1 else "were"
    match row.kind:
        case "partition":
            text = "a " + describe_partition(row, all_nodes, leader, subject="partition")
        case "crash":
            manner = "stopped with SIGTERM" if details.get("signal") == "TERM" else "killed"
            data_loss = DATA_LOSS_BY_DISK_MODE.get(str(details.get("disk")), "")
            text = f"{subject} {were} {manner}{data_loss}"
        case "pause":
            text = f"{subject} {were} paused"
        case "stall":
            text = f"one task of {subject} was stalled"
        case "operator":
            receiver = subject.rstrip(",")  # "n2, the leader," needs no second comma at the end of a clause.
            text = f'an operator sent "{details.get("command", "")}" to {receiver}'
        case "command":
            command = " ".join(details.get("start", ()))
            text = f'the command "{command}" ran'
        case "disconnect":
            text = f"{subject} lost {'its' if len(targets) == 1 else 'their'} connections"
        case "clock":
            text = f"the {plural(len(targets), 'clock')} of {subject} {_clock_errors(row, were)}"
        case "disk":
            symptom = DISK_FAULT_PHRASES.get(str(details.get("mode")), "failed")
            text = f"the disk of {subject} {symptom}"
        case "delay" | "loss" | "duplicate" | "reorder" | "bandwidth":
            text = describe_link_fault(row, all_nodes, leader)
        case "reset":
            manner = "reset at random" if "probability" in details else "reset"
            text = f"connections{link_phrase(row, all_nodes, leader)} were {manner}"
        case _:
            text = f'the fault "{row.name or row.kind}" was active'
    return printable(text)


def _clock_errors(row: FaultRow, were: str) -> str:
    """Return "was 2 s ahead and ran 10 % slow". `were` is that verb in the right number."""
    errors = []
    if offset_s := row.details.get("offset"):
        direction = "ahead" if offset_s > 0 else "behind"
        errors.append(f"{were} {abs(offset_s):g} s {direction}")
    if drift := row.details.get("drift"):
        pace = "fast" if drift > 0 else "slow"
        errors.append(f"ran {abs(drift) * 100:g} % {pace}")
    return " and ".join(errors) or f"{were} wrong"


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
        clause = f"{label}: {_lowercase_clause(row, all_nodes, leader=None)}"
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
