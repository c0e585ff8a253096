"""Checks that nodes answer their clients at all, in the right form, and only after their disk has the change.

The module has three rules:

- `answers` fails if an answer is malformed, or if a node ignores requests while no fault is near.
- `silence_in_simulation` is a stricter form of that rule, which the check `progress` applies to simulated nodes.
- `durable-answers` fails if a node reports that it answered before its disk had the change.

A client's timeout does not show that a node was silent: the node may be slow, or the network may drop its answer. So
the first two rules search the message log for requests that a node read, and to which no node ever wrote an answer.

A node is *disturbed* while a fault or a downtime may keep it from answering. A request is *ignored* if it has no answer
although its node had enough undisturbed time. For example, a node violates `answers` if it answers every write of a run
without faults, but none of the reads.
"""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from sys import intern
from typing import ClassVar

from chaosctl.checkers.evidence import MAX_EXAMPLES, at_time, count_text, event_evidence
from chaosctl.history.downtimes import downtimes_of
from chaosctl.history.event_types.runner import MalformedAnswer, MalformedLine, NeverAsked, Problem
from chaosctl.history.event_types.storage import AnsweredEarly
from chaosctl.history.events import events_of
from chaosctl.history.phases import fault_periods
from chaosctl.history.recording import Recording
from chaosctl.history.records import END_OF_TIME
from chaosctl.history.spans import Span
from chaosctl.units import NS_PER_S
from chaosctl.verdict.advice import too_few_operations
from chaosctl.verdict.result import CheckResult, Evidence, overdue, passed, violated

MIN_IGNORED_REQUESTS = 3
"""`Answers` fails only if one node has ignored at least this many requests."""

MAX_ANSWER_NS = 3 * NS_PER_S
"""How long an answer may take on a busy machine."""

RECOVERY_NS = 5 * NS_PER_S
"""For this long after a fault, a correct node may still be unable to answer."""

NODE_FAULTS = frozenset({"clock", "crash", "disk", "pause", "stall"})
"""The kinds of faults that hinder a node itself, and not its network."""


class Answers:
    """Every node answers each request that it reads, in the right form.

    chaosctl always checks this for your own nodes. Requests near a fault do not count, because the node may wait for
    another one.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations",)

    def judge(self, recording: Recording) -> CheckResult:
        if malformed := events_of(recording, MalformedAnswer):
            evidence = (
                Evidence(f"{event.node}: {event.why} {at_time(event.time)}") for event in malformed[:MAX_EXAMPLES]
            )
            return violated(f"{malformed[0].node} sent a malformed answer: {malformed[0].why}.", *evidence)

        requests = _delivered_requests(recording)
        if not requests:
            return too_few_operations(recording, "Nothing was compared: no node read a request.")
        ignored = _ignored_without_faults(recording, requests)
        if len(ignored) < MIN_IGNORED_REQUESTS:
            return passed("Every node answered.", requests=len(requests))
        if unusable_output := _find_unusable_output(recording, ignored[0].node):
            return unusable_output
        return _report_silence(recording, ignored, "no fault was near")


class DurableAnswers:
    """A node answers a request only after its disk has everything that the request changed.

    Otherwise, a crash could undo what the node has confirmed. The nodes report this themselves, even without a crash.
    """

    needs: ClassVar[tuple[str, ...]] = ("operations",)

    def judge(self, recording: Recording) -> CheckResult:
        if early := events_of(recording, AnsweredEarly):
            why = f'{early[0].node} answered "{early[0].answer}" before its disk had what the request changed.'
            evidence = (event_evidence(event, "answered too early") for event in early[:MAX_EXAMPLES])
            return violated(why, *evidence, answers=len(early))
        return passed("Every answer came after the sync.")


def silence_in_simulation(recording: Recording) -> CheckResult | None:
    """Find a simulated node that was running but never answered a request.

    This is stricter than `Answers`: a node must not wait for others forever, so requests during network faults count.
    They do not count during a fault of the node itself, or if the client gave up before the node read them.
    """
    if not recording.info.is_simulated:
        return None
    disturbed = _node_fault_spans(recording)
    timeout_ns = round(recording.info.timeout * NS_PER_S)
    requests = [request for request in _delivered_requests(recording) if request.read_ns < request.sent_ns + timeout_ns]

    # Before it gives up and answers, a node may wait for other nodes. It gets twice the client's timeout for that.
    # `extra_recovery_s` adds the time that long timeouts, a slow network or slow disks in this experiment may cost.
    allowed_ns = 2 * timeout_ns + round(recording.info.extra_recovery_s * NS_PER_S)
    ignored = _ignored_by_worst_node(requests, allowed_ns, recording.info.end_ns, disturbed)
    if not ignored:
        return None
    return _report_silence(recording, ignored, "it was running")


# Which requests went unanswered.


@dataclass(slots=True)
class _Request:
    """A client's request to a node, as the message log shows it."""

    node: str
    type: str
    sent_ns: int
    read_ns: int = 0
    """When the node read it. This is set in every request that `_delivered_requests` returns."""
    answered_ns: int | None = None
    """When a node wrote the first answer, whether or not that reached the client."""


