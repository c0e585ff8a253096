"""Gives each iteration of a scenario a network of its own, so that a test with fixed addresses cannot reach real data.

A Compose project publishes ports on this machine, and the user's own stack may run there. In an iteration's network,
the same ports lead to the containers of the run, and nothing else is reachable:

    localhost:8000, and BASE_URL --> the runner, as the requests of this iteration
    localhost:5432               --> the run's database, without faults

A child process creates the networks, because an ordinary user could not leave one again (see loopback.py). It passes
each to the runner with its listening sockets, and stays one ahead, so that the runner need not wait.
"""

import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from itertools import count, islice
from pathlib import Path
from typing import TYPE_CHECKING

from chaosctl.services.network.addresses import Address
from chaosctl.services.network.namespaces import enter_new_network, why_namespaces_are_forbidden
from chaosctl.services.process.programs import python_command
from chaosctl.support.errors import RunError

if TYPE_CHECKING:
    import trio

Forward = Callable[["trio.SocketStream"], Awaitable[None]]
"""Passes one connection on to a container."""

MAX_PORTS = 100
"""A project may publish a whole range. The ports beyond this number stay closed."""

FIRST_SPARE_PORT = 15001
PROBE_TIMEOUT_S = 1.0

NO_ENGINE = {"DOCKER_HOST": "unix:///chaosctl/keeps/docker/from/a/scenario", "DOCKER_CONTEXT": ""}
"""A fixture that runs `docker compose exec` or `down` would reach the user's stack without any network."""


@dataclass
class IterationNetwork:
    """Where one iteration runs. The caller must `close` it."""

    http_listeners: dict[socket.socket, str]
    """They get the iteration's requests, each for one program."""
    other_listeners: dict[socket.socket, Forward] = field(default_factory=dict)
    command_prefix: list[str] = field(default_factory=list)
    environment: Mapping[str, str] = field(default_factory=dict)
    note: str = ""
    """Tells a user whose scenario fails what it could reach."""
    namespace_fd: int | None = None

    def address_of(self, program: str) -> Address:
        listener = next(each for each, name in self.http_listeners.items() if name == program)
        return Address("127.0.0.1", listener.getsockname()[1])

    def close(self) -> None:
        for listener in (*self.http_listeners, *self.other_listeners):
            listener.close()
        if self.namespace_fd is not None:
            os.close(self.namespace_fd)


def _in_machines_network(programs: Sequence[str]) -> IterationNetwork:
    return IterationNetwork(
        {socket.create_server(("127.0.0.1", 0), backlog=socket.SOMAXCONN): name for name in programs}
    )


# No argument of `Iteration`, so that no caller can start a scenario outside its network by leaving it out.
_make_network: ContextVar[Callable[[], IterationNetwork] | None] = ContextVar("make_network", default=None)


def network_for_iteration(programs: Sequence[str]) -> IterationNetwork:
    """Return a new network inside a block of `isolating_scenarios`, or else this machine's. Raises RunError."""
    make_network = _make_network.get()
    return make_network() if make_network else _in_machines_network(programs)


@contextmanager
def isolating_scenarios(
    programs: Sequence[str],
    http_ports: Mapping[int, str],
    forwards: Mapping[int, Forward],
    real_addresses: Sequence[Address],
    *,
    is_wanted: bool,
) -> Iterator[None]:
    """Keep the scenarios in the block from the `real_addresses`, at which the user's own stack would listen.

    `http_ports` are the published ports of the `programs`. A program without one gets a spare port.
    If networks of their own are not wanted or not possible, raise RunError whenever one of those addresses answers.
    """
    with ExitStack() as resources:
        maker = resources.enter_context(_NetworkMaker(programs, http_ports, forwards)) if is_wanted else None

        def in_shared_network() -> IterationNetwork:
            _require_silence(real_addresses, is_chosen=not is_wanted)
            network = _in_machines_network(programs)
            network.environment = NO_ENGINE
            return network

        if not (maker and maker.works()):
            maker = None
            _require_silence(real_addresses, is_chosen=not is_wanted)  # Before the images are built.
        resources.callback(_make_network.reset, _make_network.set(maker.take if maker else in_shared_network))
        yield


