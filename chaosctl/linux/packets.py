"""The network between the nodes of a service, packet by packet. Each node has an address in a namespace of its own.

So a program has the addresses that it would have on machines of its own, and faults can lose single packets.
What carries them is a process of its own (`switch`). It gets every effect that the runner's network has on nodes.
"""

import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from multiprocessing import Pipe
from typing import Any

import trio

from chaosctl.errors import RunError
from chaosctl.experiment.model import Network as NetworkModel
from chaosctl.linux.namespaces import address_of
from chaosctl.linux.ports import Place
from chaosctl.linux.switch import PROGRAM, Links, Setup
from chaosctl.linux.tcp_proxy import Clock
from chaosctl.network.network import OPAQUE, Effect, Network

ANSWER_S = 30.0
"""The process answers in less than a millisecond, unless the machine has stopped."""

MAX_QUEUE_S = 0.5
"""What would wait longer for a narrow link is dropped, as by a router: so senders notice that they are too fast."""

ENDED = "the process that carries packets between the nodes ended unexpectedly. See stderr for its error."


class Packets:
    """The namespaces of all nodes, and the process that connects them. Used as a context manager.

    `capture` is the file for Wireshark, if there is to be one.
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
        self._runner, theirs = Pipe()
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", PROGRAM, str(theirs.fileno()), *sys.path],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                pass_fds=[theirs.fileno()],
                start_new_session=True,  # A terminal's Ctrl-C is for the runner, whose end is this one's end.
            )
        made = self._ask(self._setup)
        if isinstance(made, str):
            self.__exit__()
            raise RunError(f"cannot make a network for each node: {made}")
        self.namespaces = made
        return self

    def __exit__(self, *_error: object) -> None:
        self._runner.close()
        try:
            self._process.wait(ANSWER_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()

    async def carry(
        self,
        network: Network,
        _clock: Clock,
        _roots: Callable[[], Mapping[str, int]],
        _report: Callable[[str, str], None],
    ) -> None:
        """Have the process follow a network until cancelled; raises RunError when it ends."""
        network.share(self)
        await trio.lowlevel.wait_readable(self._runner.fileno())  # Answers are read where they are awaited.
        raise RunError(ENDED)

    def add_effect(self, effect: Effect) -> bool:
        """Put an effect on the links between nodes that it concerns; returns whether there are any."""
        nodes = self._setup.addresses
        links = frozenset((a, b) for a in nodes for b in nodes if a != b and effect.concerns(a, b, OPAQUE))
        if links:
            there = replace(effect, concerns=Links(links), on_spent=None, change=None, max_queue_s=MAX_QUEUE_S)
            self._handles[effect] = self._ask(there)
        return bool(links)

    def remove_effect(self, effect: Effect) -> int:
        """Take it off again, and return how many packets it has affected."""
        return self._ask(self._handles.pop(effect)) if effect in self._handles else 0

    def cut_power(self, node: str) -> None:
        """Lose what a killed node has not yet sent. Its operating system would still send it."""
        self._ask(node)

    def _ask(self, order: Setup | Effect | int | str) -> Any:
        """Return the answer of the process. It comes at once: faults begin and end in the instant of their call."""
        try:
            self._runner.send(order)
            if self._runner.poll(ANSWER_S):
                return self._runner.recv()
        except (EOFError, ConnectionError) as error:
            raise RunError(ENDED) from error
        raise RunError(f"the process that carries packets did not answer within {ANSWER_S:g} s.")
