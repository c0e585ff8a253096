"""The runner's side of `network = "packets"`, in which each node has its own namespace and IP address.

Programs see the addresses that they would have on separate machines, and faults can drop single packets. A separate
process (`switch.py`) forwards the packets. This module starts it and sends it the effects of faults.
"""

import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from itertools import permutations
from multiprocessing import Pipe
from typing import Any

import trio

from chaosctl.errors import RunError
from chaosctl.experiment.model import Network as NetworkModel
from chaosctl.linux.namespaces import address_of
from chaosctl.linux.ports import Place
from chaosctl.linux.switch import PROGRAM, AddEffect, CutPower, Links, RemoveEffect, Request, Setup
from chaosctl.linux.tcp_proxy import Clock, Labeller
from chaosctl.network.network import OPAQUE, Effect, Network

SWITCH_TIMEOUT_S = 30.0
"""The switch normally answers within a millisecond."""

MAX_QUEUE_S = 0.5
"""Packets that would queue longer at a slow link are dropped, as by a router, so that TCP slows down."""

SWITCH_EXITED = "the process that carries packets between the nodes ended unexpectedly. See stderr for its error."


class Packets:
    """A context manager that owns the switch process and the nodes' namespaces.

    `numbers` are the ports of each node. `capture` is the path of an optional pcapng file.
    """

    def __init__(
        self, nodes: Sequence[str], numbers: Sequence[int], network: NetworkModel, seed: int, capture: str = ""
    ) -> None:
        addresses = {node: address_of(number) for number, node in enumerate(nodes, 1)}
        self.places = {
            (node, number): Place(f"{address}:{number}", f"{address}:{number}")
            for node, address in addresses.items()
            for number in numbers
        }
        self.namespaces: dict[str, list[str]] = {}
        self._setup = Setup(network, addresses, seed, capture)
        self._handles: dict[Effect, int] = {}

    def __enter__(self) -> "Packets":
        self._pipe, theirs = Pipe()
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", PROGRAM, str(theirs.fileno()), *sys.path],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                start_new_session=True,  # Ctrl-C is for the runner. The switch exits when the pipe closes.
            )
        reply = self._request(self._setup)
        if isinstance(reply, str):
            self.__exit__()
            raise RunError(f"cannot make a network for each node: {reply}")
        self.namespaces = reply
        return self

    def __exit__(self, *_error: object) -> None:
        self._pipe.close()
        try:
            self._process.wait(SWITCH_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()

    async def carry(
        self,
        network: Network,
        _clock: Clock,
        _roots: Callable[[], Mapping[str, int]],
        _report: Callable[[str, str], None],
        _labeller: Labeller | None = None,
    ) -> None:
        """Mirror the effects of `network` to the switch until cancelled. Raises RunError if the switch exits."""
        network.share(self)
        await trio.lowlevel.wait_readable(self._pipe.fileno())  # Only on EOF: `_request` consumes all replies.
        raise RunError(SWITCH_EXITED)

    def add_effect(self, effect: Effect) -> bool:
        """Apply an effect in the switch, and return whether it concerns any link between nodes."""
        all_links = permutations(self._setup.addresses, 2)
        links = frozenset((source, dest) for source, dest in all_links if effect.concerns(source, dest, OPAQUE))
        if links:
            picklable = replace(effect, concerns=Links(links), on_spent=None, change=None, max_queue_s=MAX_QUEUE_S)
            self._handles[effect] = self._request(AddEffect(picklable))
        return bool(links)

    def remove_effect(self, effect: Effect) -> int:
        """Remove an effect, and return how many packets it affected."""
        return self._request(RemoveEffect(self._handles.pop(effect))) if effect in self._handles else 0

    def cut_power(self, node: str) -> None:
        """Drop the data left in a killed node's sockets, which Linux would otherwise still send."""
        self._request(CutPower(node))

    def _request(self, request: Setup | Request) -> Any:
        """Send a request to the switch and block for its reply, because faults must take effect at once."""
        try:
            self._pipe.send(request)
            if self._pipe.poll(SWITCH_TIMEOUT_S):
                return self._pipe.recv()
        except (EOFError, ConnectionError) as error:
            raise RunError(SWITCH_EXITED) from error
        raise RunError(f"the process that carries packets did not answer within {SWITCH_TIMEOUT_S:g} s.")
