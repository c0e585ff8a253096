"""Calls the methods of a System for one node: it keeps the clients, and decides what each exception means.

A *client* is what `System.connect` returns, such as a database connection. A *probe* is a call that is no operation of
the workload: the setup, a query, or the question whether the node is ready or leads.
"""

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

from chaosctl.adapter.query import QueryRequest, QueryResult
from chaosctl.events import LEADER_CONFIRMED, LEADER_SILENT
from chaosctl.experiment.placeholders import as_literal
from chaosctl.linux.programs import find_program
from chaosctl.masking import expand, mask
from chaosctl.node.messages import ErrorCode
from chaosctl.registry import is_own_file, load
from chaosctl.systems.system import LEADER_EVENTS, Indeterminate, Node, Refused, System, load_system

INSTRUCTIONS_FILE = "service.json"
"""The instructions for a node's adapter, beside the node's data folder."""

HTTP_SERVICE = "chaosctl.adapter.http_service:HttpService"
"""The system without a `kind`. It is loaded by name, so that other systems need not import an HTTP library."""

BUGS = (NameError, ImportError, NotImplementedError, SyntaxError)
"""Exceptions that no fault causes."""

BUGS_IN_OWN_CODE = (AttributeError, TypeError, LookupError, ArithmeticError)
"""Drivers raise these on broken connections too, so they count only if the description's own code does."""

LEADER_POLL_S = 0.1


class Instructions(msgspec.Struct):
    """How to start and use one node. Times are in seconds."""

    kind: str | None
    options: dict[str, Any]
    node: Node
    namespaces: list[str]
    """Paths of the namespaces to enter, if the node has a network of its own."""
    start_timeout: float
    timeout: float
    has_leader: bool = False
    system_class: str = HTTP_SERVICE
    """The `System` to load if there is no `kind`."""

    def write(self, data_folder: Path) -> None:
        """Write the file that the adapter of the node with this data folder reads when it starts."""
        (data_folder.parent / INSTRUCTIONS_FILE).write_bytes(msgspec.json.format(msgspec.json.encode(self)))


