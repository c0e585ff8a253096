"""The `System` for one replica of the user's program: an HTTP service, or a worker without a port.

It adds to `HttpService` what an application of several services needs:

- A service with `once = true`, such as a migration, runs to its end on one node before any program starts.
- Operations can have any name, such as "order", and each returns an ID. An operation's *effects* are what it must leave
  behind under that ID, such as one row in the table `orders` and one in `payments`.
- Queries read those effects, with a GET request or a command.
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
from chaosctl.adapter.http_exchange import APPLICATION_OPERATION, RequestTemplate
from chaosctl.adapter.http_service import HttpOptions, HttpService, Operation
from chaosctl.adapter.json_paths import parse_body, suggest_path, value_at
from chaosctl.adapter.query import MAX_QUERY_S
from chaosctl.adapter.tcp_sockets import has_tcp_socket
from chaosctl.experiment.placeholders import fill, fill_text
from chaosctl.linux.process_tree import descendants
from chaosctl.node.messages import ErrorCode
from chaosctl.systems.system import Indeterminate, Refused

ONCE_DONE_FILE = Path("../../../once.done")
"""Appears in the run's folder when all `once` programs have succeeded. Relative to a node's data folder."""

MAX_SILENT_START_S = 5.0
"""A program without a `ready` URL counts as ready after this time, even if we have seen no socket of it.

We only poll for sockets, so we can miss a worker that closes each connection at once.
"""

POLL_S = 0.05


class Command(msgspec.Struct, frozen=True):
    """A program that runs to its end. Errors call it `name`."""

    name: str
    words: list[str]
    """The program and its arguments, with placeholders."""
    folder: str | None
    environment: Mapping[str, str]
    timeout_s: float


class ProgramOptions(HttpOptions, frozen=True):
    """The keys of `ServiceTable` for one replica. `ready` is empty for a worker."""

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
        if self.options.once:
            self._await_once_programs()
        self._started_s = time.monotonic()
        return super().start()

    def _await_once_programs(self) -> None:
        """Run the `once` programs if that is this node's job, or else wait until the other node has run them."""
        done_file = Path(os.path.normpath(self.node.folder / ONCE_DONE_FILE))
        while not done_file.exists():
            if self.node.name == self.options.once_node:
                for command in self.options.once:
                    sys.stderr.write(self._run_command(command))
                done_file.touch()
            time.sleep(POLL_S)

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
        if isinstance(source, str):
            return self._query_http(client, source, answer)
        command = Command(
            name=source[0],
            words=source,
            folder=self.options.folder,
            environment=self.options.environment,
            timeout_s=MAX_QUERY_S,
        )
        lines = self._run_command(command).splitlines()
        return [line.strip() for line in lines if line.strip()]

    def _query_http(self, client: HttpClient, source: str, answer: str) -> list[object]:
        """GET the path `source`, and return the values at `answer`. In "orders.*.id", `*` means each item of a list."""
        placeholder_values = self._node_values | self._login_values(client)
        with closing(client.with_timeout(MAX_QUERY_S)) as slow_client:
            response = self._send(slow_client, RequestTemplate("GET", source), placeholder_values)
        summary = f"GET {source}: {self._describe_response(response)}"
        if not response.is_2xx:
            raise Refused(summary)

        list_path, _, item_path = answer.partition("*")
        selected = value_at(parse_body(response.body), list_path.strip("."))
        if isinstance(selected, list):
            values = [value_at(item, item_path.strip(".")) for item in selected]
        else:
            values = [selected]
        # A list gives IDs, and a single integer is a count, such as the length of a queue.
        if not isinstance(selected, list | int) or not all(map(_is_id, values)):
            raise Refused(f'{summary} has no IDs or number at "{answer}". Set `answer`, such as "orders.*.id".')
        return values

    def _perform(self, client: HttpClient, operation: Operation) -> object:
        """Send an operation. Return its value, or with effects the ID under which they must appear."""
        if not self.options.has_effects:
            return super()._perform(client, operation)
        # The user chooses the names, so an operation called "transfer" must not get the rules of the bank workload.
        exchange = msgspec.structs.replace(self._send_operation(client, operation), name=APPLICATION_OPERATION)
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

    def _collect_node_values(self) -> dict[str, object]:
        return super()._collect_node_values() | self.options.addresses

    def _run_command(self, command: Command) -> str:
        """Return what a command prints. Its stderr goes to this node's log. Raises Refused if it fails."""
        variables = {name: fill_text(text, self._node_values) for name, text in command.environment.items()}
        try:
            result = subprocess.run(
                [fill_text(word, self._node_values) for word in command.words],
                cwd=fill(command.folder, self._node_values),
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
