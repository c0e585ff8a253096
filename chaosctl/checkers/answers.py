"""Whether nodes answer, and in the right form: what a program of the user's own may get wrong first.

The log of messages tells whether a node read a request and never wrote an answer, however long its client waited. So a
slow node is not silent, and no fault of the network makes it so. A fault may still be why a node can't answer: it waits
for another node. Only requests far from all faults prove something against it.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import ClassVar

from chaosctl.checkers.check import at, event_evidence
from chaosctl.history.downtimes import NEVER, downtimes_of
from chaosctl.history.events import events_of, runner_events
from chaosctl.history.phases import occurrences
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event
from chaosctl.verdict.advice import too_few
from chaosctl.verdict.result import CheckResult, Evidence, overdue, passed, violated

MIN_IGNORED = 3
"""Fewer requests without an answer are taken for bad luck."""

MAX_ANSWER_NS = 3_000_000_000
"""A node on a busy machine may take so long for an answer, and twice as long as its slowest one in this run."""

RECOVERY_NS = 5_000_000_000
"""So long after a fault a correct node may still be busy with its consequences."""

OF_NODES = frozenset({"clock", "crash", "disk", "pause", "stall"})
"""Kinds of faults that keep a node itself from answering."""

MAX_SHOWN = 3

Span = tuple[int, int]
"""From when to when, in ns of the run."""


@dataclass
class Request:
    """A client's request that a node read: when it was sent, read, and answered (None: never)."""

    node: str
    type: str
    sent_ns: int
    read_ns: int = 0
    answered_ns: int | None = None


class Answers:
    """Every node answers each request that it reads, in the right form.

    chaosctl always checks this for your own nodes. Requests near a fault do not count, because the node may wait for
    another one.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        if malformed := runner_events(recording, "malformed-answer"):
            first = malformed[0]
            shown = [Evidence(f"{event.node}: {event.fields['why']} {at(event.time)}") for event in malformed]
            return violated(f"{first.node} sent a malformed answer: {first.fields['why']}.", *shown[:MAX_SHOWN])
        requests = requests_of(recording)
        end_ns = max(row.time for row in recording.operations)
        if ignored := _ignored(recording, requests, end_ns):
            return _judge_ignored(recording, ignored)
        if not requests:
            return too_few(recording, "Nothing was compared: no node read a request.")
        return passed("Every node answered.", requests=len(requests))


class DurableAnswers:
    """A node answers a request only after its disk has everything that the request changed.

    Otherwise, a crash could undo what the node has confirmed. The nodes report this themselves, even without a crash.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        if early := events_of(recording, "answered_early"):
            what = early[0].fields["answer"]
            why = f'{early[0].node} answered "{what}" before its disk had what the request changed.'
            return violated(
                why, *(event_evidence(event, "answered too early") for event in early[:MAX_SHOWN]), answers=len(early)
            )
        return passed("Every answer came after the sync.")


def requests_of(recording: Recording) -> list[Request]:
    """Return the clients' requests that nodes read, in order, with what became of them."""
    nodes = {*recording.declared.nodes}
    sent: dict[int, Request] = {}
    of_client: dict[tuple[str, int | None], Request] = {}
    read: list[Request] = []
    for row in recording.messages():
        if row.fate == "delivered" and row.id in sent:
            read.append(sent.pop(row.id))
            read[-1].read_ns = row.time
        elif row.fate != "sent" or (row.dest in nodes and row.process in nodes):
            continue
        elif row.dest in nodes and row.in_reply_to is None:
            of_client[row.process, row.msg_id] = sent[row.id] = Request(row.dest, row.type, row.time)
        elif (request := of_client.get((row.dest, row.in_reply_to))) and request.answered_ns is None:
            request.answered_ns = row.time  # Whoever wrote it: a node may pass a request on.
    return read


def ignored_requests(recording: Recording) -> list[Request]:
    """Return the requests that one node read in a simulation and never answered, although it was running.

    A node must not wait for others for ever, so requests count during faults of the network too. They do not count
    during faults of the node itself, or if the client had given up before the node read them.
    """
    if not recording.declared.is_simulated:
        return []
    disturbed: dict[str, list[Span]] = defaultdict(list)
    for one in occurrences(recording, NEVER):
        for node in one.row.targets if one.row.kind in OF_NODES else ():
            disturbed[node].append((one.start_ns, NEVER if one.row.kind == "stall" else one.end_ns))
    for node, times in downtimes_of(recording).items():
        disturbed[node] += [(one.died_ns, one.ready_ns) for one in times if one.is_death]
    timeout_ns = round(recording.declared.timeout * 1e9)
    requests = [each for each in requests_of(recording) if each.read_ns < each.sent_ns + timeout_ns]
    # The node may wait for others as long as the client waits for it, or until its own long timeouts are over.
    allowed_ns = 2 * timeout_ns + round(recording.declared.extra_recovery_s * 1e9)
    return _most_in_vain(requests, allowed_ns, recording.declared.end_ns, disturbed)


