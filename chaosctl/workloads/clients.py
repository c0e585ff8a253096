"""The clients of a run: they send the workload's operations and record how each one ends.

A client belongs to one node, shares that node's side of a partition, and has one operation under way at a time.

With a `rate` the loop is open. Operations are due at times that the seed chooses, at one node after the other. If all
clients of that node are busy, chaosctl adds one, so a node that hangs keeps its share of the demand. Beyond
`max_clients`, operations wait for a client. One that cannot be sent within the timeout fails with the error `not-sent`.

Without a `rate` the loop is closed: a client sends its next operation when the last one has ended.

An operation without an answer may still take effect later. As in Jepsen, its result is `info`, and the client
continues as a new process.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from itertools import count, cycle
from typing import Any, NamedTuple, Protocol

import msgspec

from chaosctl.experiment.model import Workload as WorkloadTable
from chaosctl.history.records import NOT_SENT, Operation
from chaosctl.node.messages import ErrorCode
from chaosctl.node.seeds import stream
from chaosctl.workloads.arrivals import arrivals
from chaosctl.workloads.replies import outcome_of, outcome_without_reply
from chaosctl.workloads.workload import Invocation, Outcome, Workload

RETRY_PAUSE_NS = 5_000_000
"""A client that is refused without a hint waits this long before it tries the next node."""

BACKOFF_NS = 200_000_000
"""The nth retry of an operation waits n times as long."""

MAX_LAG_NS = 100_000_000
"""If chaosctl gets to an operation later than this after it was due, it has not kept the rate."""

MAX_WAIT_SHARE = 0.9
"""Share of the timeout that an operation may wait for a client. The rest is for its answer."""

# Reasons why an operation was not sent, as the history gives them.
BEHIND = "chaosctl could not keep the rate"
NO_CLIENT = "all clients were busy (workload.max_clients)"
SILENT_NODE = "the node had stopped answering"


class Wire(Protocol):
    """The clock, the network and the history, as clients use them."""

    def now_ns(self) -> int:
        """Return the run's time."""

    def call_at(self, time_ns: int, action: Callable[[], object]) -> Any:
        """Run an action at that time, and return a timer with a `cancel` method."""

    def send(self, client: str, dest: str, body: dict[str, Any]) -> None:
        """Send a client's message."""

    def operation(self, row: Operation) -> None:
        """Add a row to the history."""


class Due(NamedTuple):
    """An operation and the time at which it should be sent."""

    invocation: Invocation
    time_ns: int


class Client(msgspec.Struct, eq=False):
    """One client, and the operation that it waits for."""

    number: int
    process: int
    home: str
    msg_id: int = 0
    node: str = ""
    """The node that it asked last."""
    invocation: Invocation | None = None
    timer: Any = None
    deadline_ns: int = 0
    is_refused: bool = False
    """Whether its request reached only a node that was down, and so cannot take effect."""

    @property
    def id(self) -> str:
        """Its name on the network, which changes with its process."""
        return f"c{self.process + 1}"


class Pool(msgspec.Struct):
    """The clients of one node."""

    size: int = 0
    idle: deque[Client] = msgspec.field(default_factory=deque)
    """Idle clients of the experiment file. They take turns."""
    spare: list[Client] = msgspec.field(default_factory=list)
    """Idle clients that chaosctl added. They are used last, because session checks need long sessions."""
    backlog: deque[Due] = msgspec.field(default_factory=deque)


class Tally(msgspec.Struct):
    """Counts of the operations so far. Final reads count only in `final_answers`."""

    invoked: int = 0
    answered: int = 0
    final_answers: int = 0
    lagged: int = 0
    """Operations that chaosctl got to more than MAX_LAG_NS, or a whole timeout, after they were due."""
    max_lag_ns: int = 0
    outcomes: dict[str, int] = msgspec.field(default_factory=lambda: {"ok": 0, "fail": 0, "info": 0})


