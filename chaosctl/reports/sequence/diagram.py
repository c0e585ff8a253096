"""The model of a sequence diagram, and how many steps become a few rows.

A *step* is an `Arrow` or a `Note`. A run has thousands, and a reader wants about 25 rows. So `Diagram.rows` first joins
steps that a teacher would draw as one: a message to several nodes, their equal answers, and retries. It then drops the
least important rows, and marks where they were.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum
from functools import cached_property
from itertools import accumulate, pairwise
from typing import Literal, NamedTuple

from chaosctl.analysis.history.leadership import LeaderTerm
from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.support.text import plural
from chaosctl.support.units import NS_PER_MS

ROWS = 25

MIN_OTHER_ROWS = 4
"""Besides the rows of `Rank.TURN` and above."""

MAX_JOINED_NS = 20 * NS_PER_MS
"""Steps that are further apart do not share a row, which has only one time."""

MAX_LOOKBACK = 40
"""How many earlier rows a step may join."""


NoteKind = Literal["event", "leads", "steps-down", "fault", "pause", "recovery", "violation", "gap"]


class Rank(IntEnum):
    """How much a step tells. The highest numbers are dropped first."""

    ESSENTIAL = 0
    """A fault, the evidence of a failure, or the violation."""
    TURN = 1
    """A change of leader, or what a client asks and hears."""
    CLUE = 2
    """A message that a fault aimed at, a commit, or a rare event."""
    STEP = 3
    REPEAT = 4
    """Like earlier steps."""


MAX_ALIKE = {Rank.TURN: 4, Rank.CLUE: 6, Rank.STEP: 2}
"""How many steps with one topic keep their rank."""


@dataclass(frozen=True, kw_only=True)
class Arrow:
    """Messages with the same label: from one lifeline to several, or from several to one."""

    time_ns: int
    senders: tuple[str, ...]
    receivers: tuple[str, ...]
    label: str
    arrived_ns: int = 0
    lost: frozenset[str] = frozenset()
    """The receivers that it did not reach."""
    remark: str = ""
    """What happened to it, such as "delayed"."""
    is_marked: bool = False
    """Whether a fault hit it, or it is the evidence of a failure."""
    is_answer: bool = False
    is_of_request: bool = False
    """Whether it shows a client's request on its way. Requests may race, so their arrows keep their order."""
    times: int = 1
    """How often it was sent. `time_ns` is the first time."""
    rank: Rank = Rank.STEP
    topic: str = ""
    """Arrows with the same topic, such as a message type, repeat each other even if their labels differ."""

    @property
    def lifelines(self) -> tuple[str, ...]:
        return self.senders + self.receivers

    @property
    def is_lost_to_all(self) -> bool:
        return len(self.lost) == len(self.receivers)

    @property
    def text(self) -> str:
        """The label with the remarks."""
        remarks = [text for text in (self.remark, f"{self.times} times" if self.times > 1 else "") if text]
        return f"{self.label} ({', '.join(remarks)})" if remarks else self.label


@dataclass(frozen=True, kw_only=True)
class Note:
    """Something that happened on these lifelines. Without any, it concerns the whole system."""

    time_ns: int
    lifelines: tuple[str, ...] = ()
    text: str
    kind: NoteKind = "event"
    is_evidence: bool = False
    rank: Rank = Rank.STEP
    topic: str = ""


Step = Arrow | Note


class Lifeline(NamedTuple):
    """A node, a service or the clients."""

    name: str
    roles: tuple[str, ...] = ()


class State(NamedTuple):
    """A lifeline just after a row."""

    status: Literal["running", "leader", "paused", "down"]
    text: str
    """For the reader: its status, and the last thing that it did."""


class Row(NamedTuple):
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
    """That of the first lifeline on the far side."""
    partition: FaultPeriod


