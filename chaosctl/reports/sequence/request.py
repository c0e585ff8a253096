"""The sequence diagram of one request to an application. A service has one lifeline, for all its replicas."""

from collections import Counter
from functools import partial
from itertools import groupby

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.analysis.history.records import END_OF_TIME
from chaosctl.analysis.history.request_flow import CLIENT, Hop, RequestFlow
from chaosctl.reports.fault_text import describe_with_times, name_nodes
from chaosctl.reports.sequence.diagram import ROWS, Arrow, Diagram, Lifeline, Note, Rank, Step
from chaosctl.support.text import printable

MAX_LABEL_CHARS = 64

FAULT_REMARKS = {"reset": "connection reset", "delay": "delayed", "partition": "blocked", "loss": "lost"}


def diagram_of_request(flow: RequestFlow) -> Diagram:
    """Return the diagram of a request's messages, and of the faults that they met."""
    steps: list[Step] = []
    shown = [
        step
        for step in flow.steps
        if isinstance(step, FaultPeriod) or not (step.is_routine or step.sender == step.receiver)
    ]
    for link, group in groupby(shown, key=partial(_foldable_link, folds_writes=len(shown) > ROWS)):
        if link:
            steps.append(_folded([hop for hop in group if isinstance(hop, Hop)]))
            continue
        for step in group:
            if isinstance(step, FaultPeriod):
                text = describe_with_times(step, all_nodes=(), run_end_ns=END_OF_TIME)
                steps.append(Note(time_ns=step.start_ns, text=text, kind="fault", rank=Rank.ESSENTIAL))
            else:
                steps.append(_arrow(step))
    services = dict.fromkeys(name for step in steps for name in step.lifelines)
    caption = printable(f"Request {flow.id}. Routine answers and other requests are left out.")
    return Diagram([Lifeline(service) for service in services], steps, caption)


def _foldable_link(step: Hop | FaultPeriod, *, folds_writes: bool) -> tuple[str, str] | None:
    """Return the link of a message that may share a row with its neighbours: a read, or a write before a commit."""
    if isinstance(step, FaultPeriod) or step.fault or step.commits or step.is_answer or step.is_clue:
        return None
    is_foldable = step.sender != CLIENT and (folds_writes or step.label.startswith("SELECT"))
    return (step.sender, step.receiver) if is_foldable else None


def _folded(hops: list[Hop]) -> Arrow:
    """Return one arrow for several messages. If their labels are too long, it only counts the reads and writes."""
    label = ", ".join(hop.label for hop in hops)
    if len(label) > MAX_LABEL_CHARS and len(hops) > 1:
        counts = Counter("read" if hop.label.startswith("SELECT") else "write" for hop in hops)
        label = ", ".join(count_text(count, noun) for noun, count in counts.items())
    return _arrow(replace(hops[0], label=label))


def _arrow(hop: Hop) -> Arrow:
    remark = "again" if hop.is_repeated else ""
    if hop.fault is not None:
        kind = hop.fault.kind
        remark = f"{name_nodes(hop.fault.targets)} crashed" if kind == "crash" else FAULT_REMARKS.get(kind, kind)
        remark = "held" if "race" in hop.fault.details else remark
    is_turn = hop.is_clue or CLIENT in (hop.sender, hop.receiver)
    return Arrow(
        time_ns=hop.start_ns,
        senders=(hop.sender,),
        receivers=(hop.receiver,),
        label=printable(hop.label, MAX_LABEL_CHARS),
        lost=frozenset([hop.receiver] if hop.is_lost else []),
        remark=printable(remark),
        is_marked=hop.fault is not None,
        is_answer=hop.is_answer,
        rank=Rank.ESSENTIAL if hop.fault else Rank.TURN if is_turn else Rank.CLUE if hop.commits else Rank.STEP,
    )