class SystemDriver:
    """Calls a System from any thread. On a programming error in the user's file, it calls `abort` with a message."""

    def __init__(self, instructions: Instructions, abort: Callable[[str], NoReturn] = sys.exit) -> None:
        kind = instructions.kind
        system: type[System] = load_system(kind) if kind else load(instructions.system_class)
        quote = str if kind else as_literal  # In an HTTP template, braces in a secret must not become placeholders.
        options = msgspec.convert(expand(instructions.options, quote), system.Options)
        node = msgspec.structs.replace(instructions.node, password=expand(instructions.node.password))

        self._clients: list[Any] = []
        self._probe_clients: list[Any] = []  # Apart, so that probes do not change what operations see.
        self._lock = threading.Lock()
        self._abort = abort
        self._user_file = inspect.getfile(system) if is_own_file(kind) else None
        with self._calling(system.__init__, may_fail=False):
            self.system = system(node, options, instructions.timeout)

    def commands(self) -> list[list[str]]:
        """Return the commands that start the node."""
        commands = []
        with self._calling(self.system.start, may_fail=False):
            for program, *arguments in self.system.start():
                path = find_program(program) or program
                commands.append([path, *map(str, arguments)])
        return commands

    def try_setup(self) -> str:
        """Call the system's `setup`, if it has one. Return the error, or "" on success."""
        try:
            if type(self.system).setup is not System.setup:
                self._call(self._probe_clients, self.system.setup)
        except (Refused, Indeterminate) as error:
            if isinstance(error, Refused) and error.code == ErrorCode.NOT_SUPPORTED:
                self._abort(str(error))  # The file is wrong, so another try cannot help.
            return f"setup failed: {error}"
        return ""

    def why_not_ready(self) -> str:
        """Return why the node is not ready; empty if it is."""
        try:
            return "" if self._call(self._probe_clients, self.system.is_ready) else "is_ready did not return True"
        except (Refused, Indeterminate) as error:
            return str(error) or type(error).__name__

    def do(self, operation: dict[str, Any]) -> Any:
        """Return what the operation's method returns; raises Refused or Indeterminate."""
        method, arguments = self.system.method_for(operation)
        try:
            return self._call(self._clients, method, *arguments)
        except Refused as refused:
            # Only the author knows whether this means "held" or "no leader". A guess could blame a correct lock.
            if self._user_file and refused.is_ambiguous and operation["type"] in ("cas", "acquire", "transfer"):
                raise Refused(f"{refused}; if this is no outage, add ErrorCode.PRECONDITION_FAILED") from refused
            raise

    def answer_query(self, query: QueryRequest) -> None:
        """Run a query, and write its result to the file that the runner waits for."""
        try:
            values = self._call(self._probe_clients, self.system.query, expand(query.source), query.answer)
            rows = [value.decode(errors="replace") if isinstance(value, bytes) else value for value in values]
            result = QueryResult([mask(str(row)) for row in rows if row is not None])
        except (Refused, Indeterminate) as error:
            result = QueryResult(error=mask(str(error)))
        unfinished = Path(f"{query.file}.part")
        unfinished.write_bytes(msgspec.json.encode(result))
        unfinished.rename(query.file)

    def watch_leader(self, report: Callable[[str, int], None]) -> NoReturn:
        """Report when this node begins or ceases to lead, and when it stops or resumes answering as the leader."""
        became_leader, stepped_down = LEADER_EVENTS
        last_term = None  # None while it does not lead.
        was_silent = False
        while True:
            try:
                term = self._term_led()
                is_silent = False
            except (Refused, Indeterminate):
                term = last_term  # A leader that does not answer may still lead.
                is_silent = True

            if term != last_term:
                if last_term is not None:
                    report(stepped_down, last_term)
                if term is not None:
                    report(became_leader, term)
            elif term is not None and is_silent != was_silent:
                report(LEADER_SILENT if is_silent else LEADER_CONFIRMED, term)

            last_term = term
            was_silent = is_silent
            time.sleep(LEADER_POLL_S)

    def _term_led(self) -> int | None:
        term = self._call(self._probe_clients, self.system.term_led)
        if isinstance(term, bool) or not isinstance(term, int | None):
            self._abort(f"term_led of the system description must return an integer or None, not {term!r}")
        return term

    def _call(self, idle: list[Any], method: Callable[..., Any], *arguments: Any) -> Any:
        """Call a method with the idle client that was used last, or a new one. A client that fails is dropped."""
        with self._lock:
            client = idle.pop() if idle else None
        if client is None:
            client = self._connect()
        try:
            with self._calling(method):
                answer = method(client, *arguments)
        except Refused as refused:
            if not refused.is_broken:
                idle.append(client)
            raise
        idle.append(client)
        return answer

    def _connect(self) -> Any:
        try:
            with self._calling(self.system.connect):
                return self.system.connect()
        except Indeterminate as error:
            raise Refused(f"no connection: {error}", ErrorCode.TEMPORARILY_UNAVAILABLE) from error

    @contextmanager
    def _calling(self, method: Callable[..., Any], *, may_fail: bool = True) -> Iterator[None]:
        """Abort on a programming error. Turn any other exception except Refused into Indeterminate."""
        try:
            yield
        except (Refused, Indeterminate) as error:
            if not may_fail:
                self._abort(str(error))
            raise
        except Exception as error:
            text = self._describe(error, method)
            if not may_fail or self._is_bug(error, method):
                self._abort(text)
            raise Indeterminate(text) from error

    def _is_bug(self, error: Exception, method: Callable[..., Any]) -> bool:
        """Return whether an exception shows a programming error in the user's file, and not a fault."""
        if self._user_file is None:
            return False
        if method in (self.system.setup, self.system.is_ready) and isinstance(error, LookupError):
            return False  # A starting server may leave fields out.
        raised_in = traceback.extract_tb(error.__traceback__)[-1].filename
        is_own = raised_in in (self._user_file, __file__)  # A method with the wrong parameters fails in this file.
        return isinstance(error, BUGS) or (is_own and isinstance(error, BUGS_IN_OWN_CODE))

    def _describe(self, error: Exception, method: Callable[..., Any]) -> str:
        """Return an exception as one line, with its place in the user's file."""
        text = " ".join(f"{type(error).__name__}: {error}".split())
        if self._user_file is None:
            return text
        location = _location(error, method, self._user_file)
        name = getattr(method, "__name__", "it")
        return f"{location}: {name} raised {text}"


def _location(error: Exception, method: Callable[..., Any], file: str) -> str:
    """Return "name.py:line" for the innermost frame in `file`, or else for the definition of the method."""
    name = Path(file).name
    lines = [line for frame, line in traceback.walk_tb(error.__traceback__) if frame.f_code.co_filename == file]
    if lines:
        return f"{name}:{lines[-1]}"
    code = getattr(method, "__code__", None)
    return f"{name}:{code.co_firstlineno}" if code and code.co_filename == file else name
