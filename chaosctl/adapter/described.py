"""One node of a described system, as its adapter uses it: a client per thread, and what its exceptions mean."""

import inspect
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NoReturn

import msgspec

from chaosctl.events import LEADER_CONFIRMED, LEADER_SILENT
from chaosctl.node.messages import ErrorCode
from chaosctl.systems.http import Doubtful
from chaosctl.systems.system import LEADER_EVENTS, OWN_FILE, Node, Refused, load_system, path_of

ENVELOPE = ("type", "msg_id")
"""Fields of a request that are no argument of the operation."""

BUGS = (NameError, ImportError, NotImplementedError, SyntaxError)
"""Exceptions that no fault causes."""

BUGS_IN_OWN_CODE = (AttributeError, TypeError, LookupError, ArithmeticError)
"""Drivers raise these on broken connections too, so they count only if the description's own code does."""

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
    """Does operations by calling the description's methods. `abort` gets a programming error in the user's file."""

    def __init__(self, instructions: SystemInstructions, abort: Callable[[str], NoReturn] = sys.exit) -> None:
        system = load_system(instructions.kind)
        options = msgspec.convert(instructions.options, system.Options)
        self.environment: dict[str, str] = {}
        self._local, self._abort = threading.local(), abort
        self._own_file = inspect.getfile(system) if instructions.kind.endswith(OWN_FILE) else None
        with self._calling(system.__init__, may_fail=False):
            self.system = system(instructions.node, options, instructions.timeout)

    def commands(self) -> list[list[str]]:
        """Return the commands that start the node."""
        with self._calling(self.system.start, may_fail=False):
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
            with self._calling(self.system.connect):
                client = client or self.system.connect()
        except Doubtful as error:
            raise Refused(f"no connection: {error}") from error
        try:
            with self._calling(method):
                answer = method(client, *arguments)
        except Refused as refused:
            if not refused.is_broken:
                self._local.client = client
            raise
        self._local.client = client
        return answer

    @contextmanager
    def _calling(self, method: Callable[..., Any], *, may_fail: bool = True) -> Iterator[None]:
        """Abort on a programming error. Turn any other exception except Refused into Doubtful."""
        try:
            yield
        except Refused:
            raise
        except Exception as error:
            said = self._located(error, method)
            if not may_fail or self._is_bug(error, method):
                self._abort(said)
            raise Doubtful(said) from error

    def _is_bug(self, error: Exception, method: Callable[..., Any]) -> bool:
        if self._own_file is None:
            return False
        if method == self.system.is_ready and isinstance(error, LookupError):  # A starting server may leave fields out.
            return False
        # A method with the wrong parameters fails in this file.
        is_own = traceback.extract_tb(error.__traceback__)[-1].filename in (self._own_file, __file__)
        return isinstance(error, BUGS) or (is_own and isinstance(error, BUGS_IN_OWN_CODE))

    def _located(self, error: Exception, method: Callable[..., Any]) -> str:
        """Return an exception as one line, with its place in the user's file."""
        said = " ".join(f"{type(error).__name__}: {error}".split())
        if self._own_file is None:
            return said
        code = getattr(method, "__code__", None)
        places = [(code, code.co_firstlineno)] if code else []
        places += [(frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__)]
        lines = [f":{line}" for place, line in places if place.co_filename == self._own_file]
        return f"{Path(self._own_file).name}{''.join(lines[-1:])}: {getattr(method, '__name__', 'it')} raised {said}"
