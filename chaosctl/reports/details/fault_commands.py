"""What reports say about the commands of `command` faults: their output, their retries, and a missing effect.

1.000 s  `start` of "stop" for n1 took 0.31 s
$ ssh h1 'svc stop'
stopping etcd
"""

from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.analysis.findings.unseen_faults import unseen_faults
from chaosctl.analysis.verdict.leftover_faults import command_line
from chaosctl.faults.wording import name_nodes
from chaosctl.recording.event_types.runner import CommandRan
from chaosctl.recording.recording import Recording
from chaosctl.reports.details.limits import quoted_names
from chaosctl.reports.wording.formatting import seconds_text, time_text
from chaosctl.support.text import escape_lines, printable

TITLE = "Commands of faults"


class CommandOutput(NamedTuple):
    """One run of a command. All text is printable, but not yet escaped for HTML."""

    time: str
    heading: str
    command: str
    lines: list[str]


def command_outputs(recording: Recording) -> list[CommandOutput]:
    """Return each run of a command with its output, fault by fault."""
    outputs = []
    for fault in Phases.of(recording).faults:
        for run in (*fault.commands.starts, *fault.commands.ends):
            length = seconds_text(run.returned_ns - run.launched_ns)
            outcome = f"{run.problem}, after {length}" if run.problem else f"took {length}"
            heading = printable(f"{_subject(fault, run)} {outcome}")
            lines = escape_lines("\n".join(run.output.splitlines())).splitlines()
            outputs.append(CommandOutput(time_text(run.launched_ns), heading, command_line(run), lines))
    return outputs


def retried_ends(recording: Recording) -> Iterator[str]:
    """Yield a sentence for each `end` that succeeded only at a retry."""
    for fault in Phases.of(recording).faults:
        for *failures, last in fault.commands.ends_by_node:
            if failures and not last.problem:
                first = failures[0]
                failed = f"failed {count_text(len(failures), 'time')} from {time_text(first.launched_ns)}"
                succeeded = f"succeeded at {time_text(last.returned_ns)}"
                yield f"The {_subject(fault, last)} {failed}, and {succeeded}. It {first.problem}."


def missing_effect(recording: Recording) -> str:
    """Return during which faults nothing changed, or ""."""
    faults = unseen_faults(recording)
    if not faults:
        return ""
    targets = list(dict.fromkeys(node for fault in faults for node in fault.row.targets))
    where = f" on {name_nodes(targets)}" if targets else ""
    return (
        f"Nothing that chaosctl observes changed during {quoted_names(faults)}{where}. "
        "Either the system hid the fault, or the command did nothing."
    )


def _subject(fault: FaultPeriod, run: CommandRan) -> str:
    for_whom = f" for {run.node}" if fault.row.targets else ""
    return f'`{run.step}` of "{fault.row.name}"{for_whom}'
