"""Chooses what an excerpt is about: its faults, its evidence and its time span. This needs no log of messages.

If a check failed, the span reaches from the suspected faults to the check's evidence. Otherwise it covers the first
fault and the recovery.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from operator import attrgetter

from chaosctl.analysis.facts.run.phases import FaultPeriod, Phases
from chaosctl.analysis.facts.run.steps import recorded_steps
from chaosctl.analysis.findings.suspects import RankedFault
from chaosctl.recording.calls import Call, calls_of, workload_calls
from chaosctl.recording.files.verdict_document import CheckResult, Evidence
from chaosctl.recording.recording import Recording, cached_per_recording
from chaosctl.reports.timeline.milestones import Milestone, milestones_of
from chaosctl.support.units import NS_PER_MS

MAX_FAULTS = 5

MAX_PIECES = 4
"""How many pieces of a check's evidence an excerpt shows."""

MAX_CITED_PER_PIECE = 2
"""How many events, messages and operations an excerpt takes from one piece of evidence."""

MAX_INVOLVED = 3
"""How many of the operations that rule out an impossible answer are shown."""

FEW_CALLS = 6
"""A run with no more operations than this is shown from its start."""

MARGIN_NS = 500 * NS_PER_MS
"""How long before an excerpt the logs are read, and how long after a fault the nodes' recovery counts as part of it."""


@dataclass(frozen=True)
class ShownEvidence:
    """The part of a failed check's evidence that a diagram shows. It is empty if no check failed."""

    calls: dict[int, Call] = field(default_factory=dict)
    """By the index of their invocation."""
    event_ids: frozenset[str] = frozenset()
    message_ids: frozenset[int] = frozenset()
    last_ns: int = 0
    """The time of the last evidence, or 0 without any."""
    seen_ns: int = 0
    """When the damage was certain. This is later than `last_ns` if the check has waited for something in vain."""
    is_overdue: bool = False
    awaited_nodes: tuple[str, ...] = ()
    """The nodes for which the check has waited."""
    ids_of_violated_rules: frozenset[str | int] = frozenset()
    """The events and messages that the other failed checks of the protocol cite."""


@dataclass(frozen=True)
class ExcerptScope:
    """What an excerpt is about."""

    start_ns: int
    end_ns: int
    """What nodes do on their own is shown between these times. Operations, evidence and milestones may lie outside."""
    faults: list[FaultPeriod]
    evidence: ShownEvidence = field(default_factory=ShownEvidence)
    milestones: Sequence[Milestone] = ()
    """Moments such as the choice of a value in Paxos. A failure shows none, to leave the rows to its evidence."""
    shows_each_fault: bool = False
    """Whether every fault gets a row of its own, even a fault that only hits single messages."""

    @property
    def is_of_failure(self) -> bool:
        return self.evidence.last_ns != 0

    @property
    def partition(self) -> FaultPeriod | None:
        """The first of its faults that cuts the nodes in two."""
        return next((fault for fault in self.faults if len(fault.row.groups) == 2), None)


def scope_of_first_fault(recording: Recording) -> ExcerptScope:
    """Return the first fault and the recovery from it. A small run has room for several faults."""
    phases = Phases.of(recording)
    # An instant command at time 0 is only part of the setup.
    faults = [fault for fault in phases.faults if fault.end_ns > 0] or list(phases.faults)
    limit = MAX_FAULTS if has_few_calls(recording) else 1
    faults = faults[:limit]
    if not faults:
        return ExcerptScope(0, MARGIN_NS, faults, milestones=milestones_of(recording))

    healed_ns = max(fault.end_ns for fault in faults)
    end_ns = healed_ns + MARGIN_NS
    later_faults = [fault for fault in phases.faults if fault.start_ns > healed_ns]
    if later_faults:
        end_ns = min(end_ns, later_faults[0].start_ns - 1)
    return ExcerptScope(faults[0].start_ns, end_ns, faults, milestones=milestones_of(recording))


def has_few_calls(recording: Recording) -> bool:
    """Return whether a run has so few operations that its excerpt begins at time 0."""
    return len(workload_calls(recording)) <= FEW_CALLS


