"""The sequence diagram of one request to an application. A service has one lifeline, for all its replicas."""

from chaosctl.analysis.history.phases import FaultPeriod
from chaosctl.analysis.history.records import END_OF_TIME
from chaosctl.analysis.history.request_flow import CLIENT, Hop, RequestFlow
from chaosctl.reports.fault_text import describe_with_times, name_nodes
from chaosctl.reports.sequence.diagram import Arrow, Diagram, Lifeline, Note, Rank, Step
from chaosctl.support.text import printable

MAX_LABEL_CHARS = 64

FAULT_REMARKS = {"reset": "connection reset", "delay": "delayed", "partition": "blocked", "loss": "lost"}


def diagram_of_request(flow: RequestFlow) -> Diagram:
    """Return the diagram of a request's messages, and of the faults that they met."""
    steps: list[Step] = []
    for step in flow.steps:
        if isinstance(step, FaultPeriod):
            text = describe_with_times(step, all_nodes=(), run_end_ns=END_OF_TIME)
            steps.append(Note(time_ns=step.start_ns, text=text, kind="fault", rank=Rank.ESSENTIAL))
        elif not step.is_routine and step.sender != step.receiver:
            steps.append(_arrow(step))
    services = dict.fromkeys(name for step in steps for name in step.lifelines)
    caption = printable(f"Request {flow.id}. Routine answers and other requests are left out.")
    return Diagram([Lifeline(service) for service in services], steps, caption)


def _arrow(hop: Hop) -> Arrow:
    remark = "again" if hop.is_repeated else ""
    if hop.fault is not None:
        kind = hop.fault.kind
        remark = f"{name_nodes(hop.fault.targets)} crashed" if kind == "crash" else FAULT_REMARKS.get(kind, kind)
    is_clue = hop.commits or CLIENT in (hop.sender, hop.receiver)
    return Arrow(
        time_ns=hop.start_ns,
        senders=(hop.sender,),
        receivers=(hop.receiver,),
        label=printable(hop.label, MAX_LABEL_CHARS),
        lost=frozenset([hop.receiver] if hop.is_lost else []),
        remark=printable(remark),
        is_marked=hop.fault is not None,
        is_answer=hop.is_answer,
        rank=Rank.ESSENTIAL if hop.fault else Rank.CLUE if is_clue else Rank.STEP,
    )
