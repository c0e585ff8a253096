"""The `System` for one replica of the user's program: an HTTP service, or a worker without a port.

It adds to `HttpService` what an application of several services needs:

- A service with `once = true`, such as a migration, runs to its end on one node before any program starts.
- With effects, operations can have any name, such as "order". Each returns the ID under which its effects must appear.
- The requests of a scenario are passed on as they are.
- Queries read those effects, with a GET request or a command.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from http import HTTPStatus
from pathlib import Path

import msgspec

from chaosctl.experiment.services.placeholders import PlaceholderValues, fill, fill_text, write_filled
from chaosctl.node.messages import ErrorCode
from chaosctl.services.adapter.http.exchange import APPLICATION_OPERATION, RequestTemplate
from chaosctl.services.adapter.http.json_paths import parse_body, suggest_path, value_at
from chaosctl.services.adapter.http.messages import RelayedRequest
from chaosctl.services.adapter.http.options import HttpOptions
from chaosctl.services.adapter.http.service import HttpService, Operation
from chaosctl.services.adapter.http.session import HttpSession
from chaosctl.services.linux.process_tree import descendants
from chaosctl.services.linux.tcp_table import has_tcp_socket
from chaosctl.services.servers.queries import MAX_QUERY_S, CommandQuery, HttpQuery
from chaosctl.services.servers.system import Indeterminate, Refused

MAX_SILENT_START_S = 5.0
"""A program without a `ready` URL counts as ready after this time, even if we have seen no socket of it.

