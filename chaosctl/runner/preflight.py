"""Tries a service before the run, so that an error in the file never becomes a verdict about the service.

Each operation must succeed once, and a value that was written must be read back. These operations are part of the
history, at time 0: later reads may see what they wrote.
"""

from collections.abc import Awaitable, Callable, Iterator
from random import Random
from typing import Any, cast

import msgspec
import trio

from chaosctl.adapter.expectation import Expectation, Shape
from chaosctl.errors import RunError
from chaosctl.experiment.model import Service
from chaosctl.history.records import ORDINARY_REFUSALS, Operation
from chaosctl.node.messages import ErrorCode, error_name
from chaosctl.text import as_sentence
from chaosctl.workloads.clients import Clients
from chaosctl.workloads.key_value import KeyValueOptions
from chaosctl.workloads.mergeable import Set
from chaosctl.workloads.workload import Invocation, Workload

MAX_SUCCESSES = 30
"""Stop after this many operations, even if the workload has not produced every kind."""

MAX_DRAWS = 200
"""Operations that are drawn from the workload in search of unused values."""

RETRY_S = 1.0
"""Pause after an operation that failed: a service may first have to elect a leader."""

MAX_READS, READ_RETRY_S = 20, 0.2
"""Attempts to read a written value, and the pause between them: replicas may need a moment."""

OPERATIONS = "system.service.operations"

WRITTEN_FIELDS = {"write": "value", "enqueue": "value", "cas": "to"}
"""Operations that store a value, with the field of the request that holds it."""