def _delivered_requests(recording: Recording) -> list[_Request]:
    """Return the requests of clients that reached a node, each with the time of its first answer.

    The log has one row when a message is sent, and another when it is delivered. Only the first names the sender, in
    `process`.
    """
    nodes = set(recording.info.nodes)
    in_transit: dict[int, _Request] = {}  # By the ID in the message log.
    unanswered: dict[tuple[str, int | None], _Request] = {}  # By client and `msg_id`.
    delivered: list[_Request] = []
    for row in recording.messages():
        if row.status == "delivered" and row.id in in_transit:
            arrived = in_transit.pop(row.id)
            arrived.read_ns = row.time
            delivered.append(arrived)
        elif row.status != "sent" or (row.dest in nodes and row.process in nodes):
            continue  # Another delivery, a drop, or a message between two nodes.
        elif row.dest in nodes and row.in_reply_to is None:
            sent = _Request(intern(row.dest), intern(row.type), row.time)  # Shared names halve the memory.
            in_transit[row.id] = sent
            unanswered[row.process, row.msg_id] = sent
        elif request := unanswered.pop((row.dest, row.in_reply_to), None):
            request.answered_ns = row.time  # Any node may answer, because requests can be forwarded.
    return delivered


def _node_fault_spans(recording: Recording) -> defaultdict[str, list[Span]]:
    """Return when each node was down, or the target of one of NODE_FAULTS."""
    spans: defaultdict[str, list[Span]] = defaultdict(list)
    for fault in fault_periods(recording, END_OF_TIME):
        if fault.row.kind in NODE_FAULTS:
            # A stall holds one task of a node, and can outlast the fault's own period. So the node may stay silent.
            end_ns = END_OF_TIME if fault.row.kind == "stall" else fault.end_ns
            for node in fault.row.targets:
                spans[node].append((fault.start_ns, end_ns))
    for node, downtimes in downtimes_of(recording).items():
        spans[node] += [(down.died_ns, down.ready_ns) for down in downtimes if down.is_death]
    return spans


def _ignored_without_faults(recording: Recording, requests: list[_Request]) -> list[_Request]:
    """Return the requests that one node ignored while no fault can have disturbed any node."""
    if any(row.why == "loss" for row in recording.messages()):
        return []  # A node may wait for a message that the network lost.
    disturbed = dict.fromkeys(recording.info.nodes, _disturbed_spans(recording, requests))
    end_ns = max(row.time for row in recording.operations)
    return _ignored_by_worst_node(requests, MAX_ANSWER_NS, end_ns, disturbed)


