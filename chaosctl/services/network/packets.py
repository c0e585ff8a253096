"""The runner's side of `network = "packets"`, in which each node has its own namespace and IP address.

Programs see the addresses that they would have on separate machines, and faults can drop single packets. A separate
process (`switch.py`) forwards the packets. This module starts it and sends it the effects of faults.

An *effect* is what an active fault does to some links, such as delaying their packets. The runner's `Network` holds the
effects, and passes each change on through `add_effect`, `remove_effect` and `cut_power`.
"""

import subprocess
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from itertools import permutations
from multiprocessing import Pipe
from typing import Any

import trio

from chaosctl.experiment.model import NetworkTable, NodesByRole
from chaosctl.faults.network.effect import Effect
from chaosctl.faults.network.network import TCP_DATA
from chaosctl.services.network import switch
from chaosctl.services.network.carrier import Carrier, PortMapping, RunContext
from chaosctl.services.network.namespaces import node_ip_address
from chaosctl.services.network.switch import (
    AddEffect,
    CutPower,
    LinkFilter,
    ListReachedNodes,
    RemoveEffect,
    Request,
    SetupFailed,
    SwitchSetup,
)
from chaosctl.services.process.programs import python_command
from chaosctl.support.errors import RunError

SWITCH_TIMEOUT_S = 30.0
"""How long we wait for the switch to answer or to exit. It normally answers within a millisecond."""

SWITCH_POLL_S = 0.2
"""How often the runner asks which nodes are in use, and so notices if the switch has exited."""

MAX_QUEUE_S = 0.5
"""Packets that would queue longer at a slow link are dropped, as by a router, so that TCP slows down."""

SWITCH_EXITED_MESSAGE = (
    "the process that forwards packets between the nodes exited unexpectedly. See stderr for its error."
)


class SwitchedNetwork(Carrier):
    """A context manager that owns the switch process and the nodes' namespaces.

    Every node has the ports `port_numbers`.
    """

    def __init__(
        self,
        nodes: Sequence[str],
        port_numbers: Sequence[int],
        network: NetworkTable,
        nodes_by_role: NodesByRole,
        seed: int,
    ) -> None:
        ip_addresses = {node: node_ip_address(number) for number, node in enumerate(nodes, start=1)}
        self._setup = SwitchSetup(network, nodes_by_role, ip_addresses, seed)
        self._handles: dict[Effect, int] = {}  # The switch's number for each active effect.

        self.port_mappings = {}
        for node, ip_address in ip_addresses.items():
            for port in port_numbers:
                address = f"{ip_address}:{port}"  # No proxy is in between, so peers connect where the program listens.
                self.port_mappings[node, port] = PortMapping(inside=address, outside=address)

    def __enter__(self) -> "SwitchedNetwork":
        self._pipe, switch_end = Pipe()
        with switch_end:
            self._process = subprocess.Popen(
                python_command(switch.__name__, str(switch_end.fileno())),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[switch_end.fileno()],
                start_new_session=True,  # Ctrl-C is for the runner. The switch exits when the pipe closes.
            )

        with ExitStack() as on_error:
            on_error.push(self)
            reply = self._request(self._setup)
            if isinstance(reply, SetupFailed):
                raise RunError(f"cannot create a network for each node: {reply.reason}")
            on_error.pop_all()
        self.namespaces = reply.namespaces
        return self

    def __exit__(self, *_error: object) -> None:
        self._pipe.close()
        try:
            self._process.wait(SWITCH_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()

    async def carry(self, run: RunContext) -> None:
        """Mirror the effects of the run's network to the switch until cancelled. Raises RunError if it exits."""
        run.network.delegate_to(self)
        while True:
            run.network.connected_nodes |= self._request(ListReachedNodes())
            await trio.sleep(SWITCH_POLL_S)

    def add_effect(self, effect: Effect) -> bool:
        """Apply an effect in the switch, and return whether it concerns any link between nodes."""
        all_links = permutations(self._setup.ip_addresses, 2)
        links = frozenset((source, dest) for source, dest in all_links if effect.matches(source, dest, TCP_DATA))
        if links:
            # The effect goes to another process, and its functions cannot be pickled. So `matches` becomes the list of
            # links that it selects, and the two callbacks are left out.
            picklable = replace(effect, matches=LinkFilter(links), on_spent=None, change=None, max_queue_s=MAX_QUEUE_S)
            self._handles[effect] = self._request(AddEffect(picklable))
        return bool(links)

    def remove_effect(self, effect: Effect) -> int:
        """Remove an effect, and return how many packets it affected."""
        if effect not in self._handles:
            return 0
        affected_count: int = self._request(RemoveEffect(self._handles.pop(effect)))
        return affected_count

    def cut_power(self, node: str) -> None:
        """Drop the data left in a killed node's sockets, which Linux would otherwise still send."""
        self._request(CutPower(node))

    def _request(self, request: SwitchSetup | Request) -> Any:
        """Send a request to the switch and block for its reply, because faults must take effect at once."""
        try:
            self._pipe.send(request)
            if self._pipe.poll(SWITCH_TIMEOUT_S):
                return self._pipe.recv()
        except (EOFError, ConnectionError) as error:
            raise RunError(SWITCH_EXITED_MESSAGE) from error
        raise RunError(f"the process that forwards packets did not respond within {SWITCH_TIMEOUT_S:g} s.")
