"""Ranks the faults behind a failure, so that the story and the sequence diagram of a report show the same ones.

If `blame.py` has proven causes, only those count, and the fault to which an operator has responded. Otherwise the
recording must tell the suspects apart. Time alone cannot, because a harmless pause may come between a crash and the
read that shows its damage. So we answer the questions of `Suspicion` for each fault. Of two faults, the first answer
that differs decides.

    0.1 s  n1 acknowledges a write before its fsync
    0.2 s  n1 crashes             first: it dropped that write
    0.6 s  n1 is paused           second: it hit a node of the evidence
    0.9 s  n2 is paused           left out: it did neither
    2.0 s  a read at n1 misses the write

A rank is no proof. It only decides which faults a reader sees first.
"""

from collections.abc import Iterable
from itertools import chain
from typing import NamedTuple

from chaosctl.analysis.facts.consensus.leadership import deposing_occurrences
from chaosctl.analysis.facts.run.fault_impact import dropped_by, ineffective_occurrences
from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.analysis.findings.blame import blame_of, cited_calls, cited_case, fault_behind_command
from chaosctl.analysis.findings.gravity import by_gravity
from chaosctl.analysis.findings.onset import earlier_miss, is_exit_after_recovery, onset_of
from chaosctl.analysis.findings.result import CheckResult
from chaosctl.faults.row import FaultRow
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.recording import Recording
from chaosctl.support.units import END_OF_TIME


class Suspicion(NamedTuple):
    """What the recording holds against a fault, the weightiest first. A greater tuple is more suspicious."""

    may_have_had_effect: bool
    is_cited: bool
    """Whether the evidence of the check names it."""
    dropped_unsynced_data: bool
    """Whether it is a crash of a node that had unsynced data. That damage may show much later."""
    is_concurrent: bool
    """Whether it was active between the last sign that all was well and the first that it was not.

    If no fault was, this is true of the last one before, because its effect may show late.
    """
    erased_data: bool
    """Whether it destroyed data that a node had fsynced."""
    deposed_leader: bool
    hits_cited_node: bool
    """Whether it was aimed at a node of the evidence."""
    spans_cited_moment: bool
    """Whether it was active at the time of a piece of the evidence."""
    stops_node: bool

    @property
    def has_lasting_effect(self) -> bool:
        """Whether the fault did something that its healing does not undo."""
        return self.dropped_unsynced_data or self.erased_data or self.deposed_leader

    @property
    def is_circumstantial(self) -> bool:
        """Whether only its time speaks against the fault."""
        return not (self.is_cited or self.has_lasting_effect or self.hits_cited_node)


class RankedFault(NamedTuple):
    """A proven cause or a suspect."""

    fault: FaultPeriod
    suspicion: Suspicion


def suspects_of_check(run: StoredRun, name: str) -> list[RankedFault]:
    """Return the proven causes of a failed check, or else its suspects, the most suspicious first.

    Beside a first suspect with a lasting effect, we leave out those against which only their time speaks. If the
    recording speaks against all faults of a real program, only crashes and faults with a lasting effect remain.
    """
    assert run.verdict is not None, "a check has failed"
    recording, finding = run.recording, run.verdict.checks[name]
    blame = blame_of(run, name)
    seen_ns = END_OF_TIME
    if recording.info.has_real_programs:
        if onset_of(finding, recording).needs_no_fault:
            return []
        # A later fault may have done more damage, but not the damage that the evidence shows.
        seen_ns = cited_case(finding, recording).seen_ns or END_OF_TIME

    if causes := [fault for fault in blame.causes if fault.start_ns <= seen_ns]:
        if occasion := fault_behind_command(blame.causes, recording):
            causes.append(occasion)
        return sorted(_ranked(causes, finding, recording), key=_order_of_cause, reverse=True)
    suspects = _ranked([fault for fault in blame.suspects if fault.start_ns <= seen_ns], finding, recording)
    if _is_apart_from_faults(finding, run.verdict.checks, recording):
        return list(filter(_may_show_late, suspects))
    if suspects and suspects[0].suspicion.has_lasting_effect:
        return [each for each in suspects if not each.suspicion.is_circumstantial]
    return suspects


