"""The clients of a run: they send the workload's operations and record how each one ends.

A client belongs to one node, shares that node's side of a partition, and has one operation under way at a time.

With a `rate` the loop is open. Operations are due at times that the seed chooses, at one node after the other. Beyond
`max_clients`, they wait in a backlog. One that cannot be sent within the timeout fails with the error `not-sent`.

    _arrive --> _submit --> _invoke --> receive or _time_out --> _complete --> _assign_next

Without a `rate` the loop is closed: a client sends its next operation when the last one has ended.

An operation without an answer may still take effect later. As in Jepsen, its result is `info`, and the client
continues as a new process.

Besides this load, clients send *probes*, which test the system around a fault and count in no metric, and *final
reads*, which show the checks what the system has kept in the end.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from itertools import cycle
from typing import Any, NamedTuple, Protocol

import msgspec

from chaosctl.experiment.model import Workload as WorkloadTable
from chaosctl.history.records import NOT_SENT, Operation
from chaosctl.node.messages import ErrorCode
from chaosctl.node.seeds import stream
from chaosctl.workloads.arrivals import arrivals
from chaosctl.workloads.client_pool import Client, ClientPool, Pending
from chaosctl.workloads.operation_log import OperationLog, Sender
from chaosctl.workloads.replies import outcome_of, outcome_without_reply
from chaosctl.workloads.workload import Invocation, Outcome, Workload

RETRY_PAUSE_NS = 5_000_000
"""A client that is refused without a hint waits this long before it tries the next node."""

BACKOFF_NS = 200_000_000
"""The nth retry of an operation waits n times as long."""

MAX_LAG_NS = 100_000_000
"""If chaosctl gets to an operation later than this after it was due, it has not kept the rate."""

MAX_OVERHEAD_NS = 5_000_000
"""Latency leaves out at most this much of chaosctl's own time. A longer stall may hide one of the service."""

MAX_WAIT_SHARE = 0.9
"""Share of the timeout that an operation may wait for a client. The rest is for its answer."""

# Reasons why an operation was not sent, as the history gives them.
BEHIND = "chaosctl could not keep the rate"
NO_CLIENT = "all clients were busy (workload.max_clients)"
SILENT_NODE = "the node had stopped answering"


