"""A sequence diagram, and which of its steps get a row.

A run has thousands of steps (steps.py), and a reader wants about 30 rows. So `Diagram.rows` keeps the most important
steps, and marks the gaps between them with a row such as "3 more arrows". A step gets a row only together with all
that caused it. Only a fault or the evidence of a failure keeps its row if there is no room for its causes.

Each row also has the state of every lifeline: running, leader, paused or down.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import accumulate, pairwise
from typing import Literal, NamedTuple

from chaosctl.analysis.history.leadership import LeaderTerm
from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.reports.sequence.steps import MAX_LOOKBACK, Arrow, Note, Step, StepRank, changes_situation, condense
from chaosctl.support.text import plural

ROWS = 32

CANDIDATES_PER_ROW = 4
"""Bounds how many steps are tried for the available rows."""


class Lifeline(NamedTuple):
    """A node, a service or the clients."""

    name: str
    roles: tuple[str, ...] = ()


State = Literal["running", "leader", "paused", "down"]
"""The state of a lifeline just after a row."""


class DiagramRow(NamedTuple):
    """A step, and the state of each lifeline after it."""

    step: Step
    states: tuple[State, ...]
    is_split: bool
    """Whether the partition at `Diagram.wall` is in force."""

    @property
    def is_gap(self) -> bool:
        """Whether it only marks where rows are left out."""
        return isinstance(self.step, Note) and self.step.kind == "gap"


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
    parts: Sequence[Sequence[Step]] = ()
    """Groups of steps, the most important group first. The steps of a group get rows together or not at all.

    Steps that are in no group get the rows that remain.
    """
    key_steps: Sequence[Step] = ()
    """The steps that the pattern explains in a few words, which the outline of the run quotes (key_steps.py)."""
    is_whole: bool = False
    """Whether each step gets a row of its own with all its words, whatever the limit."""

    def rows(self, limit: int | None = None) -> list[DiagramRow]:
        """Return at most `limit` rows. By default, there is room for each essential step and a gap after it."""
        if self.is_whole:
            return self.rows_of(self.steps)
        steps = self._joined_steps
        if limit is None:
            essential_count = sum(step.rank == StepRank.ESSENTIAL for step in steps)
            limit = min(2 * ROWS, max(ROWS, 2 * essential_count))
        kept = self._most_important(limit)
        last_notes: dict[str, Note] = {}  # By lifeline. A note that is left out still changes the state.
        hidden_arrows = last_kept = 0
        rows: list[DiagramRow] = []
        for position, step in enumerate(steps):
            if isinstance(step, Note):
                last_notes |= dict.fromkeys(step.lifelines, step)
            if position in kept:
                rows.append(self._row(step, _moment_ns(steps, position), last_notes))
                hidden_arrows = 0
                last_kept = position
                continue
            if isinstance(step, Arrow):
                hidden_arrows += 1
            ends_gap = position + 1 in kept or position + 1 == len(steps)
            # A gap gets no mark if it hides only notes, or if it lies above the first row.
            if hidden_arrows and rows and ends_gap:
                text = f"{hidden_arrows} more {plural(hidden_arrows, 'arrow')}"
                folded = tuple(steps[last_kept + 1 : position + 1])
                gap = Note(time_ns=step.time_ns, text=text, kind="gap", folded=folded)
                rows.append(self._row(gap, _moment_ns(steps, position), last_notes))
        return rows

    def rows_of(self, steps: Sequence[Step]) -> list[DiagramRow]:
        """Return a row for each of these steps, such as those that a gap stands for."""
        return [self._row(step, _moment_ns(steps, position), {}) for position, step in enumerate(steps)]

    @cached_property
    def _joined_steps(self) -> list[Step]:
        """The steps after `condense` has joined equal ones. A *position* in this class is an index into this list."""
        return condense(map(self._after_restart, self.steps))

    def _most_important(self, limit: int) -> set[int]:
        """Return the positions of the steps to show in `limit` rows.

        The essential steps get their rows first. Then come the `parts`, and then the other steps by rank, each together
        with its causes. Within a rank, we prefer steps that are close to an essential step or a turning point.
        """
        steps = self._joined_steps
        if len(steps) <= limit:
            return set(range(len(steps)))
        turning_points = [position for position, step in enumerate(steps) if step.rank <= StepRank.TURN] or [0]
        # For each position, the number of arrows above it. A difference of two counts the arrows in a gap.
        arrows_before = [0, *accumulate(isinstance(step, Arrow) for step in steps)]
        kept: set[int] = set()

        def priority(position: int) -> tuple[StepRank, int, int]:
            after = bisect_left(turning_points, position)
            neighbours = turning_points[max(0, after - 1) : after + 1]
            distance = min(abs(position - point) for point in neighbours)
            return steps[position].rank, distance, -position  # In a tie, the later step wins.

        def keep_if_room(positions: set[int]) -> None:
            # Each gap that hides an arrow takes a row for its mark. Of arrows 1 to 7, keeping 2, 3 and 6 takes five
            # rows: 2, 3, "2 more arrows", 6, "1 more arrow". What precedes the first row gets no mark.
            gaps = pairwise([*sorted(kept | positions), len(steps)])
            marks = sum(arrows_before[below] > arrows_before[above + 1] for above, below in gaps)
            if len(kept | positions) + marks <= limit:
                kept.update(positions)

        ranked = sorted(range(len(steps)), key=priority)
        for position in ranked[: CANDIDATES_PER_ROW * limit]:
            if steps[position].rank == StepRank.ESSENTIAL:
                keep_if_room({position})
        parts = [self._positions_of(part) for part in self.parts]
        for part in parts:
            keep_if_room(self._with_causes(part))
        # A step that opens a new gap takes two rows. If it does not fit, one of the next few candidates still may.
        in_parts = set().union(*parts)
        others = [
            position for position in ranked if position not in in_parts and steps[position].rank < StepRank.REPEAT
        ]
        for position in others[: CANDIDATES_PER_ROW * limit]:
            keep_if_room(self._with_causes({position}))
        # A gap of one step is pointless: its mark takes as much room as the arrow that it hides.
        for position in sorted(kept):
            if position + 2 in kept and isinstance(steps[position + 1], Arrow):
                keep_if_room(self._with_causes({position + 1}))
        return kept

    def _with_causes(self, positions: set[int]) -> set[int]:
        found = set(positions)
        pending = list(positions)
        while pending:
            for cause in self._causes_by_position.get(pending.pop(), ()):
                if cause not in found:
                    found.add(cause)
                    pending.append(cause)
        return found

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
        """For each step, the position of the joined step that stands for it."""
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
        """Return the states into which faults have put a node at this time, such as "down" or "paused"."""
        rows = [fault.row for fault in self.faults if _is_active(fault, time_ns)]
        return {row.fault.stops_node_as for row in rows if node in row.targets and time_ns < row.resume_ns}

    def _row(self, step: Step, time_ns: int, last_notes: dict[str, Note]) -> DiagramRow:
        states = tuple(self._state(name, time_ns, last_notes.get(name)) for name, _ in self.lifelines)
        return DiagramRow(step, states, is_split=self.wall is not None and _is_active(self.wall.partition, time_ns))

    def _state(self, node: str, time_ns: int, last: Note | None) -> State:
        states = self._stopped_as(node, time_ns)
        if "down" in states:
            return "down"
        if "paused" in states:
            return "paused"
        # A node may step down and win again within one instant.
        has_just_stepped_down = last is not None and last.kind == "steps-down" and last.time_ns >= time_ns
        leads = any(term.node == node and term.start_ns <= time_ns < term.end_ns for term in self.terms)
        return "leader" if leads and not has_just_stepped_down else "running"


def _is_active(fault: FaultPeriod, time_ns: int) -> bool:
    return fault.start_ns <= time_ns < fault.end_ns


def _moment_ns(steps: Sequence[Step], position: int) -> int:
    """Return the time at which to look up the states of the lifelines for a row.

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
    return type(joined) is type(step) and joined.text == step.text and set(step.lifelines) <= set(joined.lifelines)