def _most_in_vain(
    requests: list[Request], least_ns: int, end_ns: int, disturbed: Mapping[str, list[Span]]
) -> list[Request]:
    """Return the requests that one node never answered, although it had the time, and no trouble in it.

    It had the time from `least_ns` on, and from twice the time that the slowest answer took.
    """
    slowest_ns = max((each.answered_ns - each.sent_ns for each in requests if each.answered_ns is not None), default=0)
    allowed_ns = max(least_ns, 2 * slowest_ns)
    found = [
        each
        for each in requests
        if each.answered_ns is None
        and each.sent_ns + allowed_ns <= end_ns
        and not any(begin <= each.sent_ns + allowed_ns and each.sent_ns <= end for begin, end in disturbed[each.node])
    ]
    return max(_by_node(found).values(), key=len, default=[])


def _judge_ignored(recording: Recording, ignored: list[Request]) -> CheckResult:
    """Return that a node did not answer; where it wrote answers that no client can use, what is wrong with them."""
    node = ignored[0].node
    if unreadable := _unreadable(recording, node):
        return _wrote(unreadable[0], f"an unreadable line: {unreadable[0].fields['why']}")
    if astray := [event for event in runner_events(recording, "never-asked") if event.node == node]:
        return _wrote(astray[0], "answers whose in_reply_to is not the msg_id of a request.")
    return silence(recording, ignored, f"{len(ignored)} requests, although no fault was near")


def _wrote(event: Event, what: str) -> CheckResult:
    line = Evidence(f"{event.node} wrote {event.fields['line']} {at(event.time)}")
    return violated(f"{event.node} sent {what}", line)


def _unreadable(recording: Recording, node: str) -> list[Event]:
    """Return the lines of a node that were meant as messages, but which no client can read."""
    lines = [event for event in runner_events(recording, "malformed-line") if event.node == node]
    return [event for event in lines if str(event.fields.get("line", "")).startswith("{")]


def _ignored(recording: Recording, requests: list[Request], end_ns: int) -> list[Request]:
    """Return one node's requests that it never answered, although it had the time and no fault was near."""
    if any(row.why == "loss" for row in recording.messages()):
        return []
    troubles = _troubles(recording, requests)
    worst = _most_in_vain(requests, MAX_ANSWER_NS, end_ns, dict.fromkeys(recording.declared.nodes, troubles))
    return worst if len(worst) >= MIN_IGNORED else []


def _troubles(recording: Recording, requests: list[Request]) -> list[Span]:
    """Return when faults, or nodes that were down, may have kept any node from answering.

    That lasts until each node has answered each type of request again. The check `progress` bounds this time.
    """
    faults = [(one.start_ns, one.end_ns) for one in occurrences(recording, NEVER)]
    down = (one for times in downtimes_of(recording).values() for one in times if one.is_death)
    answered: dict[tuple[str, str], list[int]] = defaultdict(list)
    for each in requests:
        if each.answered_ns is not None:
            answered[each.node, each.type].append(each.sent_ns)

    def recovered_ns(end_ns: int) -> int:
        again = (next((time for time in times if time >= end_ns), NEVER) for times in answered.values())
        return max([end_ns + RECOVERY_NS, *again])

    spans = [*faults, *((one.died_ns, one.ready_ns) for one in down)]
    return [(begin_ns, recovered_ns(end_ns)) for begin_ns, end_ns in spans]


def _by_node(requests: Iterable[Request]) -> dict[str, list[Request]]:
    found: dict[str, list[Request]] = defaultdict(list)
    for request in requests:
        found[request.node].append(request)
    return found


def silence(recording: Recording, requests: list[Request], which: str) -> CheckResult:
    """Report that a node never answered these requests. `which` says what they are."""
    first = requests[0]
    return overdue(
        f'{first.node} never answered {which}. The first was "{first.type}" {at(first.sent_ns)}.',
        *(
            Evidence(f"{each.node} read a {each.type} {at(each.sent_ns)}", node=each.node)
            for each in requests[:MAX_SHOWN]
        ),
        since_ns=first.sent_ns,
        waits_for=(),
        needs_ns=0,  # These requests have had their time.
        until_ns=max(recording.declared.end_ns, recording.operations[-1].time),
    )