class Clients:
    """Drives all clients of a run. `nodes` are the nodes that serve clients.

    Attributes:
        tally: Counts of the operations so far.
        probes: The number of probes that have not ended.
        unanswered_finals: The reads of the last `send_finals` that must be sent again.
        on_outcome: Callbacks for each operation that was sent: `(invocation, first_node, sent_ns, outcome_row)`.
        is_shed: If set, an operation of the load for which `is_shed(invocation, node)` holds fails without being sent.

    """

    def __init__(self, table: WorkloadTable, workload: Workload, nodes: tuple[str, ...], wire: Wire, seed: int) -> None:
        self._table = table
        self._workload = workload
        self._nodes = nodes
        self._wire = wire
        self._seed = seed
        self._random = stream(seed, "workload")
        self._timeout_ns = round(table.timeout * 1e9)
        self._log = OperationLog(workload, wire.now_ns, wire.operation)
        regular_count = max(table.client_count(len(nodes)), len(nodes))  # Every node needs one.
        self._pool = ClientPool(nodes, regular_count, table.max_clients)

        self._is_loading = False
        self._backlogs: defaultdict[str, deque[Due]] = defaultdict(deque)
        self._finals: deque[Invocation] = deque()
        self._last_reply_ns: defaultdict[str, int] = defaultdict(int)
        self._silent_nodes: set[str] = set()  # They have answered nothing for a whole timeout.

        self.tally = self._log.tally
        self.probes = 0
        self.unanswered_finals: list[Invocation] = []
        self.on_outcome: list[Callable[[Invocation, str, int, Operation], None]] = []
        self.is_shed: Callable[[Invocation, str], bool] | None = None

    # The stages of a run.

    def begin(self) -> None:
        """Start the load, at time 0."""
        if self._table.script or self._table.rate == 0:
            return
        self._is_loading = True
        if self._table.rate is None:
            self._start_closed_loop()
        else:
            self._start_open_loop(self._table.rate)

    def script(self, invocation: Invocation) -> None:
        """Send one operation now. If it names no node, the nodes take turns."""
        node = self._nodes[self.tally.invoked % len(self._nodes)]
        self._submit(Due(invocation, self._wire.now_ns()), node)

    def end_load(self) -> None:
        """Stop generating operations. Those under way may still end."""
        self._is_loading = False

    def probe(self, invocation: Invocation, node: str) -> None:
        """Send one operation now, from a client of this node. During the load, metrics ignore it."""
        invocation = msgspec.structs.replace(invocation, probe=self._is_loading)
        if invocation.probe:
            self.probes += 1
        self._submit(Due(invocation, self._wire.now_ns()), node if node in self._nodes else self._nodes[0])

    def send_finals(self, reads: list[Invocation]) -> None:
        """Send final reads once, one after another on each client of the experiment file.

        Those without an answer end in `unanswered_finals`. After one of them, the rest for that node go there unsent.
        """
        self.unanswered_finals = []
        self._finals.extend(reads)
        for client in self._pool.regulars:
            if self._finals and client.pending is None:
                self._pool.acquire_regular(client)
                self._assign_next(client)

    @property
    def is_quiet(self) -> bool:
        """Whether no operation is under way and none is left to send."""
        return not self._finals and not self._pool.pending()

    def waits_since(self, time_ns: int) -> bool:
        """Return whether an operation that was sent by then is still under way."""
        return any(pending.sent_ns <= time_ns for pending in self._pool.pending())

    # What the router reports and asks.

    def of(self, client_id: str) -> Client | None:
        """Return the client that has or had this name on the network."""
        return self._pool.find(client_id)

    def receive(self, client_id: str, body: bytes) -> bool:
        """Take a reply. Return False if the client no longer waits for it."""
        reply = msgspec.json.decode(body)
        pending = self._find_pending(client_id, reply.get("in_reply_to"))
        if pending is None:
            return False
        outcome = outcome_of(self._workload, pending.invocation, reply)
        if outcome.type != "info":
            self._last_reply_ns[pending.node] = self._wire.now_ns()
            self._silent_nodes.discard(pending.node)
        is_redirected = outcome.type == "fail" and self._redirect(pending, reply)
        if not is_redirected:
            self._complete(pending, outcome, pending.overhead_ns)
        return True

    def adapter_was_asked(self, client_id: str) -> None:
        """Note that a request has crossed the network. A later copy only makes the overhead seem smaller."""
        client = self._pool.find(client_id)
        if client is not None and client.pending is not None:
            client.pending.delivered_ns = self._wire.now_ns()

    def adapter_answered(self, client_id: str, msg_id: int | None, service_ns: int) -> None:
        """Note chaosctl's overhead, before an answer enters the network. The service took `service_ns` for it."""
        if pending := self._find_pending(client_id, msg_id):
            adapter_ns = max(0, self._wire.now_ns() - pending.delivered_ns - service_ns)
            pending.overhead_ns = min(pending.lag_ns + adapter_ns, MAX_OVERHEAD_NS)

    def has_asked(self, client_id: str, msg_id: int | None) -> bool:
        """Return whether this client may have sent a request with that msg_id."""
        client = self._pool.find(client_id)
        if client is None or client.id != client_id:
            return True  # The msg_ids of former processes are not kept.
        return msg_id is not None and 0 < msg_id <= client.msg_id

    def node_died(self, node: str) -> None:
        """With `hang_up`, end the operations that the node had received."""
        if not self._table.hang_up:
            return
        for pending in self._pending_at(node):
            if not pending.found_node_down:
                self._give_up(pending, "connection-broken")

    def connection_broke(self, client_id: str, msg_id: int | None) -> None:
        """End the operation whose request or answer a reset has lost."""
        if pending := self._find_pending(client_id, msg_id):
            self._give_up(pending, "connection-broken")

    def node_was_dead(self, client_id: str, msg_id: int | None) -> None:
        """With `hang_up`, note that the only copy of a request reached a node that was down."""
        pending = self._find_pending(client_id, msg_id)
        if self._table.hang_up and pending is not None:
            pending.found_node_down = True

    def node_is_back(self, node: str) -> None:
        """End the operations that were sent to a node while it was down."""
        for pending in self._pending_at(node):
            if pending.found_node_down:
                self._give_up(pending)

    # From the time an operation is due until a client has it.

    def _start_closed_loop(self) -> None:
        client_count = self._table.client_count(len(self._nodes))
        for client in self._pool.regulars[:client_count]:
            self._pool.acquire_regular(client)
            self._assign_next(client)

    def _start_open_loop(self, rate: float) -> None:
        times = arrivals(rate / self._table.burst, stream(self._seed, "arrivals"))
        per_node = len(self._pool.regulars) // len(self._nodes)  # Every node gets the same share of the load.
        self._schedule_arrival(times, cycle(self._pool.regulars[: per_node * len(self._nodes)]))

    def _schedule_arrival(self, times: Iterator[int], turns: Iterator[Client]) -> None:
        due_ns = next(times)

        def arrive() -> None:
            if self._is_loading:
                self._schedule_arrival(times, turns)
                for _ in range(self._table.burst):
                    self._arrive(due_ns, next(turns))

        self._wire.call_at(due_ns, arrive)

    def _arrive(self, due_ns: int, turn: Client) -> None:
        """Choose the operation that is due at the node whose turn it is."""
        invocation = self._workload.next(turn.number, self._random)
        if invocation is None:
            return
        lag_ns = self._wire.now_ns() - due_ns
        due = Due(invocation, due_ns, lag_ns)
        if lag_ns > min(MAX_LAG_NS, self._timeout_ns):
            self.tally.lagged += 1
        self.tally.max_lag_ns = max(self.tally.max_lag_ns, lag_ns)

        if lag_ns > self._timeout_ns:
            self._skip(due, turn.home, BEHIND)
        elif self._should_shed(invocation, turn.home):
            self._skip(due, turn.home, SILENT_NODE)
        else:
            self._submit(due, turn.home)

    def _should_shed(self, invocation: Invocation, node: str) -> bool:
        """Return whether to drop an operation.

        A silent node gets one operation of `Workload.ambiguous` at a time. That is enough to notice its return.
        """
        is_limited = invocation.f in self._workload.ambiguous and node in self._silent_nodes
        if is_limited and any(pending.invocation.f == invocation.f for pending in self._pending_at(node)):
            return True
        return self.is_shed is not None and self.is_shed(invocation, node)

    def _submit(self, due: Due, home: str) -> None:
        """Give an operation to a client of the node that it names, or else of `home`."""
        if due.invocation.node in self._nodes:
            home = due.invocation.node
        client = self._pool.acquire(home)
        if client is None:
            self._backlogs[home].append(due._replace(lag_ns=0))  # On time, it would only have waited longer.
        else:
            self._invoke(client, due)

    def _skip(self, due: Due, home: str, why: str) -> None:
        """Record an operation that was due but is not sent. It has failed for certain."""
        sender = self._pool.new_sender()
        node = due.invocation.node or home
        self._log.invoked(sender, node, due.invocation, due.time_ns)
        self._record_outcome(sender, node, due.invocation, Outcome("fail", error=[NOT_SENT, why]))

    def _assign_next(self, client: Client) -> None:
        """Give a free client its next operation, or return it to the pool."""
        now_ns = self._wire.now_ns()
        backlog = self._backlogs[client.home]
        while backlog and now_ns - backlog[0].time_ns > MAX_WAIT_SHARE * self._timeout_ns:
            self._skip(backlog.popleft(), client.home, NO_CLIENT)

        is_closed_loop = self._is_loading and self._table.rate is None and not client.is_spare
        if backlog:
            self._invoke(client, backlog.popleft())
        elif self._finals:
            self._invoke(client, Due(self._finals.popleft(), now_ns))
        elif is_closed_loop and (invocation := self._workload.next(client.number, self._random)):
            self._invoke(client, Due(invocation, now_ns))
        else:
            self._pool.release(client)

    # From sending an operation until it ends.

    def _invoke(self, client: Client, due: Due) -> None:
        node = due.invocation.node or client.home
        now_ns = self._wire.now_ns()
        # A whole timeout from now: an answer that is too late for availability still helps the checks.
        timer = self._wire.call_at(now_ns + self._timeout_ns, lambda: self._time_out(client))
        client.pending = Pending(client, due.invocation, node, now_ns, timer.cancel, due.lag_ns)
        self._log.invoked(client.sender, node, due.invocation, due.time_ns)
        self._send(client.pending)

    def _send(self, pending: Pending) -> None:
        pending.client.msg_id += 1
        pending.found_node_down = False
        body = self._workload.request(pending.invocation) | {"msg_id": pending.client.msg_id}
        if pending.invocation.extra:
            body |= pending.invocation.extra
        self._wire.send(pending.client.id, pending.node, body)

    def _redirect(self, pending: Pending, refusal: dict[str, Any]) -> bool:
        """With `retry = "elsewhere"`, send a refused operation to another node. Return whether it goes on."""
        may_move = self._table.options.get("retry") == "elsewhere" and pending.invocation.node is None
        if not may_move or refusal.get("code") != ErrorCode.TEMPORARILY_UNAVAILABLE:
            return False
        leader = refusal.get("leader")
        if leader in self._nodes and leader != pending.node:
            pending.node = leader
            self._send(pending)
            return True
        return self._try_next_node(pending)

    def _try_next_node(self, pending: Pending) -> bool:
        """Send an operation to the next node after a pause. Return False if it would time out before that."""
        resend_ns = self._wire.now_ns() + RETRY_PAUSE_NS
        if resend_ns >= pending.sent_ns + self._timeout_ns:
            return False
        position = self._nodes.index(pending.node)
        pending.node = self._nodes[(position + 1) % len(self._nodes)]
        client_id, msg_id = pending.client.id, pending.client.msg_id

        def resend() -> None:
            if self._find_pending(client_id, msg_id) is pending:  # It may have ended during the pause.
                self._send(pending)

        self._wire.call_at(resend_ns, resend)
        return True

    def _time_out(self, client: Client) -> None:
        pending = client.pending
        assert pending is not None, "the end of an operation cancels its timeout"
        if not pending.found_node_down and self._last_reply_ns[pending.node] <= pending.sent_ns:
            self._silent_nodes.add(pending.node)
        self._give_up(pending)

    def _give_up(self, pending: Pending, error: str = "net-timeout") -> None:
        if pending.found_node_down:
            self._complete(pending, Outcome("fail", error=["connection-refused"]))
        else:
            self._complete(pending, outcome_without_reply(self._workload, pending.invocation, error))

    def _complete(self, pending: Pending, outcome: Outcome, overhead_ns: int = 0) -> None:
        """Record the end of an operation, and free its client."""
        client = pending.client
        invocation = pending.invocation
        pending.cancel_timeout()
        row = self._record_outcome(client.sender, pending.node, invocation, outcome, overhead_ns)
        for callback in self.on_outcome:
            callback(invocation, invocation.node or client.home, pending.sent_ns, row)

        if self._is_loading and not row.is_answer:
            retry = self._workload.retry(invocation)
            if retry is not None:
                self._schedule_retry(retry, client.home)

        client.pending = None
        client.msg_id += 1  # A late reply to this operation must not match the next one.
        if outcome.type == "info":
            self._pool.renew(client)
        self._assign_next(client)

    def _schedule_retry(self, invocation: Invocation, home: str) -> None:
        """Send an operation again after a pause. Metrics count only the first attempt, so retries hide no outage."""
        retry = msgspec.structs.replace(invocation, probe=True, retries=invocation.retries + 1)
        due = Due(retry, self._wire.now_ns() + retry.retries * BACKOFF_NS)

        def submit() -> None:
            if self._is_loading:
                self._submit(due, home)

        self._wire.call_at(due.time_ns, submit)

    def _record_outcome(
        self, sender: Sender, node: str, invocation: Invocation, outcome: Outcome, overhead_ns: int = 0
    ) -> Operation:
        """Record how an operation ended, and queue the final read that follows from it, if any."""
        if invocation.probe and not invocation.retries:
            self.probes -= 1
        next_final = self._workload.ended(invocation, outcome)
        row = self._log.completed(sender, node, invocation, outcome, overhead_ns)
        if invocation.final:
            self._end_final_read(invocation, row)
        if next_final is not None:
            self._finals.append(next_final)
        return row

    def _end_final_read(self, read: Invocation, row: Operation) -> None:
        """Count an answer. Without one, postpone all final reads of the same node."""
        if row.type == "ok" or (row.refused and read.f in self._workload.exclusive):
            self.tally.final_answers += 1
            return
        if read.node:
            self.unanswered_finals += [other for other in self._finals if other.node == read.node]
            self._finals = deque(other for other in self._finals if other.node != read.node)
        self.unanswered_finals.append(read)  # Last, so that it cannot block the others again.

    def _find_pending(self, client_id: str, msg_id: int | None) -> Pending | None:
        """Return the operation that waits for a reply to this message, if any."""
        client = self._pool.find(client_id)
        if client is None or client.id != client_id or client.msg_id != msg_id:
            return None
        return client.pending

    def _pending_at(self, node: str) -> list[Pending]:
        return [pending for pending in self._pool.pending() if pending.node == node]


class Wire(Protocol):
    """The clock, the network and the history, as clients use them."""

    def now_ns(self) -> int:
        """Return the run's time."""

    def call_at(self, time_ns: int, action: Callable[[], object]) -> Timer:
        """Run an action at that time."""

    def send(self, client: str, dest: str, body: dict[str, Any]) -> None:
        """Send a client's message."""

    def operation(self, row: Operation) -> None:
        """Add a row to the history."""


class Due(NamedTuple):
    """An operation and the time at which it should be sent."""

    invocation: Invocation
    time_ns: int
    lag_ns: int = 0
    """How late chaosctl's timer was for it."""


class Timer(Protocol):
    """An action that `Wire.call_at` has scheduled."""

    def cancel(self) -> None: ...
