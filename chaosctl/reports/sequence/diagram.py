"""A sequence diagram, and its rows.

A run has thousands of steps (steps.py), and a reader wants about 30 rows. So `Diagram.rows` joins equal steps, keeps
the most important ones (row_choice.py), and marks the folds between them with a row such as "3 more messages".

Each row also has the status of every lifeline: running, leader, paused or down.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import groupby
from typing import Literal, NamedTuple

from chaosctl.analysis.facts.consensus.leadership import LeaderTerm
from chaosctl.analysis.facts.requests.request_flow import CLIENT
from chaosctl.analysis.facts.run.phases import FaultPeriod
from chaosctl.reports.sequence.row_choice import RowChooser, rows_needed
from chaosctl.reports.sequence.steps import MAX_LOOKBACK, Arrow, Note, Step, StepRank, changes_situation, condense
from chaosctl.support.text import plural

ROWS = 32

FAR_CLIENT = f"{CLIENT} "
"""The name of the lifeline for the clients on the far side of a partition. All other clients share CLIENT.

The trailing space makes it a different name that looks the same in the diagram.
"""


class Lifeline(NamedTuple):
    """A node, a service or the clients."""

    name: str
    roles: tuple[str, ...] = ()

    @property
    def label(self) -> str:
        """The name to show, which is the same for CLIENT and FAR_CLIENT."""
        return self.name.strip()

    @property
    def is_client(self) -> bool:
        return self.label == CLIENT


Status = Literal["running", "leader", "paused", "down"]
"""The status of a lifeline just after a row."""


class DiagramRow(NamedTuple):
    """A step, and the status of each lifeline after it."""

    step: Step
    statuses: tuple[Status, ...]
    is_split: bool
    """Whether the partition at `Diagram.wall` is in force."""

    @property
    def is_fold(self) -> bool:
        """Whether it only marks where rows are omitted."""
        return isinstance(self.step, Note) and self.step.kind == "fold"


class Wall(NamedTuple):
    """A partition into two sides, drawn between their lifelines."""

    position: int
    """The index of the first lifeline to the right of the wall."""
    partition: FaultPeriod


@dataclass(frozen=True)
class Diagram:
    """All that a sequence diagram may show. Its texts are printable, but not escaped for HTML."""

    lifelines: Sequence[Lifeline]
    steps: Sequence[Step]
    """All arrows and notes, in the order in which they happened."""
    caption: str
    """Says what the diagram never shows."""
    faults: Sequence[FaultPeriod] = ()
    terms: Sequence[LeaderTerm] = ()
    wall: Wall | None = None
    causes: Mapping[Step, Sequence[Step]] = field(default_factory=dict)
    """The steps that directly led to each step."""
    decisive: Sequence[Step] = ()
    """The steps that explain a failure, the most important first. All other steps are folded before them."""
    groups: Sequence[Sequence[Step]] = ()
    """Groups of steps, the most important group first. The steps of a group get rows together or not at all.

    Steps that are in no group get the rows that remain.
    """
    is_whole: bool = False
    """Whether each step gets a row of its own with all its words."""

    def rows(self) -> list[DiagramRow]:
        """Return about ROWS rows, or more if each essential or decisive step and a fold after it need them."""
        if self.is_whole:
            return self.rows_of(self.steps)
        joined = self._joined_steps
        decisive = list(dict.fromkeys(self._positions[step] for step in self.decisive if step in self._positions))
        decisive = decisive[: ROWS - 1]
        essential = {position for position, step in enumerate(joined) if step.rank == StepRank.ESSENTIAL}
        limit = min(2 * ROWS, max(ROWS, rows_needed(joined, essential.union(decisive))))
        if len(joined) <= limit:
            return self._rows_at(set(range(len(joined))))
        groups = [self._positions_of(group) for group in self.groups]
        return self._rows_at(RowChooser(joined, self._causes_by_position, limit).choose(decisive, groups))

    def _rows_at(self, kept: set[int]) -> list[DiagramRow]:
        """Return the rows of these positions, and a mark for each fold."""
        joined = self._joined_steps
        rows: list[DiagramRow] = []
        last_notes: dict[str, Note] = {}  # By lifeline. A note that is left out still changes the status.
        for is_kept, consecutive in groupby(range(len(joined)), key=lambda position: position in kept):
            positions = list(consecutive)
            for position in positions:
                step = joined[position]
                last_notes |= _change_of_leader(step)
                if is_kept:
                    rows.append(self._row(step, _moment_ns(joined, position), last_notes))
            if is_kept or not rows:  # A fold above the first row gets no mark.
                continue
            if mark := _fold_mark([joined[position] for position in positions]):
                rows.append(self._row(mark, _moment_ns(joined, positions[-1]), last_notes))
        return rows

    def rows_of(self, steps: Sequence[Step]) -> list[DiagramRow]:
        """Return a row for each of these steps, such as those that a fold stands for."""
        rows = []
        last_notes: dict[str, Note] = {}
        for position, step in enumerate(steps):
            last_notes |= _change_of_leader(step)
            rows.append(self._row(step, _moment_ns(steps, position), last_notes))
        return rows

    @cached_property
    def _joined_steps(self) -> list[Step]:
        """The steps after `condense` has joined equal ones. A *position* in this class is an index into this list."""
        return condense(map(self._after_restart, self.steps))

    @cached_property
    def _causes_by_position(self) -> dict[int, set[int]]:
        causes: defaultdict[int, set[int]] = defaultdict(set)
        for step, earlier in self.causes.items():
            if step in self._positions:
                causes[self._positions[step]] |= self._positions_of(earlier)
        return causes

    def _positions_of(self, steps: Iterable[Step]) -> set[int]:
        return {self._positions[step] for step in steps if step in self._positions}

    @cached_property
    def _positions(self) -> dict[Step, int]:
        """For each step, the position of the last joined step that shows it, and is not later."""
        joined = self._joined_steps
        positions = {}
        for step in self.steps:
            moved = self._after_restart(step)
            end = bisect_right(joined, moved.time_ns, key=lambda each: each.time_ns)
            positions[step] = next(position for position in reversed(range(end)) if _shows(joined[position], moved))
        return positions

    def _after_restart(self, step: Step) -> Step:
        """Draw a message where it arrived, if its receiver was still down when it was sent."""
        if isinstance(step, Arrow) and not step.lost and "down" in self._stopped_as(step.receivers[0], step.time_ns):
            return replace(step, time_ns=max(step.time_ns, step.arrived_ns))
        return step

    def _stopped_as(self, node: str, time_ns: int) -> set[str]:
        """Return the statuses into which faults have put a node at this time, such as "down" or "paused"."""
        rows = [fault.row for fault in self.faults if _is_active(fault, time_ns)]
        return {row.fault.stops_node_as for row in rows if node in row.targets and time_ns < row.resume_ns}

    def _row(self, step: Step, time_ns: int, last_notes: dict[str, Note]) -> DiagramRow:
        statuses = tuple(self._status(name, time_ns, last_notes.get(name)) for name, _ in self.lifelines)
        return DiagramRow(step, statuses, is_split=self.wall is not None and _is_active(self.wall.partition, time_ns))

    def _status(self, node: str, time_ns: int, last: Note | None) -> Status:
        statuses = self._stopped_as(node, time_ns)
        if "down" in statuses:
            return "down"
        if "paused" in statuses:
            return "paused"
        # A node may step down and win again within one instant.
        has_just_stepped_down = last is not None and last.kind == "steps-down" and last.time_ns >= time_ns
        leads = any(term.node == node and term.start_ns <= time_ns < term.claimed_until_ns for term in self.terms)
        return "leader" if leads and not has_just_stepped_down else "running"


def _fold_mark(hidden: Sequence[Step]) -> Note | None:
    """Return a note such as "3 more messages", or None if only notes are hidden."""
    count = sum(isinstance(step, Arrow) for step in hidden)
    if not count:
        return None
    text = f"{count} more {plural(count, 'message')}"
    return Note(time_ns=hidden[-1].time_ns, text=text, kind="fold", folded=tuple(hidden))


def _change_of_leader(step: Step) -> dict[str, Note]:
    """Return the step by each of its lifelines, if it begins or ends a leader's term."""
    if isinstance(step, Note) and step.kind in ("leads", "steps-down"):
        return dict.fromkeys(step.lifelines, step)
    return {}


