"""Whether nodes answer, and in the right form: what a program of the user's own may get wrong first.

The log of messages tells whether a node read a request and never wrote an answer, however long its client waited. So a
slow node is not silent, and no fault of the network makes it so. A fault may still be why a node can't answer: it waits
for another node. Only requests far from all faults prove something against it.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import ClassVar

from chaosctl.checkers.check import at, event_evidence
from chaosctl.history.calls import calls_of
from chaosctl.history.downtimes import NEVER, downtimes_of
from chaosctl.history.events import events_of, runner_events
from chaosctl.history.phases import occurrences
from chaosctl.history.recording import Recording
from chaosctl.history.records import Event
from chaosctl.verdict.result import CheckResult, Evidence, passed, untested, violated

FEWEST = 3
"""Fewer requests without an answer are taken for bad luck."""

FEWEST_LAST = 2
"""Of the last requests of a run fewer are enough for doubt: each client waits for its own until the timeout."""

PATIENCE_NS = 3_000_000_000
"""A node on a busy machine may take so long for an answer, and twice as long as its slowest one in this run."""

RECOVERY_NS = 5_000_000_000
"""So long after a fault a correct node may still be busy with its consequences."""

OF_NODES = frozenset({"clock", "crash", "disk", "pause", "stall"})
"""Kinds of faults that keep a node itself from answering."""

MOST_SHOWN = 3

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
    another one. If a node stops answering after the last fault, the verdict is unknown.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations",)

    def judge(self, recording: Recording) -> CheckResult:
        """Return the verdict on the recording."""
        if malformed := runner_events(recording, "malformed-answer"):
            first = malformed[0]
            shown = [Evidence(f"{event.node}: {event.fields['why']} {at(event.time)}") for event in malformed]
            return violated(f"{first.node} sent a malformed answer: {first.fields['why']}.", *shown[:MOST_SHOWN])
        requests = requests_of(recording)
        end_ns = max(row.time for row in recording.operations)
        if ignored := _ignored(recording, requests, end_ns):
            return _judge_ignored(recording, ignored)
        for asked in _by_node(requests).values():
            last = _last_unanswered(recording, asked, end_ns)
            if len(last) >= FEWEST_LAST:
                return judge_silence(last, f"the last {len(last)} requests", untested)
        if not requests:
            return untested("Nothing was compared: no node read a request.")
        refused = sorted({call.invoked.f for call in calls_of(recording) if call.error == "not-supported"})
        why = f", but does not support {' and '.join(refused)}" if refused else ""
        return passed(f"Every node answered{why}.", requests=len(requests))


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
                why, *(event_evidence(event, "answered too early") for event in early[:MOST_SHOWN]), answers=len(early)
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

    Faults of the network excuse no node: it must not wait for others for ever. Faults of the node itself do. So does a
    client that had given up before the node read its request.
    """
    if not recording.declared.is_simulated:
        return []
    hurt: dict[str, list[Span]] = defaultdict(list)
    for one in occurrences(recording, NEVER):
        for node in one.row.targets if one.row.kind in OF_NODES else ():
            hurt[node].append((one.start_ns, NEVER if one.row.kind == "stall" else one.end_ns))
    for node, times in downtimes_of(recording).items():
        hurt[node] += [(one.died_ns, one.ready_ns) for one in times if one.is_death]
    timeout_ns = round(recording.declared.timeout * 1e9)
    requests = [each for each in requests_of(recording) if each.read_ns < each.sent_ns + timeout_ns]
    # The node may wait for others as long as the client waits for it, or until its own long timeouts are over.
    patience_ns = 2 * timeout_ns + round(recording.declared.longer * 1e9)
    return _most_in_vain(requests, patience_ns, recording.declared.end_ns, hurt)


def _most_in_vain(requests: list[Request], least_ns: int, end_ns: int, hurt: Mapping[str, list[Span]]) -> list[Request]:
    """Return the requests that one node never answered, although it had the time, and no trouble in it.

    It had the time from `least_ns` on, and from twice the time that the slowest answer took.
    """
    slowest_ns = max((each.answered_ns - each.sent_ns for each in requests if each.answered_ns is not None), default=0)
    patience_ns = max(least_ns, 2 * slowest_ns)
    found = [
        each
        for each in requests
        if each.answered_ns is None
        and each.sent_ns + patience_ns <= end_ns
        and not any(begin <= each.sent_ns + patience_ns and each.sent_ns <= end for begin, end in hurt[each.node])
    ]
    return max(_by_node(found).values(), key=len, default=[])


def _judge_ignored(recording: Recording, ignored: list[Request]) -> CheckResult:
    """Return that a node did not answer; where it wrote answers that no client can use, what is wrong with them."""
    node = ignored[0].node
    if unreadable := _unreadable(recording, node):
        return _wrote(unreadable[0], f"an unreadable line: {unreadable[0].fields['why']}")
    if astray := [event for event in runner_events(recording, "never-asked") if event.node == node]:
        return _wrote(astray[0], "answers whose in_reply_to is not the msg_id of a request.")
    return judge_silence(ignored, f"{len(ignored)} requests, although no fault was near", violated)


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
    troubles = _troubles(recording)
    worst = _most_in_vain(requests, PATIENCE_NS, end_ns, dict.fromkeys(recording.declared.nodes, troubles))
    return worst if len(worst) >= FEWEST else []


def _troubles(recording: Recording) -> list[Span]:
    """Return from when to when faults, or nodes that were down, may have kept any node from answering."""
    faults = [(one.start_ns, one.end_ns) for one in occurrences(recording, NEVER)]
    down = (one for times in downtimes_of(recording).values() for one in times if one.is_death)
    spans = [*faults, *((one.died_ns, one.ready_ns) for one in down)]
    return [(begin_ns, end_ns + RECOVERY_NS) for begin_ns, end_ns in spans]


def _last_unanswered(recording: Recording, asked: list[Request], end_ns: int) -> list[Request]:
    """Return a node's last requests if it answered none of them since all faults were over, but had the time to."""
    down = downtimes_of(recording).get(asked[0].node, [])
    changed_ns = [one.died_ns if one.ready_ns == NEVER else one.ready_ns for one in down]
    healed_ns = [row.time for row in recording.faults if row.phase == "healed"]
    whole_ns = max([*changed_ns, *healed_ns], default=0)
    answered_ns = max((each.sent_ns for each in asked if each.answered_ns is not None), default=-1)
    latest_ns = end_ns - round(recording.declared.timeout * 1e9)
    return [each for each in asked if max(whole_ns, answered_ns + 1) <= each.sent_ns <= latest_ns]


def _by_node(requests: Iterable[Request]) -> dict[str, list[Request]]:
    found: dict[str, list[Request]] = defaultdict(list)
    for request in requests:
        found[request.node].append(request)
    return found


def judge_silence(requests: list[Request], which: str, judged: Callable[..., CheckResult]) -> CheckResult:
    """Return the verdict on a node that never answered these requests. `which` tells in words what they are."""
    first = requests[0]
    shown = [Evidence(f"{each.node} read a {each.type} {at(each.sent_ns)}") for each in requests[:MOST_SHOWN]]
    return judged(f'{first.node} never answered {which}. The first was "{first.type}" {at(first.sent_ns)}.', *shown)