def suspects_of_evidence(finding: CheckResult, recording: Recording) -> list[RankedFault]:
    """Return the faults that some evidence cites or is concurrent with, such as a request that missed a threshold."""
    ranked = _ranked(Phases.of(recording).faults, finding, recording)
    return [each for each in ranked if each.suspicion.is_cited or each.suspicion.is_concurrent]


def _is_apart_from_faults(finding: CheckResult, checks: dict[str, CheckResult], recording: Recording) -> bool:
    if recording.info.has_real_programs and is_exit_after_recovery(finding, recording):
        return True
    return earlier_miss(finding, by_gravity(checks).values(), recording) is not None


def _may_show_late(suspect: RankedFault) -> bool:
    return suspect.fault.row.is_crash_start or suspect.suspicion.has_lasting_effect


def _ranked(faults: Iterable[FaultPeriod], finding: CheckResult, recording: Recording) -> list[RankedFault]:
    case = cited_case(finding, recording)
    concurrent = {fault.row.occurrence for fault in (*case.suspects, *case.concurrent)}
    cited = {*chain.from_iterable(piece.faults for piece in finding.evidence)}
    cited_nodes = _cited_nodes(finding, recording)
    moments_ns = [piece.time_ns for piece in finding.evidence if piece.time_ns is not None]
    ranked = []
    for fault in faults:
        row = fault.row
        suspicion = Suspicion(
            may_have_had_effect=row.occurrence not in ineffective_occurrences(recording),
            is_cited=row.occurrence in cited,
            dropped_unsynced_data=row.is_crash_start and dropped_by(recording, row) is not None,
            is_concurrent=row.occurrence in concurrent,
            erased_data=row.fault.erases_state(),
            deposed_leader=row.occurrence in deposing_occurrences(recording),
            hits_cited_node=not cited_nodes.isdisjoint(_nodes_hit_by(row, recording)),
            spans_cited_moment=any(fault.start_ns <= time_ns <= fault.end_ns for time_ns in moments_ns),
            stops_node=bool(row.fault.stops_node_as),
        )
        ranked.append(RankedFault(fault, suspicion))
    return sorted(ranked, key=_order_of_suspect, reverse=True)


def _order_of_suspect(ranked: RankedFault) -> tuple[Suspicion, int]:
    """Of equal suspects, prefer the latest, unless the first has already done damage that lasts."""
    start_ns = ranked.fault.start_ns
    if ranked.suspicion.is_concurrent and ranked.suspicion.has_lasting_effect:
        return ranked.suspicion, -start_ns
    return ranked.suspicion, start_ns


def _order_of_cause(cause: RankedFault) -> tuple[bool, bool, int]:
    """The failure needs every cause, so none is more suspicious. A stopped node explains the most, a command least."""
    kind = cause.fault.row.fault
    return bool(kind.stops_node_as), not kind.is_instant, cause.fault.start_ns


def _cited_nodes(finding: CheckResult, recording: Recording) -> set[str]:
    """Return the nodes of the operations and events of the evidence, and those for which the check has waited."""
    nodes = {call.node for call in cited_calls(finding, recording)}
    nodes.update(piece.node for piece in finding.evidence if piece.node)
    if event_ids := {*chain.from_iterable(piece.events for piece in finding.evidence)}:
        nodes.update(row.node for row in recording.events if row.id in event_ids)
    if finding.overdue:
        nodes.update(finding.overdue.waits_for)
    return nodes


def _nodes_hit_by(row: FaultRow, recording: Recording) -> list[str]:
    """Return the nodes at which a fault was aimed. One that names none, such as a loss on all links, hits all."""
    return [*row.targets, *row.sources, *row.dests] or list(recording.info.nodes)
