"""Sends one request to an application and awaits its answer, for trials and for a scenario under load.

The HTTP request of a scenario may be long, and may hold secrets that must stay out of the message log. So the client's
message only names a file with the request, and another one to which the adapter writes the response.
"""

import time
from contextlib import suppress
from itertools import count
from tempfile import TemporaryDirectory
from typing import NamedTuple

import msgspec
import trio

from chaosctl.recording.records import Operation
from chaosctl.runner.cluster.members import Members
from chaosctl.runner.runtimes.supervisor import REQUEST_FILE_PREFIX
from chaosctl.runner.workloads.clients import Clients
from chaosctl.runner.workloads.workload import Invocation
from chaosctl.services.adapter.http.messages import RelayOrder, Response
from chaosctl.services.requests.logs import LogMark
from chaosctl.services.requests.scenario import ScenarioRequest
from chaosctl.services.requests.scenario_guard import ScenarioGuard
from chaosctl.services.requests.workload import ApplicationWorkload
from chaosctl.services.servers.queries import TunnelRequest


class Reply(NamedTuple):
    """How a request ended."""

    status: str
    """The HTTP status, or "no answer". For an operation that the file declares, it is "ok", "refused" or "error"."""
    row: Operation
    response: Response | None
    is_cut_off: bool = False
    """Whether chaosctl has stopped waiting for it."""

    @property
    def text(self) -> str:
        return "no response within workload.timeout" if self.is_cut_off else self.status

    @property
    def outage_status(self) -> int:
        """The HTTP status if it usually means an outage, as 429 and 503 do, and otherwise 0."""
        return self.response.status if self.response and self.response.is_outage else 0

    @property
    def is_error(self) -> bool:
        """Whether it is neither a success nor the "no" of a healthy application."""
        return not self.row.is_result


class Relay:
    """Has the clients send each request, so that it is an operation of the history, and faults apply to it."""

    def __init__(
        self, workload: ApplicationWorkload, clients: Clients, members: Members, timeout_s: float, guard: ScenarioGuard
    ) -> None:
        self.has_tunnelled = False
        self.guard = guard
        self._timeout_s = timeout_s
        self._workload = workload
        self._clients = clients
        self._members = members
        self._file_numbers = count()

    async def send(
        self,
        request: ScenarioRequest,
        node: str,
        *,
        is_counted: bool = True,
        refusals: list[int] | None = None,
        patience_s: float = 0,
    ) -> Reply:
        """Send a request once. Metrics ignore it unless it `is_counted`.

        `refusals` are the statuses with which a healthy application says "no" to a scenario. Default: nearly all 4xx.
        A request of a scenario waits for `patience_s` beyond `workload.timeout`.
        """
        request.log_mark = LogMark(self._members)
        if request.http is None:  # An operation of the experiment file, whose request the adapter builds itself.
            row = await self._clients.complete(Invocation(request.name, request.key, node=node, probe=not is_counted))
            if row.type == "ok":
                return Reply("ok", row, None)
            return Reply("refused" if row.refused else "error", row, None)

        name = f"{REQUEST_FILE_PREFIX}{next(self._file_numbers)}"
        request_file = self._members.data_directory(node).with_name(name).absolute()
        response_file = request_file.with_suffix(".response")
        request_file.write_bytes(msgspec.msgpack.encode(request.http))
        request.is_in_flight = True
        sent_s = time.monotonic()
        try:
            order = RelayOrder(str(request_file), str(response_file), refusals, request.expected, patience_s)
            invocation = self._workload.of_scenario(request.name, request.key, node, msgspec.structs.asdict(order))
            row = await self._clients.complete(
                msgspec.structs.replace(invocation, probe=not is_counted, patience_s=patience_s)
            )
            # The adapter may have got a response that a fault has then kept from the client.
            has_response = row.type == "ok" or row.status != 0
            request.is_cut_off = not has_response and time.monotonic() - sent_s >= self._timeout_s
            if not has_response:
                return Reply("no answer", row, None, request.is_cut_off)
            response = msgspec.msgpack.decode(response_file.read_bytes(), type=Response)
            return Reply(str(response.status), row, response)
        finally:
            request.is_in_flight = False
            request_file.unlink()
            response_file.unlink(missing_ok=True)

    async def tunnel(self, node: str, scenario: trio.SocketStream, first_bytes: bytes) -> bool:
        """Pass a connection, such as a WebSocket, on to a node without faults, until one side closes it.

        Return whether the node has stayed up all that time. Only the adapter is in the application's network, so we ask
        it to connect to a Unix socket of ours, and to forward the bytes from there.
        """
        self.has_tunnelled = True
        incarnation = self._members.by_name[node].incarnation
        # Not below TMPDIR, because the path of a socket must be short.
        with TemporaryDirectory(dir="/tmp") as folder, trio.socket.socket(trio.socket.AF_UNIX) as listener:
            await listener.bind(f"{folder}/socket")
            listener.listen()
            self._members.send_control(node, TunnelRequest(f"{folder}/socket"))
            with trio.move_on_after(self._timeout_s) as wait:
                accepted, _address = await listener.accept()
        if wait.cancelled_caught:
            return False
        async with trio.SocketStream(accepted) as adapter, trio.open_nursery() as nursery:
            nursery.start_soon(_pass_on, scenario, adapter, first_bytes)
            await _pass_on(adapter, scenario, b"")
            nursery.cancel_scope.cancel()
        return self._members.is_listening(node) and self._members.by_name[node].incarnation == incarnation


def is_from_scenario(invocation: Invocation) -> bool:
    """Return whether `Relay.send` has made this operation for an HTTP request of a scenario."""
    return "file" in (invocation.extra or ())


async def _pass_on(sender: trio.SocketStream, receiver: trio.SocketStream, first_bytes: bytes) -> None:
    with suppress(trio.BrokenResourceError):
        await receiver.send_all(first_bytes)
        async for data in sender:
            await receiver.send_all(data)
    with suppress(trio.BrokenResourceError):
        await receiver.send_eof()
