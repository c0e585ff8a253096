"""One replica of the user's program: an HTTP service, or a worker without a port.

A service with `once = true`, such as a migration, is no replica. One node runs it to its end before any program starts.
"""

import os
import subprocess
import sys
import time
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

import msgspec

from chaosctl.adapter.http_client import HttpClient
from chaosctl.adapter.http_exchange import Request
from chaosctl.adapter.http_service import HttpOptions, HttpService, Operation
from chaosctl.adapter.json_paths import find, parse, suggest
from chaosctl.adapter.query import MAX_QUERY_S
from chaosctl.adapter.tcp_sockets import has_tcp_socket
from chaosctl.experiment.placeholders import fill, fill_text
from chaosctl.linux.process_tree import descendants
from chaosctl.node.messages import ErrorCode
from chaosctl.systems.system import Indeterminate, Refused

ONCE_DONE = Path("../../../once.done")
"""Appears in the run's folder when all `once` programs have succeeded. Relative to a node's data folder."""

MAX_SILENT_START_S = 5.0
"""A worker counts as ready after this time in any case. Its connections may be too short to be seen."""

POLL_S = 0.05


class Command(msgspec.Struct, frozen=True):
    """A program that runs to its end. Errors call it `name`."""

    name: str
    words: list[str]
    folder: str | None
    environment: Mapping[str, str]
    timeout_s: float


class ProgramOptions(HttpOptions, frozen=True):
    """The keys of `experiment.model.Service` for one replica. `ready` is empty for a worker."""

    has_effects: bool = False
    """Whether operations have any name and return their ID. Otherwise they are those of a standard workload."""
    addresses: dict[str, str] = msgspec.field(default_factory=dict)
    """The values of placeholders such as `{db:5432}`."""
    once: list[Command] = msgspec.field(default_factory=list)
    once_node: str = ""
    """The node that runs the `once` programs. The others wait for it."""


class Program(HttpService):
    """Starts the program, sends it operations of any name, and runs `get` and `command` queries."""

    Options = ProgramOptions
    options: ProgramOptions

    def start(self) -> list[list[str]]:
        """Return the command of the program, after the `once` programs have ended. Raises Refused if one fails."""
        done = Path(os.path.normpath(self.node.folder / ONCE_DONE))
        while self.options.once and not done.exists():
            if self.node.name == self.options.once_node:
                for command in self.options.once:
                    sys.stderr.write(self._run(command))
                done.touch()
            time.sleep(POLL_S)
        self._started_s = time.monotonic()
        return super().start()

    def is_ready(self, client: HttpClient) -> bool:
        """Ask `ready`. A program without it is ready when it listens or connects."""
        if self.options.ready:
            return super().is_ready(client)
        running_s = time.monotonic() - self._started_s
        return has_tcp_socket(descendants(os.getpid())) or running_s > MAX_SILENT_START_S

    def value_field(self, operation: str) -> str | None:
        return "id" if self.options.has_effects else super().value_field(operation)

    def is_read_only(self, operation: str) -> bool:
        """Return False for every operation of an application: even one called "audit" must have effects."""
        return not self.options.has_effects and super().is_read_only(operation)

    def query(self, client: HttpClient, source: str | list[str], answer: str) -> list[object]:
        """Return the lines that a command prints, or the values in the answer to a GET request."""
        if isinstance(source, list):
            command = Command(source[0], source, self.options.folder, self.options.environment, MAX_QUERY_S)
            return [line.strip() for line in self._run(command).splitlines() if line.strip()]
        return self._query_http(client, source, answer)

    def _query_http(self, client: HttpClient, source: str, answer: str) -> list[object]:
        """GET the path `source`, and return the values at `answer`. In "orders.*.id", `*` means each item of a list."""
        fields = self._values | self._log_in(client)
        with closing(client.with_timeout(MAX_QUERY_S)) as slow_client:
            response = self._send(slow_client, Request("GET", source), fields)
        summary = f"GET {source}: {self._describe(response)}"
        if not response.is_2xx:
            raise Refused(summary)

        list_path, _, item_path = answer.partition("*")
        selected = find(parse(response.body), list_path.strip("."))
        values = [selected]
        if isinstance(selected, list):
            values = [find(item, item_path.strip(".")) for item in selected]
        if not isinstance(selected, list | int) or not all(map(_is_id, values)):
            raise Refused(f'{summary} has no IDs or number at "{answer}". Set `answer`, such as "orders.*.id".')
        return values

    def _perform(self, client: HttpClient, operation: Operation) -> object:
        """Send an operation. Return its value, or with effects the ID under which they must appear."""
        if not self.options.has_effects:
            return super()._perform(client, operation)
        # The user chooses the names, so an operation called "transfer" must not get the rules of the bank workload.
        exchange = msgspec.structs.replace(self._send_operation(client, operation), name="")
        is_preflight = "preflight" in operation
        if not is_preflight:
            self._raise_if_logged_out(exchange)
        exchange.raise_for_status()
        exchange.raise_for_body()

        path = exchange.request.answer
        effect_id = find(exchange.document, path) if path else operation["id"]
        if _is_id(effect_id):
            return str(effect_id)
        hint = suggest(exchange.document, path, _is_id)
        why = f'{exchange.summary} has no ID at "{path}".{hint}'
        if is_preflight:
            raise Refused(why, ErrorCode.NOT_SUPPORTED)
        raise Indeterminate(why)

    def _node_values(self) -> dict[str, object]:
        return super()._node_values() | self.options.addresses

    def _run(self, command: Command) -> str:
        """Return what a command prints. Its stderr goes to this node's log. Raises Refused if it fails."""
        variables = {name: fill_text(text, self._values) for name, text in command.environment.items()}
        try:
            result = subprocess.run(
                [fill_text(word, self._values) for word in command.words],
                cwd=fill(command.folder, self._values),
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                errors="replace",
                timeout=command.timeout_s,
                check=False,
            )
        except subprocess.TimeoutExpired as error:
            raise Refused(f"{command.name} did not end within {command.timeout_s:g} s.") from error
        except OSError as error:
            raise Refused(f"{command.name} cannot start: {error.strerror}.") from error
        sys.stderr.write(result.stderr)
        if result.returncode:
            why = _last_error(result.stdout + result.stderr)
            raise Refused(f"{command.name} failed with status {result.returncode}: {why}")
        return result.stdout


def _is_id(value: object) -> bool:
    return type(value) in (int, str)


def _last_error(output: str) -> str:
    """Return the last line that names an error, or else the last line. Indented lines belong to a stack trace."""
    lines = output.strip().splitlines()
    for line in reversed(lines):
        if "error" in line.lower() and not line.startswith(" "):
            return line
    return lines[-1] if lines else "no output"