def _is_active(fault: FaultPeriod, time_ns: int) -> bool:
    return fault.start_ns <= time_ns < fault.end_ns


def _moment_ns(steps: Sequence[Step], position: int) -> int:
    """Return the time at which to look up the statuses of the lifelines for a row.

    This is normally the time of the step. But a later row may show a fault or a change of leader in the same instant.
    We then look 1 ns earlier, so that a node does not appear to be down above the row of its crash. A recovery does not
    count, because it comes first in its instant: the other steps react to it.
    """
    step = steps[position]
    if changes_situation(step):
        return step.time_ns
    for later in steps[position + 1 : position + MAX_LOOKBACK]:
        if later.time_ns == step.time_ns and isinstance(later, Note) and later.kind not in ("event", "recovery"):
            return step.time_ns - 1
    return step.time_ns


def _shows(joined: Step, step: Step) -> bool:
    """Return whether `joined` stands for `step`, among others. Times are not compared: the caller does that."""
    if isinstance(joined, Arrow) and isinstance(step, Arrow):
        has_ends = set(step.senders) <= set(joined.senders) and set(step.receivers) <= set(joined.receivers)
        has_fate = step.lost == joined.lost.intersection(step.receivers)
        return has_ends and has_fate and (joined.label, joined.remark) == (step.label, step.remark)
    if isinstance(joined, Note) and isinstance(step, Note) and step.is_evidence and not joined.is_evidence:
        return False
    return type(joined) is type(step) and joined.text == step.text and set(step.lifelines) <= set(joined.lifelines)
