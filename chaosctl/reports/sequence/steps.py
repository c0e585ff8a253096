"""The steps of a sequence diagram, which are arrows and notes, and how several of them become one.

`condense` joins what a teacher would draw as one: a message to several nodes, their equal answers, and retries.

    n1 ─ prepare ─► n2
    n1 ─ prepare ─► n3      become      n1 ─ prepare ─► n2, n3
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum
from operator import itemgetter
from typing import Literal

from chaosctl.support.units import NS_PER_MS

MAX_JOINED_NS = 20 * NS_PER_MS
"""Steps that are further apart do not share a row, which has only one time."""

MAX_LOOKBACK = 40
"""How many earlier rows a step may join."""


NoteKind = Literal["event", "leads", "steps-down", "fault", "pause", "recovery", "violation", "fold"]


class StepRank(IntEnum):
    """How much a step tells. The highest numbers are dropped first."""

    ESSENTIAL = 0
    """A fault, the evidence of a failure, or the violation."""
    TURN = 1
    """A turning point: a change of leader, or a client's request or answer."""
    CLUE = 2
    """A message that a fault targeted, a commit, or a rare event."""
    STEP = 3
    """An ordinary message or event."""
    REPEAT = 4
    """A step that tells nothing new, usually because several earlier steps were like it."""

    @property
    def is_turning_point(self) -> bool:
        return self in (StepRank.ESSENTIAL, StepRank.TURN)

    @property
    def weight(self) -> int:
        """How much a step counts in a sum: as much as 100 steps of the next rank."""
        weight: int = 100 ** (StepRank.REPEAT - self)
        return weight


MAX_ALIKE = {StepRank.TURN: 4, StepRank.CLUE: 6, StepRank.STEP: 2}
"""By rank, how many steps with the same topic keep that rank. Any further step drops to REPEAT."""


@dataclass(frozen=True, kw_only=True)
class _Step:
    """What arrows and notes share."""

    time_ns: int
    joined_ns: tuple[tuple[str, int], ...] = ()
    """For each step that was joined into this one: the lifeline that acted, and when it did."""
    operation: int | None = None
    """The operation that caused it, as the index of its invocation, if that is known."""
    transaction: str = ""
    """The global ID of the transaction that it names."""


@dataclass(frozen=True, kw_only=True)
class Arrow(_Step):
    """Messages with the same label: from one lifeline to several, or from several to one."""

    senders: tuple[str, ...]
    receivers: tuple[str, ...]
    label: str
    client: str = ""
    """In a trace, who sends or gets it on the lifeline that all clients share."""
    arrived_ns: int = 0
    """When it arrived, or 0 if no arrival is known."""
    lost: frozenset[str] = frozenset()
    """The receivers that it did not reach."""
    remark: str = ""
    """What happened to it, such as "delayed"."""
    is_hit: bool = False
    """Whether a fault hit it."""
    is_evidence: bool = False
    """Whether it is the evidence of a failure."""
    is_answer: bool = False
    is_periodic: bool = False
    """Whether it is a heartbeat or a poll."""
    is_distinct: bool = False
    """Whether it is never counted as a retry, and never joined with the arrow of another sender.

    This holds for the arrows of a client's request, for example: requests may race, so they must keep their order.
    """
    times: int = 1
    """How often it was sent. `time_ns` is the first time."""
    rank: StepRank = StepRank.STEP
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
        remarks = []
        if self.remark:
            remarks.append(self.remark)
        if self.times > 1:
            remarks.append(f"{self.times} times")
        return f"{self.label} ({', '.join(remarks)})" if remarks else self.label


@dataclass(frozen=True, kw_only=True)
class Note(_Step):
    """Something that happened on these lifelines. Without any, it concerns the whole system."""

    lifelines: tuple[str, ...] = ()
    text: str
    heading: str = ""
    details: str = ""
    """In a trace, the two parts of an event's text, such as "confirms" and "gid=c3-1"."""
    kind: NoteKind = "event"
    is_evidence: bool = False
    rank: StepRank = StepRank.STEP
    topic: str = ""
    folded: tuple["Step", ...] = ()
    """The steps that a fold stands for."""


Step = Arrow | Note


def condense(steps: Iterable[Step]) -> list[Step]:
    """Put the steps in order, join equal ones, and lower the rank of those that tell nothing new."""
    return _rank_repeats(_count_retries(join(steps)))


def join(steps: Iterable[Step], within_ns: int = MAX_JOINED_NS) -> list[Step]:
    """Put the steps in order, and join equal ones of several nodes that are at most this far apart."""
    rows: list[Step] = []
    for step in _in_causal_order(steps):
        _add_step(rows, step, within_ns)
    return rows


def actors_of(step: Step) -> tuple[str, ...]:
    """Return the lifelines that take a step."""
    return step.senders if isinstance(step, Arrow) else step.lifelines


