"""Tries a service before the run, so that an error in the file never becomes a verdict about the service.

The file says how to turn each operation into a request, and where the answer has its value. If it names the wrong
field, every read seems empty, and the checks would report lost data. So before any fault, each operation must succeed
once, and a value that was written must be read back. For a key-value store, the preflight sends:

    write k = 2, read k            the read must find 2
    cas k from 2 to 3, read k      if k has changed, the answer must count as a success
    cas k from 1 to 4, read k      if k has not changed, the answer must count as a failure
    read another key               the file must understand how the service says "no such key"

These operations are part of the history, at time 0, because later reads may see what they wrote.
"""

from collections.abc import Iterator
from random import Random
from typing import Any, TypeGuard, cast

import msgspec
import trio
from msgspec.structs import replace

from chaosctl.analysis.history.records import ORDINARY_REFUSALS, Operation
from chaosctl.experiment.model import SystemTable
from chaosctl.node.messages import ErrorCode, error_name
from chaosctl.runner.recording.clock import RunClock
from chaosctl.runner.workloads.clients import Clients
from chaosctl.runner.workloads.key_value import KeyValueOptions
from chaosctl.runner.workloads.maelstrom import GSet
from chaosctl.runner.workloads.workload import Invocation, Workload
from chaosctl.services.adapter.http.preflight import Expectation, Shape
from chaosctl.support.errors import RunError
from chaosctl.support.text import as_sentence

MAX_SUCCESSES = 30
"""Stop after this many operations, even if the workload has not produced every kind."""

MAX_DRAWS = 200
"""Operations that are drawn from the workload in search of unused values."""

RETRY_S = 1.0
"""Pause after an operation that failed: a service may first have to elect a leader."""

MAX_READS = 20
"""Attempts to read a written value: replicas may need a moment."""

READ_RETRY_S = 0.2
"""Pause between those attempts."""

WRITTEN_FIELDS = {"write": "value", "enqueue": "value", "cas": "to"}
"""Operations that store a value, with the field of the request that holds it."""