We only poll for sockets, so we can miss a worker that closes each connection at once.
"""

POLL_S = 0.05


class OncePrograms(msgspec.Struct, frozen=True):
    """Programs that run to their end, one after the other."""

    commands: list[Command]
    files: dict[str, str]
    """Their configuration files, as in `ProgramOptions`."""
    node: str
    """The node that runs them."""
    done_file: str
    """Appears when all have succeeded. The other nodes wait for it, and no restart runs the programs again."""

    def run_or_await(self, node: str, values: PlaceholderValues) -> None:
        """Return when all have succeeded. Raises Refused if one fails."""
        while not Path(self.done_file).exists():
            if node == self.node:
                _write_files(self.files, values)
                for command in self.commands:
                    sys.stderr.write(command.run(values))
                Path(self.done_file).touch()
            time.sleep(POLL_S)


class ProgramOptions(HttpOptions, frozen=True):
    """The keys of `ServiceTable` for one replica. `ready` is empty for a worker."""

    once: OncePrograms | None = None
    once_ready: OncePrograms | None = None
    """The programs whose `after` names this one."""
    files: dict[str, str] = msgspec.field(default_factory=dict)
    """The template of each configuration file, by its name in the data folder."""


class Program(HttpService):
    """Starts the program, sends it the operations of a standard workload, and runs `get` and `command` queries."""

    Options = ProgramOptions
    options: ProgramOptions
    _first_asked_s: float | None = None
    """When `is_ready` was first called, on the monotonic clock. The program had just started then."""

    # Starting the node

    def start(self) -> list[list[str]]:
        """Return the command of the program, after the `once` programs have ended. Raises Refused if one fails."""
        _write_files(self.options.files, self._node_values)
        if self.options.once:
            self.options.once.run_or_await(self.node.name, self._node_values)
        return super().start()

    def setup(self, session: HttpSession) -> None:
        """Run the programs with `after`, and then send the `setup` requests."""
        if programs := self.options.once_ready:
            self._require_answer(session)
            session.close()  # A single-threaded server must be free for them.
            try:
                programs.run_or_await(self.node.name, self._node_values)
            except Refused as error:
                raise Refused(str(error), ErrorCode.NOT_SUPPORTED) from error  # Nobody tries it again.
        super().setup(session)

    def is_ready(self, session: HttpSession) -> bool:
        """Ask `ready`. A program without it is ready when it listens or connects."""
        if self.options.ready:
            return super().is_ready(session)
        self._first_asked_s = self._first_asked_s or time.monotonic()
        container = self.node.container
        has_socket = container.has_tcp_socket() if container else has_tcp_socket(descendants(os.getpid()))
        return has_socket or time.monotonic() - self._first_asked_s > MAX_SILENT_START_S

    # Queries

    def query(self, session: HttpSession, query: HttpQuery | CommandQuery) -> list[object]:
        """Return the values in the response to a GET request, or the lines that a command prints."""
        match query:
            case HttpQuery(url_path, json_path):
                return self._query_http(session, url_path, json_path)
            case CommandQuery(words):
                return self._query_command(words)

    def _query_command(self, words: list[str]) -> list[object]:
        command = Command(
            name=words[0],
            words=self.node.container.command_inside(*words) if self.node.container else words,
            folder=self.options.folder,
            environment=self.options.environment,
            timeout_s=MAX_QUERY_S,
        )
        lines = command.run(self._node_values).splitlines()
        return [line.strip() for line in lines if line.strip()]

    def _query_http(self, session: HttpSession, url_path: str, json_path: str) -> list[object]:
        response = session.send_slow(RequestTemplate("GET", url_path), session.logged_in_values(), MAX_QUERY_S)
        summary = f"GET {url_path}: {session.describe(response)}"
        if not response.is_2xx:
            raise Refused(summary)
        values = _ids_or_count_at(parse_body(response.body), json_path)
        if values is None:
            raise Refused(f'{summary} has no IDs or number at "{json_path}". Set `answer`, such as "orders.*.id".')
        return values


class ProgramWithEffects(Program):
    """A program whose operations have any name, and are judged by their effects."""

    def value_field(self, operation: str) -> str:  # noqa: ARG002 - the same for all.
        return "id"

    def is_read_only(self, operation: str) -> bool:  # noqa: ARG002
        """Return False for every operation: even one called "audit" must have effects."""
        return False

    def method_for(self, operation: Operation) -> tuple[Callable[..., object], list[object]]:
        return (self._relay if "file" in operation else self._perform_with_effects), [operation]

    def _relay(self, session: HttpSession, operation: Operation) -> str:
        """Send the request in the operation's `file`, and write the response to its `response_file`.

        They come in files because they may be long, and because their cookies must stay out of the message log.
        """
        try:
            request = msgspec.msgpack.decode(Path(operation["file"]).read_bytes(), type=RelayedRequest)
        except FileNotFoundError:
            raise Refused("the client had given up") from None
        try:
            response = session.relay(request)
        except Indeterminate as error:  # Its text has the whole URL, which may have a token.
            raise Indeterminate(f"no answer: {error.__cause__}") from error
        if Path(operation["file"]).exists():
            Path(operation["response_file"]).write_bytes(msgspec.msgpack.encode(response))
        if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            raise Indeterminate(f"status {response.status}")
        if response.status >= HTTPStatus.BAD_REQUEST:
            is_usual = operation["refusals"] is None or response.status in operation["refusals"]
            is_outage = response.is_outage or not is_usual
            raise Refused(f"status {response.status}", None if is_outage else ErrorCode.PRECONDITION_FAILED)
        return str(operation["id"])

    def _perform_with_effects(self, session: HttpSession, operation: Operation) -> str:
        """Send an operation, and return the ID under which its effects must appear."""
        exchange = self._send_operation(session, operation)
        # The user chooses the names, so an operation called "transfer" must not get the rules of the bank workload.
        exchange = msgspec.structs.replace(exchange, name=APPLICATION_OPERATION)
        # Before the run, the runner tries each operation without faults. An error in this preflight means that the
        # experiment file is wrong, so a 401 or a missing ID is reported as such a mistake.
        is_preflight = "preflight" in operation
        if not is_preflight:
            self._raise_if_logged_out(exchange)
        exchange.raise_for_status()
        exchange.raise_for_body()

        path = exchange.request.answer
        # The service chooses the ID if `answer` says where to find it. Otherwise it is the `{id}` that we sent.
        effect_id = value_at(exchange.document, path) if path else operation["id"]
        if _is_id(effect_id):
            return str(effect_id)
        hint = suggest_path(exchange.document, path, _is_id)
        why = f'{exchange.summary} has no ID at "{path}".{hint}'
        if is_preflight:
            raise Refused(why, ErrorCode.NOT_SUPPORTED)
        raise Indeterminate(why)


class Command(msgspec.Struct, frozen=True):
    """A program that runs to its end. Errors call it `name`.

    A failure becomes one line for the user, such as "migrate failed with status 1: ERROR: relation exists".
    """

    name: str
    words: list[str]
    """The program and its arguments, with placeholders."""
    folder: str | None
    environment: Mapping[str, str]
    timeout_s: float

    def run(self, values: PlaceholderValues) -> str:
        """Fill in the placeholders, and return what the program prints. Raises Refused if it fails.

        Its stderr goes to this node's log.
        """
        variables = {name: fill_text(text, values) for name, text in self.environment.items()}
        try:
            result = subprocess.run(
                [fill_text(word, values) for word in self.words],
                cwd=fill(self.folder, values),
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                errors="replace",
                timeout=self.timeout_s,
                check=False,
            )
        except subprocess.TimeoutExpired as error:
            raise Refused(f"{self.name} did not end within {self.timeout_s:g} s.") from error
        except OSError as error:
            raise Refused(f"{self.name} cannot start: {error.strerror}.") from error

        sys.stderr.write(result.stderr)
        if result.returncode:
            why = _last_error(result.stdout + result.stderr)
            raise Refused(f"{self.name} failed with status {result.returncode}: {why}")
        return result.stdout


def _write_files(templates: dict[str, str], values: PlaceholderValues) -> None:
    for name, template in templates.items():
        write_filled(template, Path(str(values["data"]), name), values)


def _ids_or_count_at(document: object, path: str) -> list[object] | None:
    """Return the IDs in a list, or one integer such as the length of a queue. Return None for anything else.

    In the path "orders.*.id", `*` means each item of the list at "orders".
    """
    list_path, _, item_path = path.partition("*")
    selected = value_at(document, list_path.strip("."))
    if isinstance(selected, list):
        ids = [value_at(item, item_path.strip(".")) for item in selected]
        return ids if all(map(_is_id, ids)) else None
    return [selected] if type(selected) is int else None


def _is_id(value: object) -> bool:
    return type(value) in (int, str)


def _last_error(output: str) -> str:
    """Return the last line that names an error, or else the last line. Indented lines belong to a stack trace."""
    lines = output.strip().splitlines()
    for line in reversed(lines):
        if "error" in line.lower() and not line.startswith(" "):
            return line
    return lines[-1] if lines else "no output"