class Clients:
    """All clients of a run. `nodes` are the nodes that serve clients."""

    def __init__(self, table: WorkloadTable, workload: Workload, nodes: tuple[str, ...], wire: Wire, seed: int) -> None:
        self.tally = Tally()
        self.probes = 0
        """Probes beside the load that have not ended."""
        self.unanswered_finals: list[Invocation] = []
        self.on_outcome: list[Callable[[Invocation, str, int, Operation], None]] = []
        """Called with each operation that was sent, the node that was asked first, when, and how it ended."""
        self.is_shed: Callable[[Invocation, str], bool] | None = None
        """Returns whether a node is known to fail an operation of the load, which then fails without being sent."""
        self._table, self._workload, self._nodes, self._wire = table, workload, nodes, wire
        self._seed, self._random = seed, stream(seed, "workload")
        self._timeout_ns = round(table.timeout * 1e9)
        self._is_loading = False
        self._rows, self._processes = count(), count()
        self._pools = {node: Pool() for node in nodes}
        self._clients: list[Client] = []
        self._by_id: dict[str, Client] = {}  # Former names too: late answers are still addressed to them.
        self._finals: deque[Invocation] = deque()
        self._last_reply_ns: defaultdict[str, int] = defaultdict(int)
        self._silent: set[str] = set()  # Nodes that have answered nothing for a whole timeout.
        # The first clients are the regular ones of the experiment file. Those added later are spares.
        self._regular_count = max(table.client_count(len(nodes)), len(nodes))
        for number in range(self._regular_count):
            client = self._add_client(nodes[number % len(nodes)])
            self._pools[client.home].idle.append(client)

    # The stages of a run.

    def begin(self) -> None:
        """Start the load, at time 0."""
        table = self._table
        self._is_loading = not table.script and table.rate != 0
        if self._is_loading and table.rate:
            times = arrivals(table.rate / table.burst, stream(self._seed, "arrivals"))
            whole_rounds = self._regular_count - self._regular_count % len(self._nodes)
            self._schedule_arrival(times, cycle(self._clients[:whole_rounds]))
        elif self._is_loading:
            for client in self._clients[: table.client_count(len(self._nodes))]:
                self._pools[client.home].idle.remove(client)
                self._continue(client)

    def script(self, invocation: Invocation) -> None:
        """Send one operation now. If it names no node, the nodes take turns."""
        self._submit(Due(invocation, self._wire.now_ns()), self._nodes[self.tally.invoked % len(self._nodes)])

    def end_load(self) -> None:
        """Let no further operation become due. Those under way may still end."""
        self._is_loading = False

    def probe(self, invocation: Invocation, node: str) -> None:
        """Send one operation now, from a client of this node. Beside the load, metrics do not count it."""
        invocation = msgspec.structs.replace(invocation, probe=self._is_loading)
        if invocation.probe:
            self.probes += 1
        self._submit(Due(invocation, self._wire.now_ns()), node if node in self._pools else self._nodes[0])

    def send_finals(self, reads: list[Invocation]) -> None:
        """Send final reads once, one after another on each client of the experiment file.

        Those without an answer end in `unanswered_finals`. After one of them, the rest for that node go there unsent.
        """
        self.unanswered_finals = []
        self._finals.extend(reads)
        for client in self._clients[: self._regular_count]:
            if self._finals and client.invocation is None:
                self._pools[client.home].idle.remove(client)
                self._continue(client)

    @property
    def is_quiet(self) -> bool:
        """Whether no operation is under way and none is left to send."""
        return not self._finals and all(client.invocation is None for client in self._clients)

    def waits_since(self, time_ns: int) -> bool:
        """Return whether an operation that was sent by then is still under way."""
        return any(client.invocation and client.deadline_ns - self._timeout_ns <= time_ns for client in self._clients)

    # What the router reports and asks.

    def of(self, client_id: str) -> Client | None:
        """Return the client that has or had this name on the network."""
        return self._by_id.get(client_id)

    def receive(self, client_id: str, body: bytes) -> bool:
        """Take a reply. Return False if the client no longer waits for it."""
        client, reply = self._by_id[client_id], msgspec.json.decode(body)
        if client.id != client_id or client.invocation is None or reply.get("in_reply_to") != client.msg_id:
            return False
        outcome = outcome_of(self._workload, client.invocation, reply)
        if outcome.type != "info":
            self._last_reply_ns[client.node] = self._wire.now_ns()
            self._silent.discard(client.node)
        if not (outcome.type == "fail" and self._retry_elsewhere(client, reply)):
            self._complete(client, outcome)
        return True

    def has_asked(self, client_id: str, msg_id: int | None) -> bool:
        """Return whether this client ever sent a request with that msg_id; True if it is too long ago to tell."""
        client = self.of(client_id)
        return client is None or client.id != client_id or (msg_id is not None and 0 < msg_id <= client.msg_id)

    def node_died(self, node: str) -> None:
        """With `hang_up`, end the operations that the node had received."""
        if not self._table.hang_up:
            return
        for client in self._waiting_for(node):
            if not client.is_refused:
                self._give_up(client, "connection-broken")

    def node_was_dead(self, client_id: str, msg_id: int | None) -> None:
        """With `hang_up`, note that the only copy of a request reached a node that was down."""
        client = self.of(client_id)
        if self._table.hang_up and client is not None and (client.id, client.msg_id) == (client_id, msg_id):
            client.is_refused = True

    def node_is_back(self, node: str) -> None:
        """End the operations that were sent to a node while it was down."""
        for client in self._waiting_for(node):
            if client.is_refused:
                self._give_up(client)

    # From the time an operation is due until a client has it.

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
        due, lag_ns = Due(invocation, due_ns), self._wire.now_ns() - due_ns
        if lag_ns > min(MAX_LAG_NS, self._timeout_ns):
            self.tally.lagged += 1
        self.tally.max_lag_ns = max(self.tally.max_lag_ns, lag_ns)
        if lag_ns > self._timeout_ns:
            self._skip(due, turn.home, BEHIND)
        elif self._is_held_back(invocation.f, turn.home) or (self.is_shed and self.is_shed(invocation, turn.home)):
            self._skip(due, turn.home, SILENT_NODE)
        else:
            self._submit(due, turn.home)

    def _is_held_back(self, f: str, node: str) -> bool:
        """Return whether a silent node already has an ambiguous operation. One is enough to notice its return."""
        if f not in self._workload.ambiguous or node not in self._silent:
            return False
        return any(client.invocation and client.invocation.f == f for client in self._waiting_for(node))

    def _submit(self, due: Due, home: str) -> None:
        """Give an operation to a client of the node that it names, or else of `home`."""
        if due.invocation.node in self._pools:
            home = str(due.invocation.node)
        pool = self._pools[home]
        if pool.idle:
            self._invoke(pool.idle.popleft(), due)
        elif pool.spare:
            self._invoke(pool.spare.pop(), due)
        elif pool.size < self._table.max_clients // len(self._nodes):
            self._invoke(self._add_client(home), due)
        else:
            pool.backlog.append(due)

    def _skip(self, due: Due, home: str, why: str) -> None:
        """Record an operation that was due but is not sent. It has failed for certain."""
        stand_in = Client(-1, next(self._processes), home, node=due.invocation.node or home, invocation=due.invocation)
        self._record_invocation(stand_in, due)
        self._record_outcome(stand_in, Outcome("fail", error=[NOT_SENT, why]))

    def _add_client(self, home: str) -> Client:
        client = Client(len(self._clients), next(self._processes), home)
        self._clients.append(client)
        self._by_id[client.id] = client
        self._pools[home].size += 1
        return client

    def _continue(self, client: Client) -> None:
        """Give a free client its next operation, or return it to its pool."""
        pool, now_ns = self._pools[client.home], self._wire.now_ns()
        while pool.backlog and now_ns - pool.backlog[0].time_ns > MAX_WAIT_SHARE * self._timeout_ns:
            self._skip(pool.backlog.popleft(), client.home, NO_CLIENT)
        is_closed_loop = self._is_loading and self._table.rate is None and client.number < self._regular_count
        if pool.backlog:
            self._invoke(client, pool.backlog.popleft())
        elif self._finals:
            self._invoke(client, Due(self._finals.popleft(), now_ns))
        elif is_closed_loop and (invocation := self._workload.next(client.number, self._random)):
            self._invoke(client, Due(invocation, now_ns))
        elif client.number < self._regular_count:
            pool.idle.append(client)
        else:
            pool.spare.append(client)

    # One operation.

    def _invoke(self, client: Client, due: Due) -> None:
        client.invocation = due.invocation
        client.node = due.invocation.node or client.home
        # A whole timeout from now: an answer that is too late for availability still helps the checks.
        client.deadline_ns = self._wire.now_ns() + self._timeout_ns
        client.timer = self._wire.call_at(client.deadline_ns, lambda: self._time_out(client))
        self._record_invocation(client, due)
        self._send(client)

    def _send(self, client: Client) -> None:
        assert client.invocation is not None, "only a client with an operation sends"
        client.msg_id += 1
        client.is_refused = False
        body = self._workload.request(client.invocation) | {"msg_id": client.msg_id}
        if client.invocation.extra:
            body |= client.invocation.extra
        self._wire.send(client.id, client.node, body)

    def _retry_elsewhere(self, client: Client, reply: dict[str, Any]) -> bool:
        """Send a refused operation to the leader or the next node, if the file says so. Return whether it did."""
        assert client.invocation is not None, "a refused client has an operation"
        may_move = self._table.options.get("retry") == "elsewhere" and client.invocation.node is None
        if not may_move or reply.get("code") != ErrorCode.TEMPORARILY_UNAVAILABLE:
            return False
        leader = reply.get("leader")
        if leader in self._nodes and leader != client.node:
            client.node = leader
            self._send(client)
            return True
        retry_ns = self._wire.now_ns() + RETRY_PAUSE_NS
        if retry_ns >= client.deadline_ns:
            return False
        client.node = self._nodes[(self._nodes.index(client.node) + 1) % len(self._nodes)]
        refused_request = client.process, client.msg_id

        def retry() -> None:
            if (client.process, client.msg_id) == refused_request:  # The operation may have ended during the pause.
                self._send(client)

        self._wire.call_at(retry_ns, retry)
        return True

    def _time_out(self, client: Client) -> None:
        if not client.is_refused and self._last_reply_ns[client.node] <= client.deadline_ns - self._timeout_ns:
            self._silent.add(client.node)
        self._give_up(client)

    def _give_up(self, client: Client, error: str = "net-timeout") -> None:
        assert client.invocation is not None, "only an operation under way can be given up"
        if client.is_refused:
            self._complete(client, Outcome("fail", error=["connection-refused"]))
        else:
            self._complete(client, outcome_without_reply(self._workload, client.invocation, error))

    def _complete(self, client: Client, outcome: Outcome) -> None:
        assert client.invocation is not None, "only an operation under way can end"
        client.timer.cancel()
        asked, sent_ns = client.invocation.node or client.home, client.deadline_ns - self._timeout_ns
        row = self._record_outcome(client, outcome)
        for observer in self.on_outcome:
            observer(client.invocation, asked, sent_ns, row)
        if self._is_loading and not row.is_answer and (retry := self._workload.retry(client.invocation)):
            self._schedule_retry(retry, client.home)
        client.invocation = None
        client.msg_id += 1  # A late reply to this operation must not match the next one.
        if outcome.type == "info":
            client.process, client.msg_id = next(self._processes), 0
            self._by_id[client.id] = client
        self._continue(client)

    def _schedule_retry(self, invocation: Invocation, home: str) -> None:
        """Send an operation again after a pause. Metrics count only the first attempt, so retries hide no outage."""
        retry = msgspec.structs.replace(invocation, probe=True, retries=invocation.retries + 1)
        due = Due(retry, self._wire.now_ns() + retry.retries * BACKOFF_NS)
        self._wire.call_at(due.time_ns, lambda: self._submit(due, home) if self._is_loading else None)

    def _waiting_for(self, node: str) -> list[Client]:
        return [client for client in self._clients if client.invocation is not None and client.node == node]

    # The history.

    def _record_invocation(self, client: Client, due: Due) -> None:
        if not due.invocation.final:
            self.tally.invoked += 1
        row = self._row(client, "invoke", due.invocation.value)
        row.waited = row.time - due.time_ns
        self._wire.operation(row)

    def _record_outcome(self, client: Client, outcome: Outcome) -> Operation:
        """Record how an operation ended, and queue the final reads that follow from it."""
        invocation = client.invocation
        assert invocation is not None, "only an operation under way can end"
        if invocation.probe and not invocation.retries:
            self.probes -= 1
        following = self._workload.ended(invocation, outcome)
        value = outcome.value if outcome.type == "ok" else invocation.value
        row = self._row(client, outcome.type, value, outcome.error)
        row.refused = row.error is not None and row.error[0] in self._workload.refusals.get(row.f, ())
        self._wire.operation(row)
        if not invocation.final:
            if row.is_answer:
                self.tally.answered += 1
            self.tally.outcomes[outcome.type] += 1
        elif outcome.type == "ok" or (row.refused and row.f in self._workload.exclusive):
            self.tally.final_answers += 1
        else:
            self._postpone(invocation)
        if following is not None:
            self._finals.append(following)
        return row

    def _postpone(self, failed: Invocation) -> None:
        """Put a node's final reads aside, the failed one last so that it cannot block the others."""
        unsent = [read for read in self._finals if read.node and read.node == failed.node]
        self._finals = deque(read for read in self._finals if not read.node or read.node != failed.node)
        self.unanswered_finals += [*unsent, failed]

    def _row(self, client: Client, kind: str, value: Any, error: list[Any] | None = None) -> Operation:
        assert client.invocation is not None, "a row belongs to an operation"
        return Operation(
            index=next(self._rows),
            time=self._wire.now_ns(),
            process=client.process,
            type=kind,
            f=client.invocation.f,
            value=value,
            error=error,
            node=client.node,
            client=client.id,
            final=client.invocation.final,
            probe=client.invocation.probe,
        )