class Preflight:
    """Sends operations one at a time, and raises RunError if the file does not fit a service or it does not serve."""

    def __init__(self, system: SystemTable, workload: Workload, clients: Clients, clock: RunClock) -> None:
        name = system.client_facing_services()[0]  # All of them have the operations of the same workload.
        self._service = system.services[name]
        self._table_path = ".".join(system.path_of(name))
        self._workload = workload
        self._clients = clients
        self._clock = clock
        self._http_requests = self._service.operations  # Empty if `service.kind` names a driver.
        self._written_values: list[Any] = []
        self._deadline = 0.0
        self._last_outcome: Operation | None = None
        clients.on_outcome.append(self._saw_outcome)

    async def run(self, random: Random) -> None:
        """Try all operations of the workload, and compare their results."""
        self._deadline = trio.current_time() + self._service.start_timeout
        untried = set(self._http_requests or self._workload.operations)
        if self._service.endpoints:  # chaosctl did not start this service, so it may have old data.
            await self._expect_empty()
        if "write" in untried:
            untried -= await self._try_register(random)
        await self._try_remaining(untried, random)

    # What is tried.

    async def _expect_empty(self) -> None:
        """Raise RunError if the counter or queue of a running service has data from earlier."""
        for change, query in (("add", "read"), ("enqueue", "dequeue")):
            if change not in self._http_requests:
                continue
            row = await self._send(self._workload.scripted(query, None))
            if _is_ok(row) and row.value:
                problem = f"{query} returned {row.value} before the first {change}"
                raise RunError(f"{problem}. Reset the service before each run.")

    async def _try_remaining(self, untried: set[str], random: Random) -> None:
        """Send the workload's own operations until each kind in `untried` was served, and remove it from there."""
        successes = 0
        while untried and successes < MAX_SUCCESSES:
            invocation = self._workload.next(0, random)
            if invocation is None:
                return
            if not await self._try_operation(invocation):
                continue
            is_first_enqueue = invocation.f == "enqueue" and "enqueue" in untried
            if is_first_enqueue and self._http_requests:
                await self._read_back("enqueue", self._follow_up("dequeue", None))
            untried.discard(invocation.f)
            successes += 1

    async def _try_register(self, random: Random) -> set[str]:
        """Write a key and read it back, then try `cas` on it. Return the operations that need no other try."""
        writes = self._draw_writes(random)
        # The first write has the value 1. If we sent it, a read could seem to work although the file names a field
        # with a version or a count. So we skip it, and later use 1 as a value that the key never had.
        unsent_write = next(writes, None)
        write = await self._write_once(writes)
        if unsent_write is None or write is None:
            return set()

        key, value = write.value
        was_read = await self._read_back("write", self._follow_up("read", key))

        options = cast("KeyValueOptions", self._workload.options)  # Only this workload has writes.
        if "cas" in self._http_requests and options.cas:
            await self._try_both_cas_outcomes(key, value, _value_of(unsent_write), map(_value_of, writes))
        other_key = (key + 1) % options.keys
        await self._send(self._follow_up("read", other_key))  # Shows how the service says "no such key".
        return {"write", "read"} if was_read else {"write"}

    def _draw_writes(self, random: Random) -> Iterator[Invocation]:
        """Yield the workload's next writes. Values of our own could collide with those of the run."""
        for _ in range(MAX_DRAWS):
            invocation = self._workload.next(0, random)
            if invocation is not None and invocation.f == "write":
                yield invocation

    async def _write_once(self, writes: Iterator[Invocation]) -> Invocation | None:
        """Send writes until the service serves one. Return it, unless the service refused it."""
        for write in writes:
            if await self._try_operation(write):
                return write if _is_ok(self._last_outcome) else None
        return None

    async def _try_both_cas_outcomes(self, key: int, current: int, wrong: int, new_values: Iterator[int]) -> None:
        """Try a `cas` from the key's current value, then one from a value that it never had."""
        new = next(new_values, None)
        if new is None:
            return
        await self._try_matching_cas(key, current, new)
        if not await self._wait_for_value(key, new):
            return  # A cas that never works is a finding for the checks, and no error in the file.

        new = next(new_values, None)
        if new is not None:
            await self._try_mismatching_cas(key, wrong, new)

    async def _try_matching_cas(self, key: int, old: int, new: int) -> None:
        """Raise RunError if the `cas` changes the value, but the file's `success` reads its answer as a failure."""
        row = await self._send(self._follow_up("cas", [key, [old, new]]))
        if row is None or row.type != "fail" or not row.error:
            return
        if self._http_requests["cas"].success is not None and await self._wait_for_value(key, new):
            raise RunError(
                f"{self._table_path}.operations.cas: {row.error[-1]}, but the value has changed. Correct `success`."
            )

    async def _try_mismatching_cas(self, key: int, old: int, new: int) -> None:
        """Raise RunError if the `cas` changes nothing, but its answer is read as a success."""
        row = await self._send(self._follow_up("cas", [key, [old, new]]))
        if _is_ok(row) and not await self._wait_for_value(key, new):
            raise RunError(
                f"{self._table_path}.operations.cas: a cas from a wrong value changed nothing, but got a status 2xx. "
                "Say which body means success, such as success = true or success = { succeeded = true }."
            )

    # How one operation is sent.

    async def _wait_for_value(self, key: int, value: int) -> bool:
        """Return whether a key shows this value within MAX_READS reads."""
        for _ in range(MAX_READS):
            row = await self._send(self._follow_up("read", key))
            if _is_ok(row) and _value_of(row) == value:
                return True
            await trio.sleep(READ_RETRY_S)
        return False

    async def _read_back(self, change: str, read: Invocation) -> bool:
        """Repeat `read` until it finds the value that the operation `change` has stored. Return False if a read fails.

        Raises RunError if all reads succeed but none has a value, as when the file names the wrong field.
        """
        for attempt in range(1, MAX_READS + 1):
            is_last_attempt = attempt == MAX_READS  # Until then, the value may still be on its way to this replica.
            row = await self._send(read, must_find_value_of=change if is_last_attempt else "")
            if not _is_ok(row):
                return False
            value = _value_of(row) if read.f == "read" else row.value
            if value is not None:
                return True
            await trio.sleep(READ_RETRY_S)
        raise RunError(f"a {read.f} found no value, but clients have written {self._written_values[-1]}")

    async def _try_operation(self, invocation: Invocation) -> bool:
        """Return whether the service served an operation, after a pause if not. Raises RunError past the deadline."""
        row = await self._send(invocation)
        # A refusal, such as a conflict, shows that the operation works. But a release comes from the client that has
        # just acquired the lock, so a correct service has no reason to refuse it.
        may_refuse = invocation.f != "release"
        error = row.error if row is not None and row.error else ["net-timeout"]
        if _is_ok(row) or (may_refuse and error[0] in ORDINARY_REFUSALS):
            return True
        if trio.current_time() > self._deadline:
            why = "no complete answer within workload.timeout" if error[-1] == "net-timeout" else error[-1]
            raise RunError(f"no {invocation.f} succeeded in {self._service.start_timeout:g} s: {why}")
        await trio.sleep(RETRY_S)
        return False

    async def _send(self, invocation: Invocation, must_find_value_of: str = "") -> Operation | None:
        """Send one operation, and return its outcome. Raises RunError if the file does not fit the service.

        With `must_find_value_of`, such as "write", an answer without the value of that earlier operation is an error.
        """
        if field := WRITTEN_FIELDS.get(invocation.f):
            self._written_values.append(self._workload.request(invocation)[field])
        if self._http_requests:
            invocation = self._with_expectation(invocation, must_find_value_of)
        self._last_outcome = None
        self._clients.send_scripted(invocation)
        await self._clock.wait_while(lambda: not self._clients.is_idle)
        row = self._last_outcome
        if row is not None and row.error and row.error[0] == error_name(ErrorCode.NOT_SUPPORTED):
            # For an HTTP service, the text already names the key to correct in the file. For a driver, we add the key.
            error = row.error[1]
            raise RunError(f"{self._table_path}.kind: {as_sentence(error)}" if self._service.kind else error)
        return row

    def _saw_outcome(self, _invocation: Invocation, _node: str, _sent_ns: int, row: Operation) -> None:
        self._last_outcome = row

    def _with_expectation(self, invocation: Invocation, after: str) -> Invocation:
        """Attach what the answer should contain.

        The adapter does the comparison. Only it sees the HTTP body, so only it can explain a mismatch.
        """
        shape = self._expected_shape(invocation.f)
        expected = msgspec.to_builtins(Expectation(shape, self._written_values, after)) if shape else {}
        return replace(invocation, extra={"preflight": expected})

    def _follow_up(self, operation: str, value: Any) -> Invocation:
        """Return an operation for the node that answered last: others may be followers that refuse it."""
        node = self._last_outcome.node if self._last_outcome else None
        return replace(self._workload.scripted(operation, value), node=node)

    def _expected_shape(self, operation: str) -> Shape | None:
        """Return what kind of value an operation returns; None if it need not return any."""
        match operation:
            case "txn":
                return "a list"
            case "read" if isinstance(self._workload, GSet):
                return "a list"
            case "read" | "dequeue":
                return "a number"
            case "acquire" if self._http_requests["acquire"].answer:  # A fencing token.
                return "a number"
            case "audit":
                return "a table of numbers"
        return None


def _is_ok(row: Operation | None) -> TypeGuard[Operation]:
    return row is not None and row.type == "ok"


def _value_of(operation: Invocation | Operation) -> Any:
    """Return the value of a register's read or write, without its key."""
    _key, value = operation.value
    return value