@dataclass(frozen=True)
class Diagram:
    """All that a sequence diagram may show. Its texts are printable, but not escaped for HTML."""

    lifelines: Sequence[Lifeline]
    steps: Sequence[Step]
    """In the order in which they happened."""
    caption: str
    """Says what the diagram never shows."""
    faults: Sequence[FaultPeriod] = ()
    terms: Sequence[LeaderTerm] = ()
    wall: Wall | None = None

    def rows(self, limit: int = ROWS) -> list[Row]:
        """Return at most `limit` rows."""
        steps = self._joined_steps
        kept = _most_important(steps, limit)
        last_notes: dict[str, Note] = {}  # By lifeline. A note that is left out still changes the state.
        hidden_arrows = 0
        rows: list[Row] = []
        for position, step in enumerate(steps):
            if isinstance(step, Note):
                last_notes |= dict.fromkeys(step.lifelines, step)
            if position in kept:
                rows.append(self._row(step, _moment_ns(steps, position), last_notes))
                hidden_arrows = 0
                continue
            hidden_arrows += isinstance(step, Arrow)
            if hidden_arrows and rows and position + 1 in kept:  # Only a gap between two rows is marked.
                text = f"{hidden_arrows} more {plural(hidden_arrows, 'arrow')}"
                gap = Note(time_ns=step.time_ns, text=text, kind="gap")
                rows.append(self._row(gap, _moment_ns(steps, position), last_notes))
        return rows

    @property
    def min_rows(self) -> int:
        """How many rows it takes to show the turns and the essential steps, with a few steps between them."""
        return sum(step.rank <= Rank.TURN for step in self._joined_steps) + MIN_OTHER_ROWS

    @cached_property
    def _joined_steps(self) -> list[Step]:
        steps = sorted(map(self._after_restart, self.steps), key=_causal_order)
        return _rank_repeats(_count_retries(_join(steps)))

    def _after_restart(self, step: Step) -> Step:
        """Draw a message where it arrived, if its receiver was still down when it was sent."""
        if isinstance(step, Arrow) and not step.lost and "crash" in self._faults_at(step.receivers[0], step.time_ns):
            return replace(step, time_ns=max(step.time_ns, step.arrived_ns))
        return step

    def _faults_at(self, node: str, time_ns: int) -> set[str]:
        """Return the kinds of the faults that hold a node at this time."""
        return {fault.row.kind for fault in self.faults if _is_active(fault, time_ns) and node in fault.row.targets}

    def _row(self, step: Step, time_ns: int, last_notes: dict[str, Note]) -> Row:
        states = tuple(self._state(name, time_ns, last_notes.get(name)) for name, _ in self.lifelines)
        return Row(step, states, is_split=self.wall is not None and _is_active(self.wall.partition, time_ns))

    def _state(self, node: str, time_ns: int, last: Note | None) -> State:
        kinds = self._faults_at(node, time_ns)
        if "crash" in kinds:
            return State("down", "down")
        if "pause" in kinds:
            return State("paused", "paused")
        last_note = last.text if last and last.kind != "fault" else ""
        # A node may step down and win again within one instant.
        has_just_stepped_down = last is not None and last.kind == "steps-down" and last.time_ns >= time_ns
        leads = any(term.node == node and term.start_ns <= time_ns < term.end_ns for term in self.terms)
        if leads and not has_just_stepped_down:
            return State("leader", f"leader: {last_note}" if last_note else "leader")
        return State("running", last_note)


def _is_active(fault: FaultPeriod, time_ns: int) -> bool:
    return fault.start_ns <= time_ns < fault.end_ns


def _causal_order(step: Step) -> tuple[int, bool]:
    # The logs put faults last in their instant. But nodes react to a restart or to an operator only afterwards.
    is_cause = isinstance(step, Note) and (step.kind == "recovery" or (step.kind == "fault" and not step.lifelines))
    return step.time_ns, not is_cause


def _changes_situation(step: Step) -> bool:
    """Return whether a step changes the situation, as a fault or a new leader does."""
    return isinstance(step, Note) and step.kind != "event"


def _moment_ns(steps: Sequence[Step], position: int) -> int:
    """Return the time at which to look up the states of a row. A fault later in the same instant is still to come."""
    step = steps[position]
    if _changes_situation(step):
        return step.time_ns
    for later in steps[position + 1 : position + MAX_LOOKBACK]:
        if later.time_ns == step.time_ns and isinstance(later, Note) and later.kind not in ("event", "recovery"):
            return step.time_ns - 1
    return step.time_ns


# Joining.


def _join(steps: Iterable[Step]) -> list[Step]:
    """Make one row of a message to several nodes, of their equal answers, and of their equal events."""
    rows: list[Step] = []
    for step in steps:
        if not _join_earlier_row(rows, step):
            rows.append(step)
    return rows


def _count_retries(rows: Iterable[Step]) -> list[Step]:
    """Count equal arrows in the first of them. The rows are joined, so a message to several nodes counts as one."""
    counted: list[Step] = []
    first_positions: dict[object, int] = {}
    for row in rows:
        if _changes_situation(row):
            first_positions.clear()
        if isinstance(row, Arrow) and not row.is_of_request:
            key = frozenset(row.senders), frozenset(row.receivers), row.lost, row.text
            position = first_positions.setdefault(key, len(counted))
            # A message that arrives may change something, so only an unbroken series of those counts as one row.
            if position < len(counted) and (row.lost or position == len(counted) - 1):
                first = counted[position]
                assert isinstance(first, Arrow), "only the positions of arrows are noted"
                counted[position] = replace(first, times=first.times + 1)
                continue
        counted.append(row)
    return counted