# The scope of a failure.


def scope_of_failure(recording: Recording, check: CheckResult, suspects: Sequence[RankedFault]) -> ExcerptScope:
    """Return the first of the ranked `suspects`, and the evidence to draw.

    Suppose that a write at 1 s is lost in a crash from 2 s to 3 s, and a final read shows that at 9 s. Evidence after
    the load does not extend the span, which is the crash plus MARGIN_NS. The write and the read are still drawn.
    """
    phases = Phases.of(recording)
    calls = telling_calls(recording, check)
    times_ns = _evidence_times_ns(check, calls)
    in_run_ns = [time_ns for time_ns in times_ns if time_ns < phases.end_ns]
    first_ns = min(in_run_ns, default=0)
    last_ns = max(in_run_ns, default=phases.end_ns)
    # Final reads and missed deadlines reveal damage only when the run ends. A fault after `last_ns` may have done it.
    # The same goes for evidence without any time.
    has_evidence_after_run = len(in_run_ns) < len(times_ns)
    is_seen_at_the_end = has_evidence_after_run or not times_ns or check.overdue is not None
    shown = suspects[:MAX_FAULTS]
    faults = sorted((each.fault for each in shown), key=attrgetter("row.occurrence"))
    # A suspect from long before gets its rows, but must not stretch the span, whose logs are read.
    concurrent = [each.fault for each in shown if each.suspicion.is_concurrent or each is shown[0]]

    start_ns, end_ns = first_ns, last_ns
    if concurrent:
        # A fault that is active from time 0 is a condition of the whole run, and does not begin the excerpt.
        start_ns = min((fault.start_ns for fault in concurrent if fault.start_ns > 0), default=0)
        if is_seen_at_the_end:
            end_ns = max(last_ns, *(fault.end_ns + MARGIN_NS for fault in concurrent))
    evidence = _shown_evidence(check, calls, last_ns=max(times_ns, default=0))
    seen_ns = max(evidence.last_ns, phases.end_ns) if is_seen_at_the_end else evidence.last_ns
    return ExcerptScope(start_ns, end_ns, faults, replace(evidence, seen_ns=seen_ns))


def _evidence_times_ns(check: CheckResult, calls: Sequence[Call]) -> list[int]:
    """Return the times of a check's evidence, and of the rows of these calls."""
    times_ns = [piece.time_ns for piece in check.evidence if piece.time_ns is not None]
    for call in calls:
        times_ns += [row.time for row in call.rows]
    return times_ns


def _shown_evidence(check: CheckResult, calls: list[Call], last_ns: int) -> ShownEvidence:
    pieces = [piece for piece in check.evidence if piece.events or piece.messages][:MAX_PIECES]
    return ShownEvidence(
        calls=calls_by_index(calls),
        event_ids=frozenset(chain.from_iterable(piece.events[:MAX_CITED_PER_PIECE] for piece in pieces)),
        message_ids=frozenset(chain.from_iterable(piece.messages[:MAX_CITED_PER_PIECE] for piece in pieces)),
        last_ns=last_ns,
        is_overdue=check.overdue is not None,
        awaited_nodes=check.overdue.waits_for if check.overdue else (),
    )


def telling_calls(recording: Recording, check: CheckResult) -> list[Call]:
    """Return the few operations of the evidence that explain a failure best."""
    by_row = calls_by_row(recording)
    if check.contradiction is not None:
        # The history is not linearizable. `stuck` is the operation with the impossible answer, and `missed` is the
        # write that it should have seen. These two are enough if the write was acknowledged before `stuck` began,
        # and had no rivals. Otherwise it takes other operations to rule the answer out, such as an earlier read.
        missed, stuck = check.contradiction.missed, check.contradiction.stuck
        others = check.contradiction.involved[-MAX_INVOLVED:]
        if missed is None:
            cited = [*others, stuck]
        elif _is_confirmed_before(by_row.get(missed), by_row.get(stuck)):
            cited = [missed, *_rivals_of(by_row[missed], check, by_row), stuck]
        else:
            cited = [missed, *others, stuck]
        cited.append(check.contradiction.until)  # Up to this response, which may be a later one, the history is valid.
    elif check.cycle is not None:
        cited = [step.before for step in check.cycle.steps[:MAX_PIECES]]
    elif check.conflict_ns is not None:  # Its requests may look alike, and only together make the violation.
        cited = [row for piece in check.evidence for row in piece.operations]
    else:
        cited = _typical_rows(check.evidence)
    return [by_row[index] for index in cited if index in by_row]


