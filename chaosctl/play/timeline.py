"""Turns the steps of a game into the lines of its timeline, each with the transaction or task that it belongs to.

    [c1-2] n2 → n1: in doubt: commit or abort? (4 times)
    [c1-2] each of n2, n3 rolls back, and releases its locks
    [c3-9 and 2 more] n1 finds no decision, so it presumes abort

The last line is of a game under load, where a line for each transaction would push the faults out of the timeline.
"""

from collections.abc import Iterable, Sequence
from operator import attrgetter
from typing import NamedTuple

from chaosctl.reports.html.states import transaction_of
from chaosctl.support.text import printable


class TimelineStep(NamedTuple):
    """What happened in a transaction or a task, whose ID is `work`. That is "" for a step that belongs to none."""

    time_ns: int
    text: str
    work: str
    kind: str = "event"


class TimelineLine(NamedTuple):
    """One step, or several with the same text. `kind` is the `Fact.kind`, such as "fault", or else "player"."""

    time_ns: int
    text: str
    kind: str


def folded_lines(steps: Iterable[TimelineStep], *, keeps_work_apart: bool) -> list[TimelineLine]:
    """Return the lines of the timeline. Steps with the same text share one, at the time of the first.

    A step that is no plain event, such as a move or an answer to the player, ends this folding, so that later repeats
    get a new line. With `keeps_work_apart`, the steps of two transactions never share a line.
    """
    groups: list[list[TimelineStep]] = []
    open_groups: dict[tuple[str, str], list[TimelineStep]] = {}
    for step in sorted(steps, key=attrgetter("time_ns")):
        if step.kind != "event":
            open_groups = {}
        key = (step.text, step.work if keeps_work_apart else "")
        if key not in open_groups:
            open_groups[key] = []
            groups.append(open_groups[key])
        open_groups[key].append(step)
    return [TimelineLine(max(0, group[0].time_ns), printable(_text_of(group)), group[0].kind) for group in groups]


def _text_of(group: Sequence[TimelineStep]) -> str:
    text = group[0].text
    names = list(dict.fromkeys(transaction_of(step.work) for step in group if step.work))
    if len(names) > 1:
        return f"[{names[0]} and {len(names) - 1} more] {text}"
    if names:
        text = f"[{names[0]}] {text}"
    return f"{text} ({len(group)} times)" if len(group) > 1 else text