class Preflight:
    """Sends operations one at a time. The caller stores the outcome of each in `last`."""

    def __init__(
        self, service: Service, workload: Workload, clients: Clients, finish: Callable[[], Awaitable[None]]
    ) -> None:
        self._service, self._workload, self._clients, self._finish = service, workload, clients, finish
        self._requests = service.operations.given()
        self._written: list[Any] = []
        self._deadline = 0.0
        self.last: Operation | None = None

    async def run(self, random: Random) -> None:
        """Try all operations. Raises RunError if the file does not fit the service, or it does not serve in time."""
        self._deadline = trio.current_time() + self._service.start_timeout
        untried = set(self._requests or self._workload.operations)
        if self._service.endpoints:
            await self._expect_empty()
        if "write" in untried:
            untried -= await self._try_register(random)
        successes = 0
        while untried and successes < MAX_SUCCESSES and (invocation := self._workload.next(0, random)):
            if await self._try(invocation):
                if invocation.f == "enqueue" and "enqueue" in untried and self._requests:
                    await self._read_back("enqueue", self._follow_up("dequeue", None))
                untried.discard(invocation.f)
                successes += 1

    async def _expect_empty(self) -> None:
        """Raise RunError if the counter or queue of a running service has data from earlier."""
        for change, query in (("add", "read"), ("enqueue", "dequeue")):
            if change in self._requests:
                row = await self._send(self._workload.scripted(query, None))
                if row is not None and row.type == "ok" and row.value:
                    problem = f"{query} returned {row.value} before the first {change}"
                    raise RunError(f"{problem}. Reset the service before each run.")

    async def _try_register(self, random: Random) -> set[str]:
        """Write a key and read it back, then try `cas` on it. Return the operations that need no other try."""
        drawn = (self._workload.next(0, random) for _ in range(MAX_DRAWS))
        writes = (invocation for invocation in drawn if invocation and invocation.f == "write")
        unused = next(writes, None)  # The value 1 would look like a version or a count.
        for write in writes:
            if await self._try(write):
                break
        else:
            return set()
        if self.last is None or self.last.type != "ok":
            return set()
        options = cast("KeyValueOptions", self._workload.options)  # Only this workload has writes.
        key, value = write.value
        tried = {"write"}
        if await self._read_back("write", self._follow_up("read", key)):
            tried.add("read")
        if "cas" in self._requests and options.cas and unused:
            await self._try_both_cas_outcomes(key, value, unused.value[1], (later.value[1] for later in writes))
        other_key = (key + 1) % options.keys
        await self._send(self._follow_up("read", other_key))  # Shows how the service says "no such key".
        return tried

    async def _try_both_cas_outcomes(self, key: Any, current: Any, wrong: Any, new_values: Iterator[Any]) -> None:
        """Try a `cas` from the key's current value, then one from a value that it never had."""
        for old, new in zip((current, wrong), new_values, strict=False):
            should_succeed = old == current
            await self._try_cas(key, old, new, should_succeed=should_succeed)
            if should_succeed and not await self._becomes(key, new):
                return  # A cas that never works is a finding for the checks, and no error in the file.

    async def _try_cas(self, key: Any, old: Any, new: Any, *, should_succeed: bool) -> None:
        """Raise RunError if a `cas` did the right thing, but its answer was understood as the opposite."""
        row = await self._send(self._follow_up("cas", [key, [old, new]]))
        if row is None:
            return
        if not should_succeed and row.type == "ok" and not await self._becomes(key, new):
            raise RunError(
                f"{OPERATIONS}.cas: a cas from a wrong value changed nothing, but got a status 2xx. "
                "Say which body means success, such as success = true or success = { succeeded = true }."
            )
        is_refused = row.type == "fail" and self._requests["cas"].success is not None
        if should_succeed and is_refused and row.error and await self._becomes(key, new):
            raise RunError(f"{OPERATIONS}.cas: {row.error[-1]}, but the value has changed. Correct `success`.")

    async def _becomes(self, key: Any, value: Any) -> bool:
        """Return whether a key shows this value within MAX_READS reads."""
        for _ in range(MAX_READS):
            row = await self._send(self._follow_up("read", key))
            if row is not None and row.type == "ok" and row.value[1] == value:
                return True
            await trio.sleep(READ_RETRY_S)
        return False

    async def _read_back(self, change: str, read: Invocation) -> bool:
        """Read until a value comes; False if a read fails. Raises RunError if none comes, as with a wrong path."""
        for attempt in range(1, MAX_READS + 1):
            row = await self._send(read, after=change if attempt == MAX_READS else "")
            if row is None or row.type != "ok":
                return False
            if (row.value[1] if read.f == "read" else row.value) is not None:
                return True
            await trio.sleep(READ_RETRY_S)
        raise RunError(f"a {read.f} found no value, but clients have written {self._written[-1]}")

    async def _try(self, invocation: Invocation) -> bool:
        """Return whether the service served an operation, after a pause if not. Raises RunError past the deadline."""
        row = await self._send(invocation)
        may_refuse = invocation.f != "release"  # Its owner has just acquired the lock.
        if row is not None and (row.type == "ok" or (may_refuse and row.error and row.error[0] in ORDINARY_REFUSALS)):
            return True
        if trio.current_time() > self._deadline:
            error = row.error[-1] if row is not None and row.error else "net-timeout"
            why = "no complete answer within workload.timeout" if error == "net-timeout" else error
            raise RunError(f"no {invocation.f} succeeded in {self._service.start_timeout:g} s: {why}")
        await trio.sleep(RETRY_S)
        return False

    async def _send(self, invocation: Invocation, after: str = "") -> Operation | None:
        """Return the outcome of one operation. `after` names an earlier operation whose value it must find."""
        if field := WRITTEN_FIELDS.get(invocation.f):
            self._written.append(self._workload.request(invocation)[field])
        if self._requests:
            shape = self._shape(invocation.f)
            expected = msgspec.to_builtins(Expectation(shape, self._written, after)) if shape else {}
            invocation = msgspec.structs.replace(invocation, extra={"preflight": expected})
        self.last = None
        self._clients.script(invocation)
        await self._finish()
        row = self.last
        if row is not None and row.error and row.error[0] == error_name(ErrorCode.NOT_SUPPORTED):
            error = row.error[1]  # The adapter of an HTTP service names the key to correct itself.
            raise RunError(f"system.service.kind: {as_sentence(error)}" if self._service.kind else error)
        return row

    def _follow_up(self, operation: str, value: Any) -> Invocation:
        """Return an operation for the node that answered last: others may be followers that refuse it."""
        node = self.last.node if self.last else None
        return msgspec.structs.replace(self._workload.scripted(operation, value), node=node)

    def _shape(self, operation: str) -> Shape | None:
        """Return what kind of value an operation returns; None if it need not return any."""
        if operation == "txn" or (operation == "read" and isinstance(self._workload, Set)):
            return "a list"
        if operation in ("read", "dequeue") or (operation == "acquire" and self._requests[operation].answer):
            return "a number"
        return "a table of numbers" if operation == "audit" else None
