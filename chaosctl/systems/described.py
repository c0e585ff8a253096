"""One node of a described system, as its adapter uses it: a client per thread, and what its exceptions mean."""

import threading
import time
from collections.abc import Callable
from typing import Any

import msgspec

from chaosctl.events import LEADER_CONFIRMED, LEADER_SILENT
from chaosctl.node.messages import ErrorCode
from chaosctl.systems.requests import Doubtful
from chaosctl.systems.system import LEADER_EVENTS, Node, Refused, load_system, path_of

ENVELOPE = ("type", "msg_id")
"""Fields of a request that are no argument of the operation."""

LOOK_S = 0.1
"""Seconds between two looks at who leads."""


class SystemInstructions(msgspec.Struct, tag="system"):
    """How to start and use one node of a described system. `ports` and `namespaces` are as for Instructions."""

    kind: str
    options: dict[str, Any]
    node: Node
    ports: list[int]
    namespaces: list[str]
    start_timeout: float
    timeout: float


class Described:
    """Does operations by calling the description's methods."""

    def __init__(self, instructions: SystemInstructions) -> None:
        system = load_system(instructions.kind)
        options = msgspec.convert(instructions.options, system.Options)
        self.system = system(instructions.node, options, instructions.timeout)
        self.environment: dict[str, str] = {}
        self._local = threading.local()

    def commands(self) -> list[list[str]]:
        """Return the commands that start the node."""
        return [[path_of(program) or program, *map(str, words)] for program, *words in self.system.start()]

    def is_ready(self) -> str:
        """Return why the node is not ready; empty where it is."""
        try:
            return "" if self._call(self.system.is_ready) else "is_ready did not return True"
        except (Refused, Doubtful) as error:
            return str(error)

    def do(self, operation: dict[str, Any]) -> Any:
        """Return what the operation's method returns; raises Refused or Doubtful."""
        method = getattr(self.system, operation["type"], None)
        if method is None:
            raise Refused(f"{type(self.system).__name__} has no method {operation['type']}", ErrorCode.NOT_SUPPORTED)
        return self._call(method, *(value for name, value in operation.items() if name not in ENVELOPE))

    def watch_leader(self, tell: Callable[[str, int], None]) -> None:
        """Tell when this node begins or ceases to lead, with the term. Never returns."""
        led, was_silent = None, False
        while self.system.has_leader():
            try:
                term, is_silent = self._call(self.system.term_led), False
            except (Refused, Doubtful):
                term, is_silent = led, True
            if led is not None and term == led and is_silent != was_silent:
                tell(LEADER_SILENT if is_silent else LEADER_CONFIRMED, led)
            if led is not None and term != led:
                tell(LEADER_EVENTS[1], led)
            if term is not None and term != led:
                tell(LEADER_EVENTS[0], term)
            led, was_silent = term, is_silent
            time.sleep(LOOK_S)

    def _call(self, method: Callable[..., Any], *arguments: Any) -> Any:
        """Call a method with this thread's client. After a failure, the next call gets a new one."""
        client = self._local.__dict__.pop("client", None)
        try:
            client = client or self.system.connect()
            answer = method(client, *arguments)
        except Refused as refused:
            if not refused.is_broken:
                self._local.client = client
            raise
        except Exception as error:
            said = f"{type(error).__name__}: {error}"
            raise (Refused(f"no connection: {said}") if client is None else Doubtful(said)) from error
        self._local.client = client
        return answer
