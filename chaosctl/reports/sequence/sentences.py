"""The sentences of a trace. What the same nodes do in one instant can be one sentence, like a step in a paper.

n3: confirms, gid=c3-1 (fsynced); -> n1: confirm_ok
"""

from collections.abc import Callable, Hashable, Sequence
from itertools import groupby, pairwise

from chaosctl.analysis.facts.requests.request_flow import CLIENT
from chaosctl.reports.sequence.steps import Arrow, Note, Step, actors_of
from chaosctl.reports.wording.formatting import join_nonempty
from chaosctl.support.text import printable


def in_rows(steps: Sequence[Step], line_count: Callable[[Sequence[Step]], int]) -> list[list[Step]]:
    """Group the steps of each instant into rows. A row has at most one arrow, which joins it if that saves a line."""
    rows: list[list[Step]] = []
    for _, (first, *others) in groupby(steps, key=instant_of):
        rows.append([first])
        for step in others:
            joined = [*rows[-1], step]
            arrows = sum(map(has_shaft, joined))
            if arrows == 0 or (arrows == 1 and line_count(joined) < line_count(rows[-1]) + line_count([step])):
                rows[-1] = joined
            else:
                rows.append([step])
    return rows


def sentence_of(steps: Sequence[Step], nodes: Sequence[str]) -> str:
    """Return the steps of one instant after their actors, such as "n1: decides; -> n2 (lost: n3): commit gid=c1-1"."""
    first = steps[0]
    clauses = [_clause(first, nodes)]
    for previous, step in pairwise(steps):
        if isinstance(step, Note) and isinstance(previous, Note) and step.details and step.heading == previous.heading:
            clauses.append(step.details)  # Several events of one kind need their name only once.
        else:
            clauses.append(_clause(step, nodes))
    actors = _names(first, actors_of(first), nodes)
    return join_nonempty(" " if isinstance(first, Arrow) else ": ", actors, "; ".join(clauses))


def has_shaft(step: Step) -> bool:
    """Return whether a step is drawn as an arrow. A message of a node to itself is only a dot."""
    return isinstance(step, Arrow) and len(set(step.lifelines)) > 1


def instant_of(step: Step) -> Hashable:
    """Return who takes a step and when. Evidence, faults and the steps of clients are each an instant of their own."""
    is_ordinary = isinstance(step, Arrow) or step.kind in ("event", "leads", "steps-down")
    if is_ordinary and not step.is_evidence and CLIENT not in actors_of(step):
        return frozenset(actors_of(step)), step.time_ns
    return id(step)


def _clause(step: Step, nodes: Sequence[str]) -> str:
    if isinstance(step, Note):
        return step.text
    reached = _names(step, [name for name in step.receivers if name not in step.lost], nodes)
    lost = _names(step, [name for name in step.receivers if name in step.lost], nodes)
    receivers = join_nonempty(" ", reached, f"(lost: {lost})" if lost else "")
    return f"-> {receivers}: {step.text}"


def _names(step: Step, lifelines: Sequence[str], nodes: Sequence[str]) -> str:
    if len(nodes) > 1 and set(lifelines) == set(nodes):
        return "all"
    client = step.client if isinstance(step, Arrow) else ""  # The text of a note names its client.
    return printable(join_nonempty(", ", *(client if name == CLIENT else name for name in sorted(lifelines))))