class _NetworkMaker:
    """A context manager for the child process."""

    def __init__(self, programs: Sequence[str], http_ports: Mapping[int, str], forwards: Mapping[int, Forward]) -> None:
        self._http_ports = dict(islice(http_ports.items(), MAX_PORTS))
        spare_ports = (port for port in count(FIRST_SPARE_PORT) if port not in forwards and port not in http_ports)
        self._http_ports |= {next(spare_ports): name for name in programs if name not in self._http_ports.values()}
        self._forwards = dict(islice(forwards.items(), MAX_PORTS))
        self._ports = [*self._http_ports, *self._forwards]
        self._channel, child_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with child_end:  # In a session of its own, because a terminal's Ctrl-C is for the runner.
            command = python_command(__name__, ",".join(map(str, self._ports)))
            self._child = subprocess.Popen(command, stdin=child_end.fileno(), start_new_session=True)

    def __enter__(self) -> "_NetworkMaker":
        return self

    def __exit__(self, *_error: object) -> None:
        self._channel.close()
        self._child.wait()

    def works(self) -> bool:
        return bool(shutil.which("nsenter") and self._channel.recv(1, socket.MSG_PEEK))

    def take(self) -> IterationNetwork:
        descriptors: list[int] = []
        with suppress(OSError):
            _data, descriptors, _flags, _address = socket.recv_fds(self._channel, 1, 1 + len(self._ports))
            self._channel.send(b".")
        if len(descriptors) <= len(self._ports):
            raise RunError("chaosctl could not create a network for workload.scenario.")

        namespace_fd, *listener_fds = descriptors
        listeners = [socket.socket(fileno=descriptor) for descriptor in listener_fds]
        user_namespace = f"/proc/{self._child.pid}/ns/user"
        is_ours = os.path.samefile(user_namespace, "/proc/self/ns/user")
        user_options = [] if is_ours else [f"--user={user_namespace}", "--preserve-credentials"]
        ports = ", ".join(map(str, self._ports))
        return IterationNetwork(
            http_listeners=dict(zip(listeners, self._http_ports.values(), strict=False)),
            other_listeners=dict(zip(listeners[len(self._http_ports) :], self._forwards.values(), strict=True)),
            command_prefix=["nsenter", *user_options, f"--net=/proc/{os.getpid()}/fd/{namespace_fd}", "--"],
            environment=NO_ENGINE,
            note=f'It reaches only localhost at {ports}. If it needs more, set system.scenario_network = "shared".',
            namespace_fd=namespace_fd,
        )


def _require_silence(addresses: Sequence[Address], *, is_chosen: bool) -> None:
    answering = next(filter(_answers, addresses), None)
    if answering is None:
        return
    if is_chosen:
        remedy = 'Or remove system.scenario_network = "shared".'
    elif not shutil.which("nsenter"):
        remedy = "Or install `nsenter` of util-linux, which gives the scenario a network of its own."
    else:
        reason = why_namespaces_are_forbidden() or "this machine could not create one."
        remedy = f"With a network of its own, the scenario could run beside it, but {reason}"
    raise RunError(
        f"The project publishes port {answering.port}, and something is listening there, so workload.scenario "
        f"could change real data. Stop that first, for example with `docker compose stop`. {remedy}"
    )


def _answers(address: Address) -> bool:
    try:
        socket.create_connection(address, PROBE_TIMEOUT_S).close()
    except OSError:
        return False
    return True


def main() -> None:
    """The child process: send a network with listeners at the ports in the argument, and another whenever asked."""
    ports = [int(port) for port in sys.argv[1].split(",")]
    with socket.socket(fileno=0) as runner, suppress(OSError):
        while True:
            enter_new_network()
            with ExitStack() as stack:
                namespace = stack.enter_context(Path("/proc/self/ns/net").open("rb"))
                listeners = [stack.enter_context(_listen(port)) for port in ports]
                socket.send_fds(runner, [b"."], [namespace.fileno(), *(listener.fileno() for listener in listeners)])
            if not runner.recv(1):
                return


def _listen(port: int) -> socket.socket:
    """Listen at all addresses, since some clients take "localhost" for ::1."""
    if socket.has_dualstack_ipv6():
        return socket.create_server(("", port), family=socket.AF_INET6, backlog=socket.SOMAXCONN, dualstack_ipv6=True)
    return socket.create_server(("", port), backlog=socket.SOMAXCONN)
