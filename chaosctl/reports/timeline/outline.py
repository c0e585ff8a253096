"""The *outline* of a run: its facts, and between them the key steps of its protocol, on narrow lifelines.

    n1 n2 n3
    ├─►│  │  0.529 s  Try: reserve what this transaction needs
    ✗  │  │  0.533 s  n1 (transaction-manager) crashes
    ●  │  │  1.133 s  n1 restarts
    ├─►│  │  1.133 s  Confirm, to all: commit the reservation

The facts alone look the same for many protocols, and the sequence diagram is too long for a first screen. So a pattern
names the few messages and events that make it what it is, in `Pattern.key_steps`. Other systems have no outline.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from enum import IntEnum, auto
from typing import NamedTuple

from chaosctl.reports.sequence.diagram import Diagram, DiagramRow, Wall
from chaosctl.reports.sequence.steps import Arrow, Note, Step
from chaosctl.reports.timeline.facts import Fact
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.support.text import printable

MAX_EQUAL_ARROWS = 3
"""After this many equal arrows, further ones count as details.

Three arrows are enough for a message, its lost retries, and the retry that arrives.
"""


class Importance(IntEnum):
    """How much the reader needs a line. A screen that is too short loses the highest numbers first."""

    ESSENTIAL = auto()
    """A fact that is not marked as `is_minor`, such as a crash."""
    FIRST_STEP = auto()
    """The first key step of its kind."""
    STEP = auto()
    DETAIL = auto()


class Line(NamedTuple):
    """A fact or a key step. Its text is printable, and does not name the senders and receivers of an arrow."""

    row: DiagramRow
    text: str
    need: Importance


class Outline(NamedTuple):
    """The lines in order of time, and the diagram that has their lifelines."""

    diagram: Diagram
    lines: list[Line]

    def shortened(self, limit: int) -> list[Line]:
        """Return the lines that the reader needs most, in their order."""
        by_need = sorted(range(len(self.lines)), key=lambda position: self.lines[position].need)
        return [self.lines[position] for position in sorted(by_need[:limit])]

    def as_facts(self) -> list[Fact]:
        """Return the lines for a timeline without lifelines, so each message names its senders and receivers."""
        facts = []
        for row, text, _ in self.lines:
            step = row.step
            ends = f"{_names(step.senders)} → {_names(step.receivers)}: " if isinstance(step, Arrow) else ""
            facts.append(Fact(step.time_ns, ends + text))
        return facts


def outline_of(whole: Diagram | None, all_facts: list[Fact], nodes: Sequence[str]) -> Outline | None:
    """Return the outline, or None if the run's sequence diagram has no key step."""
    if whole is None or not whole.key_steps:
        return None
    lifelines = [lifeline for lifeline in whole.lifelines if lifeline.name in nodes]
    names = {lifeline.name for lifeline in lifelines}
    wall = whole.wall
    if wall:  # An outline has no lifeline for the clients, so the position of the partition's wall shifts.
        wall = Wall(sum(name in names for name, _ in whole.lifelines[: wall.position]), wall.partition)

    told_events = {step.topic for step in whole.key_steps if isinstance(step, Note)}
    facts = []
    for fact in all_facts:
        if fact.event_name in told_events:
            continue
        if not _interrupts(fact, whole.key_steps):
            facts.append(fact)
    steps = [*whole.key_steps, *(_as_note(fact, names) for fact in facts)]
    diagram = replace(whole, lifelines=lifelines, steps=steps, wall=wall)
    return Outline(diagram, list(_lines(diagram, facts)))


def _interrupts(fact: Fact, key_steps: Sequence[Step]) -> bool:
    """Return whether a fact about another transaction would stand between the steps of the one that is told."""
    told = [step for step in key_steps if step.transaction]
    if not fact.transaction or any(step.transaction == fact.transaction for step in told):
        return False
    return bool(told) and told[0].time_ns <= fact.time_ns <= told[-1].time_ns


def _as_note(fact: Fact, lifelines: set[str]) -> Note:
    shown_nodes = tuple(sorted(lifelines.intersection(fact.nodes)))
    return Note(time_ns=fact.time_ns, lifelines=shown_nodes, text=fact.text, kind=fact.kind)


def _is_fact(note: Note) -> bool:
    """Return whether `_as_note` made this note. That of a key step has a `topic`: the name of its event or message."""
    return not note.topic


def _lines(diagram: Diagram, facts: list[Fact]) -> Iterator[Line]:
    """Yield a line for each row, which shows a key message, one of these facts, or a key event."""
    # The diagram joins equal notes into new ones, so we recognize the row of a minor fact by its time and text.
    minor_facts = {(fact.time_ns, fact.text) for fact in facts if fact.is_minor}
    seen_topics: set[str] = set()
    arrow_counts: Counter[object] = Counter()
    previous: Step | None = None
    for row in diagram.rows(limit=len(diagram.steps)):
        step = row.step
        key_step_need = Importance.STEP if step.topic in seen_topics else Importance.FIRST_STEP
        if isinstance(step, Arrow):
            ends_and_label = frozenset(step.senders), frozenset(step.receivers), step.label
            arrow_counts[ends_and_label] += 1
            nth = arrow_counts[ends_and_label]
            is_detail = nth > MAX_EQUAL_ARROWS or _is_lost_again(step, previous)
            yield Line(row, _arrow_text(step, is_repeat=nth > 1), Importance.DETAIL if is_detail else key_step_need)
        elif _is_fact(step):
            is_minor = (step.time_ns, step.text) in minor_facts
            yield Line(row, step.text, Importance.DETAIL if is_minor else Importance.ESSENTIAL)
        else:
            yield Line(row, _event_text(step), key_step_need)
        seen_topics.add(step.topic)
        previous = step


def _is_lost_again(arrow: Arrow, previous: Step | None) -> bool:
    """Return whether this arrow and the step before it are lost messages with the same label.

    The jitter of a backoff spreads the lost retries of several nodes over many rows, which all say the same.
    """
    if not isinstance(previous, Arrow):
        return False
    return arrow.is_lost_to_all and previous.is_lost_to_all and arrow.label == previous.label


def _event_text(note: Note) -> str:
    subject = f"each of {_names(note.lifelines)}" if len(note.lifelines) > 1 else _names(note.lifelines)
    return f"{subject} {note.text}"


def _arrow_text(arrow: Arrow, *, is_repeat: bool) -> str:
    """Return the label with what became of the message, such as "(again, lost 2 times)"."""
    remark = arrow.remark
    if is_repeat and not remark:
        remark = "again"
    lost = "lost" if arrow.is_lost_to_all else ""
    times = f"{arrow.times} times" if arrow.times > 1 else ""
    remarks = join_nonempty(", ", remark, join_nonempty(" ", lost, times))
    return f"{arrow.label} ({remarks})" if remarks else arrow.label


def _names(nodes: tuple[str, ...]) -> str:
    return printable(", ".join(sorted(nodes)))
