"""The sequence diagram of one request to an application. A service has one lifeline, for all its replicas.

A `RequestFlow` has the messages of the request (its hops) and the faults between them. Each gets a row. But consecutive
reads on one link are *folded* into one arrow, and so are writes if the diagram would be too long:

    api ─ SELECT orders, SELECT items ─► db

Three marks of a `Hop` help it keep its row. It *is hit* if a fault met it or its answer. It *is deciding* if it is a
commit that may explain the outcome of the request. It *is a clue* if it touches data that was wrong at the end.
"""

from collections import Counter
from functools import partial
from itertools import groupby

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.facts.requests.request_flow import CLIENT, Hop, RequestFlow
from chaosctl.analysis.facts.run.phases import FaultPeriod
from chaosctl.reports.sequence.diagram import ROWS, Diagram, Lifeline
from chaosctl.reports.sequence.steps import Arrow, Note, Step, StepRank
from chaosctl.reports.wording.fault_text import describe_with_times
from chaosctl.support.text import printable

MAX_LABEL_CHARS = 64

NOUN_BY_VERB = {"SELECT": "read", "INSERT": "write", "UPDATE": "write", "DELETE": "write"}
"""What a folded arrow counts, by the first word of a label. All others count as messages."""


def diagram_of_request(flow: RequestFlow) -> Diagram:
    """Return the diagram of a request's messages, and of the faults that they met."""
    shown, notes = _without_equal_retries([step for step in flow.steps if not _is_left_out(step)])
    steps: list[Step] = []
    for link, group in groupby(shown, key=partial(_foldable_link, folds_writes=len(shown) > ROWS)):
        if link:
            steps.append(_folded([hop for hop in group if isinstance(hop, Hop)]))
        else:
            steps += [_arrow(step) if isinstance(step, Hop) else _fault_note(step) for step in group]
    steps = sorted([*steps, *notes], key=lambda step: step.time_ns)
    services = dict.fromkeys(name for step in steps for name in step.lifelines)
    caption = printable(f"Request {flow.id}. Routine responses and other requests are omitted.")
    return Diagram([Lifeline(service) for service in services], steps, caption)


def _without_equal_retries(steps: list[Hop | FaultPeriod]) -> tuple[list[Hop | FaultPeriod], list[Note]]:
    """Return the steps without repetitive retries, and the notes that replace those retries.

    If several consecutive retries of the client went the same way, we keep the first, and a note counts the others.
    """
    hops = [step for step in steps if isinstance(step, Hop)]
    # Attempt 0 is the original request, which is always shown.
    retries = [list(group) for attempt, group in groupby(hops, key=lambda hop: hop.attempt) if attempt]
    left_out: set[int] = set()
    notes = []
    for _, series in groupby(retries, key=_course_of_retry):
        _shown, *equal = series
        if not equal:
            continue
        first_hops = [retry[0] for retry in equal]
        left_out.update(hop.attempt for hop in first_hops)
        noun = "retry" if len(equal) == 1 else "retries"
        text = f"{len(equal)} more {noun} with the same result"
        notes.append(Note(time_ns=first_hops[0].start_ns, text=text, kind="event", rank=StepRank.ESSENTIAL))
    kept = [step for step in steps if not isinstance(step, Hop) or step.attempt not in left_out]
    return kept, notes


def _course_of_retry(retry: list[Hop]) -> list[object]:
    """Return the key by which we compare retries: the sender, the label and the fate of each message.

    Reads are left out, because a restarted program makes extra reads to fill its caches.
    """
    return [(hop.sender, hop.label, hop.fate) for hop in retry if not hop.is_read]


def _is_left_out(step: Hop | FaultPeriod) -> bool:
    return isinstance(step, Hop) and (step.is_routine or step.sender == step.receiver)


def _fault_note(fault: FaultPeriod) -> Note:
    return Note(time_ns=fault.start_ns, text=describe_with_times(fault), kind="fault", rank=StepRank.ESSENTIAL)


def _foldable_link(step: Hop | FaultPeriod, *, folds_writes: bool) -> tuple[str, str] | None:
    """Return the sender and the receiver of a message that may be folded, or None if the step needs its own row."""
    if isinstance(step, FaultPeriod) or step.is_hit or step.commits or step.is_answer or step.is_clue:
        return None
    is_foldable = step.sender != CLIENT and (folds_writes or step.label.startswith("SELECT"))
    return (step.sender, step.receiver) if is_foldable else None


def _folded(hops: list[Hop]) -> Arrow:
    """Return one arrow for several messages. If their labels are too long, it only counts them."""
    label = ", ".join(hop.label for hop in hops)
    if len(label) > MAX_LABEL_CHARS and len(hops) > 1:
        counts = Counter(NOUN_BY_VERB.get(hop.label.partition(" ")[0], "message") for hop in hops)
        label = ", ".join(count_text(count, noun) for noun, count in counts.items())
    return _arrow(replace(hops[0], label=label))


def _arrow(hop: Hop) -> Arrow:
    return Arrow(
        time_ns=hop.start_ns,
        senders=(hop.sender,),
        receivers=(hop.receiver,),
        label=printable(hop.label, MAX_LABEL_CHARS),
        lost=frozenset([hop.receiver] if hop.is_lost else []),
        remark=printable(_remark(hop)),
        is_hit=hop.fault is not None,
        is_answer=hop.is_answer,
        is_distinct=True,
        rank=_rank(hop),
    )


def _remark(hop: Hop) -> str:
    if hop.fault is None:
        return "again" if hop.is_repeated else ""
    return hop.fault.fault.remark(hop.fault, hop.label)


def _rank(hop: Hop) -> StepRank:
    """Return how much a hop tells. A long diagram drops STEP first, then CLUE, and then TURN (a turning point)."""
    if hop.is_hit or hop.is_deciding:
        return StepRank.ESSENTIAL
    if (hop.is_clue and not hop.is_read) or CLIENT in (hop.sender, hop.receiver):
        return StepRank.TURN
    return StepRank.CLUE if hop.commits or hop.is_clue else StepRank.STEP
