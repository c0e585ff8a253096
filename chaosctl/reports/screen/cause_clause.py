"""Puts the proven causes of a failure before its clause: "n1 (leader) crashed, so 4 acknowledged writes were lost".

The word "so" follows only a fault without which the failure does not happen (`findings/blame.py`).
"""

from collections.abc import Sequence

from chaosctl.analysis.facts.run.phases import FaultPeriod
from chaosctl.analysis.findings.blame import Blame, fault_behind_command
from chaosctl.experiment.suggestions import join_names
from chaosctl.faults.fault import Fault
from chaosctl.faults.node_faults import Crash, Pause
from chaosctl.faults.wording import name_nodes
from chaosctl.recording.recording import Recording
from chaosctl.reports.screen.layout import COLUMNS, INDENT
from chaosctl.reports.timeline.facts import leader_role_at
from chaosctl.reports.wording.fault_text import past_fault_clause

MAX_CAUSES = 2
"""More would not fit in the sentence, which then has only their names."""


def with_causes(recording: Recording, blame: Blame, outcome: str) -> str:
    """Tell a single fault before its outcome, or only name the faults if the sentence would not fit on a line."""
    faults = blame.causes
    if not blame.explains_all:
        return outcome
    if len(faults) > MAX_CAUSES:
        return _with_fault_names(faults, outcome)
    event = _past_event(recording, faults[0])
    if occasion := fault_behind_command(faults, recording):
        return f"{_past_event(recording, occasion)}, and then {event}, so {outcome}"
    if len(faults) == 1 and len(f"{INDENT}{event}, so {outcome}.") <= COLUMNS:
        return f"{event}, so {outcome}"
    return _with_named_causes(recording, faults, outcome)


def _with_named_causes(recording: Recording, faults: Sequence[FaultPeriod], outcome: str) -> str:
    """Name one or two faults by their kinds, or by their targets if their kind is the same."""
    nouns = [fault_noun(fault.row.fault) for fault in faults]
    if len(set(nouns)) == len(nouns):
        return f"because of {' and '.join(nouns)}, {outcome}"
    both = " and ".join(_past_event(recording, fault) for fault in faults)
    if faults[0].row.targets != faults[1].row.targets and len(f"{INDENT}{both}") <= COLUMNS:
        return f"{both}, so {outcome}"
    return _with_fault_names(faults, outcome)


def _with_fault_names(faults: Sequence[FaultPeriod], outcome: str) -> str:
    names = list(dict.fromkeys(f'"{fault.row.name}"' for fault in faults))  # A fault may repeat.
    noun = "fault" if len(names) == 1 else "faults"
    return f"because of the {noun} {join_names(names)}, {outcome}"


def _past_event(recording: Recording, fault: FaultPeriod) -> str:
    leaders = leader_role_at(recording, fault.row, fault.start_ns)
    return past_fault_clause(fault.row, recording.info.nodes, leaders)


def fault_with_victims(period: FaultPeriod) -> str:
    """Return "the pause of n2" for a fault that stops nodes, and otherwise only a noun, such as "the partition"."""
    victims = f" of {name_nodes(period.row.targets)}" if period.row.fault.stops_node_as else ""
    return fault_noun(period.row.fault) + victims


def fault_noun(fault: Fault) -> str:
    if isinstance(fault, Pause):
        return "the pause"
    if not isinstance(fault, Crash):
        return fault.noun_phrase(None)
    return "the wiped disk" if fault.disk == "wipe" else f"the {fault.stop_kind}"