def _rivals_of(write: Call, check: CheckResult, by_row: dict[int, Call]) -> list[int]:
    """Return the operations of the evidence that had not ended when a write began. They fix its place in the order."""
    rows = [row for piece in check.evidence for row in piece.operations if row in by_row]
    return [row for row in rows if by_row[row].ended_ns > write.sent_ns]


def _is_confirmed_before(write: Call | None, later: Call | None) -> bool:
    if write is None or later is None:
        return False
    return write.outcome == "ok" and write.ended_ns <= later.invoked.time


def _typical_rows(evidence: Sequence[Evidence]) -> list[int]:
    """Return the indexes of a few rows of the history that stand for all the evidence of a check.

    The pieces of evidence are much alike, so two are enough. The first shows the damage, and the last often shows how
    that very damage was noticed.
    """
    pieces = [piece for piece in evidence if piece.operations]
    if not pieces:
        return []
    return [*pieces[0].operations[:MAX_CITED_PER_PIECE], pieces[-1].operations[-1]]


@cached_per_recording
def calls_by_row(recording: Recording) -> dict[int, Call]:
    """Return each call by the index of its invocation, and of its completion."""
    return {row.index: call for call in calls_of(recording) for row in call.rows}


def calls_by_index(calls: Iterable[Call]) -> dict[int, Call]:
    return {call.invoked.index: call for call in calls}


# Faults that are not blamed, but may have prepared the failure.

MAX_FAULTS_OF_SMALL_RUN = 10
"""If a failed run has at most this many faults, its excerpt shows every fault before the failure.

Such a run may come from `shrink`, which leaves only the faults that the failure needs.
"""

MAX_PRELUDE_NS = 3000 * NS_PER_MS
"""How far before a failure the time span may be extended to include an earlier fault.

A fault that lies further back still gets its own rows, but the logs between it and the excerpt are not read.
"""

MAX_STEPS_OF_SMALL_PLAN = 3


def with_earlier_faults(recording: Recording, scope: ExcerptScope) -> ExcerptScope:
    """Return the scope of a failure with the other faults that start before its end. If there are many, add none."""
    faults = _related_faults(recording, scope)
    if len(faults) > MAX_FAULTS_OF_SMALL_RUN:
        return scope
    end_ns = max(scope.end_ns, scope.evidence.last_ns)
    added = [fault for fault in faults if fault.start_ns <= end_ns and fault not in scope.faults]
    # As in `scope_of_failure`, a fault that has been active since time 0 does not begin the excerpt.
    preludes = [fault for fault in added if fault.start_ns > 0 or fault.end_ns < scope.start_ns]
    near_ns = [fault.start_ns for fault in preludes if fault.start_ns >= scope.end_ns - MAX_PRELUDE_NS]
    start_ns = min([scope.start_ns, *near_ns])
    return replace(scope, start_ns=start_ns, faults=[*scope.faults, *added], shows_each_fault=True)


def _related_faults(recording: Recording, scope: ExcerptScope) -> Sequence[FaultPeriod]:
    """Return the faults that may have had a part in a failure.

    Normally, these are all faults of the run. In a long stepwise plan, they are only the faults of the steps to blame,
    because the system recovered between the steps.
    """
    if not is_long_plan(recording):
        return Phases.of(recording).faults
    related: list[FaultPeriod] = []
    for step in recorded_steps(recording):
        if any(fault in scope.faults for fault in step.faults):
            related += step.faults
    return related


def is_long_plan(recording: Recording) -> bool:
    """Return whether a run has many steps, which are groups of faults after which it waited for a recovery."""
    return len(recorded_steps(recording)) > MAX_STEPS_OF_SMALL_PLAN