def changes_situation(step: Step) -> bool:
    """Return whether a step changes the situation, as a fault or a new leader does."""
    return isinstance(step, Note) and step.kind != "event"


def _in_causal_order(steps: Iterable[Step]) -> list[Step]:
    """Sort steps by time.

    The logs put faults last in their instant. But nodes react to a restart or to an operator only afterwards, so these
    come first, unless the node has only crashed in that instant.
    """
    stops: set[tuple[int, str]] = set()
    keyed = []
    for step in steps:
        instants = {(step.time_ns, name) for name in step.lifelines}
        is_cause = False
        if isinstance(step, Note) and step.kind == "recovery":
            is_cause = stops.isdisjoint(instants)
        elif isinstance(step, Note) and step.kind in ("fault", "pause"):
            stops |= instants
            is_cause = not step.lifelines  # An operator's command is among the faults without a lifeline.
        keyed.append(((step.time_ns, not is_cause), step))
    return [step for _, step in sorted(keyed, key=itemgetter(0))]


def _add_step(rows: list[Step], step: Step, within_ns: int) -> None:
    """Move a step up into the nearest row that it can join. If something is in the way, it gets a new row."""
    oldest = max(0, len(rows) - MAX_LOOKBACK)
    for position in reversed(range(oldest, len(rows))):
        row = rows[position]
        if step.time_ns - row.time_ns > within_ns:
            break
        if joined := _joined(row, step):
            acted_ns = tuple((name, step.time_ns) for name in actors_of(step))
            rows[position] = replace(joined, joined_ns=row.joined_ns + acted_ns)
            return
        if _may_have_caused(row, step) or _is_earlier_step_of_receiver(row, step):
            break
    rows.append(step)


def _may_have_caused(row: Step, step: Step) -> bool:
    """Return whether a row concerns a node that takes a later step, so that the two must keep their order."""
    actors = actors_of(step)
    # An arrow concerns its receivers only once it has arrived.
    concerned = row.senders if isinstance(row, Arrow) and row.arrived_ns > step.time_ns else row.lifelines
    concerns_everyone = changes_situation(row) or not actors  # A note without lifelines is about the whole system.
    return concerns_everyone or not set(actors).isdisjoint(concerned)


def _is_earlier_step_of_receiver(row: Step, step: Step) -> bool:
    """Return whether a node acted before a message to it was sent. Above that row, the message would seem its cause."""
    return row.time_ns < step.time_ns and not set(actors_of(row)).isdisjoint(step.lifelines)


def _joined(row: Step, step: Step) -> Step | None:
    """Return one step that stands for both, or None if they need two rows."""
    if row.operation != step.operation:
        return None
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
    if (row.text, row.client, row.is_periodic) != (step.text, step.client, step.is_periodic):
        return None
    if row.is_distinct and row.senders != step.senders:
        return None
    row = replace(row, rank=min(row.rank, step.rank))
    if row.senders == step.senders and step.receivers[0] not in row.receivers:
        return replace(row, receivers=row.receivers + step.receivers, lost=row.lost | step.lost)
    if row.receivers == step.receivers and row.lost == step.lost and step.senders[0] not in row.senders:
        return replace(row, senders=row.senders + step.senders)
    return None


def _count_retries(rows: Iterable[Step]) -> list[Step]:
    """Replace the retries of an arrow by a count on the first arrow, which then reads "prepare (3 times)".

    `rows` must already be joined, so that a message to several nodes counts once.
    """
    counted: list[Step] = []
    first_positions: dict[object, int] = {}
    for row in rows:
        if changes_situation(row):
            first_positions.clear()
        if isinstance(row, Arrow) and not row.is_distinct:
            key = frozenset(row.senders), frozenset(row.receivers), row.lost, row.text
            position = first_positions.setdefault(key, len(counted))
            # A lost retry is counted even if other rows lie in between. A retry that arrives may change something, so
            # it is counted only if it directly follows the first arrow.
            is_retry = position < len(counted)
            is_consecutive = position == len(counted) - 1
            if is_retry and (row.is_lost_to_all or is_consecutive):
                first = counted[position]
                assert isinstance(first, Arrow), "only the positions of arrows are noted"
                counted[position] = replace(first, times=first.times + 1)
                continue
        counted.append(row)
    return counted


def _rank_repeats(steps: Sequence[Step]) -> list[Step]:
    """Lower the rank of steps whose topic many earlier steps had. Lost messages are counted separately."""
    counts: Counter[tuple[str, bool]] = Counter()
    ranked = []
    for step in steps:
        key = step.topic, isinstance(step, Arrow) and step.is_lost_to_all
        counts[key] += 1
        # A step without a topic never drops. Nor does an ESSENTIAL one, which has no limit in MAX_ALIKE.
        is_repeat = step.topic and counts[key] > MAX_ALIKE.get(step.rank, len(steps))
        ranked.append(replace(step, rank=StepRank.REPEAT) if is_repeat else step)
    return ranked