def _join_earlier_row(rows: list[Step], step: Step) -> bool:
    """Add a step to an earlier row, if that moves it past nothing that happened on its own lifelines."""
    for position in reversed(range(max(0, len(rows) - MAX_LOOKBACK), len(rows))):
        row = rows[position]
        if step.time_ns - row.time_ns > MAX_JOINED_NS:
            return False
        if joined := _joined(row, step):
            rows[position] = joined
            return True
        # An arrow stands where it was sent. It concerns its receivers only once it has arrived.
        actors = step.senders if isinstance(step, Arrow) else step.lifelines
        is_under_way = isinstance(row, Arrow) and row.arrived_ns > step.time_ns
        concerned = row.senders if isinstance(row, Arrow) and is_under_way else row.lifelines
        if _changes_situation(row) or not actors or set(actors).intersection(concerned):
            return False
    return False


def _joined(row: Step, step: Step) -> Step | None:
    """Return one step that stands for both, or None if they need two rows."""
    if isinstance(row, Note) and isinstance(step, Note):
        return _joined_notes(row, step)
    if isinstance(row, Arrow) and isinstance(step, Arrow):
        return _joined_arrows(row, step)
    return None


def _joined_notes(row: Note, step: Note) -> Note | None:
    if row.text != step.text or not row.lifelines:
        return None
    if row.is_evidence != step.is_evidence and row.lifelines != step.lifelines:
        return None  # The row would mark a node that is no part of the evidence.
    lifelines = tuple(dict.fromkeys(row.lifelines + step.lifelines))
    if len(lifelines) == len(row.lifelines) and step.time_ns > row.time_ns:
        return None  # The same node did it again.
    return replace(
        row, lifelines=lifelines, is_evidence=row.is_evidence or step.is_evidence, rank=min(row.rank, step.rank)
    )


def _joined_arrows(row: Arrow, step: Arrow) -> Arrow | None:
    if (row.label, row.remark) != (step.label, step.remark):
        return None
    if row.is_of_request and row.senders != step.senders:
        return None
    row = replace(row, rank=min(row.rank, step.rank))
    if row.senders == step.senders and step.receivers[0] not in row.receivers:
        return replace(row, receivers=row.receivers + step.receivers, lost=row.lost | step.lost)
    if row.receivers == step.receivers and row.lost == step.lost and step.senders[0] not in row.senders:
        return replace(row, senders=row.senders + step.senders)
    return None


# Choosing.


def _rank_repeats(steps: Sequence[Step]) -> list[Step]:
    """Lower the rank of steps that are like many earlier ones. A lost message is not like one that arrives."""
    counts: Counter[tuple[str, bool]] = Counter()
    ranked = []
    for step in steps:
        key = step.topic, isinstance(step, Arrow) and step.is_lost_to_all
        counts[key] += 1
        is_repeat = step.topic and counts[key] > MAX_ALIKE.get(step.rank, len(steps))
        ranked.append(replace(step, rank=Rank.REPEAT) if is_repeat else step)
    return ranked


def _most_important(steps: Sequence[Step], limit: int) -> set[int]:
    """Return the positions of the steps to show: by rank, and then those closest to a turn or an essential one.

    Each gap that hides an arrow takes a row too.
    """
    anchors = [position for position, step in enumerate(steps) if step.rank <= Rank.TURN] or [0]

    def importance(position: int) -> tuple[Rank, int, int]:
        after = bisect_left(anchors, position)
        distance = min(abs(position - anchor) for anchor in anchors[max(0, after - 1) : after + 1])
        return steps[position].rank, distance, -position

    arrows_before = [0, *accumulate(isinstance(step, Arrow) for step in steps)]
    kept: set[int] = set()
    for position in sorted(range(len(steps)), key=importance)[: 4 * limit]:
        wider = kept | {position}
        gap_count = sum(arrows_before[end] > arrows_before[start + 1] for start, end in pairwise(sorted(wider)))
        if len(wider) + gap_count <= limit:
            kept = wider
    # The mark of a gap takes as much room as one arrow.
    return kept | {position + 1 for position in kept if position + 2 in kept and isinstance(steps[position + 1], Arrow)}