def _disturbed_spans(recording: Recording, requests: list[_Request]) -> list[Span]:
    """Return when a fault or a downtime may have kept any node from answering.

    A system needs time to recover, so each interval lasts at least RECOVERY_NS longer than its fault. It also lasts
    until every node has again answered each type of request that it answers at all. If a node never does, the interval
    never ends and this check allows the silence. The check `progress` reports a system that does not recover.
    """
    # By node and type of request: when the requests that got an answer were sent.
    answered_sent_ns: defaultdict[tuple[str, str], list[int]] = defaultdict(list)
    for request in requests:
        if request.answered_ns is not None:
            answered_sent_ns[request.node, request.type].append(request.sent_ns)

    def recovered_ns(end_ns: int) -> int:
        latest_ns = end_ns + RECOVERY_NS
        for times in answered_sent_ns.values():
            first_served_ns = next((time for time in times if time >= end_ns), END_OF_TIME)
            latest_ns = max(latest_ns, first_served_ns)
        return latest_ns

    spans = [(fault.start_ns, fault.end_ns) for fault in fault_periods(recording, END_OF_TIME)]
    for downtimes in downtimes_of(recording).values():
        spans += [(down.died_ns, down.ready_ns) for down in downtimes if down.is_death]
    return [(start_ns, recovered_ns(end_ns)) for start_ns, end_ns in spans]


def _ignored_by_worst_node(
    requests: list[_Request], allowed_ns: int, end_ns: int, disturbed: Mapping[str, list[Span]]
) -> list[_Request]:
    """Return the unanswered requests of the node that has the most.

    A request counts only if its node had `allowed_ns` to answer it, without a disturbance and before `end_ns`. If the
    run shows that answers can be slow, the node gets more: twice the time of the slowest answer. Otherwise an answer
    that is only slow would look like one that never comes.
    """
    latencies = (request.answered_ns - request.sent_ns for request in requests if request.answered_ns is not None)
    allowed_ns = max(allowed_ns, 2 * max(latencies, default=0))

    ignored: defaultdict[str, list[_Request]] = defaultdict(list)
    for request in requests:
        due_ns = request.sent_ns + allowed_ns
        if request.answered_ns is not None or due_ns > end_ns:
            continue
        was_disturbed = any(start <= due_ns and request.sent_ns <= end for start, end in disturbed[request.node])
        if not was_disturbed:
            ignored[request.node].append(request)
    return max(ignored.values(), key=len, default=[])


# Reports.


def _find_unusable_output(recording: Recording, node: str) -> CheckResult | None:
    """Explain a node's silence by answers that it wrote, but that could not reach a client."""

    def finding(problem: Problem, output: str) -> CheckResult:
        return violated(f"{node} sent {output}", Evidence(f"{node} wrote {problem.line} {at_time(problem.time)}"))

    for malformed in events_of(recording, MalformedLine):
        if malformed.node == node and malformed.line.startswith("{"):  # Other lines are stray logging.
            return finding(malformed, f"an unreadable line: {malformed.why}")
    for unmatched in events_of(recording, NeverAsked):
        if unmatched.node == node:
            return finding(unmatched, "answers whose in_reply_to is not the msg_id of a request.")
    return None


def _report_silence(recording: Recording, ignored: list[_Request], circumstance: str) -> CheckResult:
    """Report the ignored requests of one node. `circumstance` says why it should have answered."""
    first = ignored[0]
    why = (
        f"{first.node} never answered {count_text(len(ignored), 'request')}, although {circumstance}. "
        f'The first was "{first.type}" {at_time(first.sent_ns)}.'
    )
    evidence = [
        Evidence(f"{first.node} read a {request.type} {at_time(request.sent_ns)}", node=first.node)
        for request in ignored[:MAX_EXAMPLES]
    ]
    return overdue(
        why,
        *evidence,
        since_ns=first.sent_ns,
        waits_for=(),
        needs_ns=0,  # No more time is needed: a request counts as ignored only after it has had enough.
        until_ns=max(recording.info.end_ns, recording.operations[-1].time),
    )
