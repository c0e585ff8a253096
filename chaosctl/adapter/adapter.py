"""The process beside each node of a service: it starts the service, and sends it the operations of clients.

To the runner it is a node: it speaks Maelstrom's protocol on stdin and stdout. It answers `init` when the service is
ready, and ends when the service ends. A crash kills it together with the service. A pause does not stop it.
Beside its `body`, each answer has `service_ns`: how long the operation waited for the service.

A graceful stop has three steps, so that the adapter itself drops no request. The runner sends `terminate`, and goes on
sending requests. The adapter reports when the service has ended. The runner then sends `exit` as its last line.
"""

import ctypes
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from queue import SimpleQueue
from typing import Any, NoReturn

import msgspec

from chaosctl.adapter.driver import INSTRUCTIONS_FILE, Instructions, SystemDriver
from chaosctl.adapter.query import QueryRequest
from chaosctl.adapter.stopwatch import STOPWATCH
from chaosctl.adapter.tcp_sockets import has_listener
from chaosctl.adapter.workers import Workers
from chaosctl.errors import ADAPTER_EXIT, REFUSED, SERVICE_EXIT
from chaosctl.events import TERMINATED
from chaosctl.linux.namespaces import enter
from chaosctl.linux.power_cut import DISK, restore_power, sync_disk
from chaosctl.linux.process_tree import descendants
from chaosctl.masking import mask
from chaosctl.node.host import SETTINGS_VARIABLE, read_settings
from chaosctl.node.messages import RUNNER, ErrorCode
from chaosctl.systems.system import Indeterminate, Refused, System

PROGRAM = "import sys; sys.path[:] = sys.argv[1:]; from chaosctl.adapter.adapter import main; main()"
"""Uses the runner's import path. With `-m`, a module in the node's data folder could shadow one of ours."""

SET_CHILD_SUBREAPER = 36
"""The prctl(2) option that keeps the service's daemonized children in our process tree, where faults find them."""

POLL_S = 0.02

JsonObject = dict[str, Any]
Process = subprocess.Popen[bytes]

_exit_lock = threading.Lock()


def command() -> tuple[str, ...]:
    """Return the argv that starts the adapter of any node. It finds its instructions beside its data folder."""
    return (sys.executable, "-P", "-c", PROGRAM, *(str(Path(path).absolute()) for path in sys.path))


def main() -> None:
    """Start the service, and serve the runner until either of them exits."""
    ctypes.CDLL(None).prctl(SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    instructions = msgspec.json.decode(Path("..", INSTRUCTIONS_FILE).read_bytes(), type=Instructions)
    enter(instructions.namespaces)  # Before anything starts a thread.

    incarnation = read_settings(os.environ).incarnation
    is_first_start = incarnation == 0
    has_disk = Path("..", DISK).exists()
    if has_disk and not is_first_start:
        _restore_power(instructions.start_timeout)

    driver = SystemDriver(instructions, _abort)
    stopping = threading.Event()
    programs = _start_service(driver, instructions, stopping, needs_setup=is_first_start)
    if programs and has_disk and is_first_start:
        sync_disk(Path.cwd())  # A power cut must not undo the initial setup.

    init = msgspec.json.decode(sys.stdin.buffer.readline())
    output = _Output(init["body"]["node_id"], incarnation)
    output.answer(init, {"type": "init_ok"})
    if instructions.has_leader:
        threading.Thread(target=driver.watch_leader, args=(output.report,), daemon=True).start()
    _serve(driver, programs, output, stopping, instructions.timeout)


def _serve(
    driver: SystemDriver, programs: list[Process], output: "_Output", stopping: threading.Event, timeout_s: float
) -> NoReturn:
    """Handle the operations of clients and the commands of the runner, until `exit` or the end of stdin."""
    workers = Workers(driver.system.max_clients)
    for message in map(msgspec.json.decode, sys.stdin.buffer):
        if message["src"] != RUNNER:
            deadline = time.monotonic() + timeout_s
            queued_ns = time.monotonic_ns() if workers.are_all_busy else None
            workers.submit(partial(_perform, driver, message, output, deadline, queued_ns))
            continue
        match message["body"]["type"]:
            case "query":
                query = msgspec.convert(message["body"], QueryRequest)
                workers.submit(partial(driver.answer_query, query))
            case "terminate":
                stopping.set()
                threading.Thread(target=_terminate, args=(programs, output.report), daemon=True).start()
            case "exit":
                workers.finish()
                output.close()
                _exit("the service ended after SIGTERM", status=0, prefix=SERVICE_EXIT)
    _exit("the runner has gone")


def _start_service(
    driver: SystemDriver, instructions: Instructions, stopping: threading.Event, *, needs_setup: bool
) -> list[Process]:
    """Start the node's programs, and return them when it is ready. A service that already runs has none."""
    commands = driver.commands()
    if not commands:
        return []
    ports = [int(address.rpartition(":")[2]) for address in instructions.node.listening.values()]
    _wait_for_ports(ports, instructions.start_timeout)

    programs = [_start(command, driver.system) for command in commands]
    for program in programs:
        threading.Thread(target=_watch, args=(program, stopping), daemon=True).start()

    steps = [driver.try_setup, driver.why_not_ready] if needs_setup else [driver.why_not_ready]
    _wait_until_ready(steps, instructions.start_timeout)
    return programs


def _restore_power(timeout: float) -> None:
    try:
        restore_power(Path.cwd(), timeout)
    except OSError as error:
        _abort(f"cannot mount the disk after the power cut: {error}")


def _start(command: list[str], system: System) -> Process:
    variables = {key: value for key, value in os.environ.items() if key != SETTINGS_VARIABLE}
    variables.update(system.environment)
    folder = system.working_folder or str(Path.cwd())
    variables["PWD"] = folder
    try:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=sys.stderr, env=variables, cwd=folder)
    except OSError as error:
        _exit(f"cannot start {command[0]!r}: {error.strerror}")


def _wait_for_ports(ports: list[int], timeout: float) -> None:
    """Wait until the previous, killed incarnation has released its ports."""
    # The kernel may need a moment to free the memory of a large process, and closes its ports after that.
    deadline = time.monotonic() + timeout
    while has_listener(ports) and time.monotonic() < deadline:
        time.sleep(POLL_S)


def _watch(service: Process, stopping: threading.Event) -> None:
    """Exit when the service does, so that the runner sees the node exit."""
    status = service.wait()
    if stopping.is_set():
        return
    how = f"by signal {-status}" if status < 0 else f"with status {status}"
    advice = "; it must stay in the foreground" if status == 0 else ""
    _exit(f"the service ended {how}{advice}", max(status, 1), prefix=SERVICE_EXIT)


def _terminate(programs: list[Process], report: Callable[[str], None]) -> None:
    """Stop the programs as a container is stopped: they get SIGTERM, and children that outlive them are killed."""
    for program in programs:
        program.terminate()
    for program in programs:
        program.wait()
    _kill_descendants()
    report(TERMINATED)


def _wait_until_ready(steps: list[Callable[[], str]], timeout: float) -> None:
    """Retry each step until it returns an empty string instead of an error."""
    deadline = time.monotonic() + timeout
    for step in steps:
        while why := step():
            if time.monotonic() > deadline:
                _exit(f"the service was not ready after {timeout:g} s: {why}")
            time.sleep(POLL_S)


def _perform(
    driver: SystemDriver, message: JsonObject, output: "_Output", deadline: float, queued_ns: int | None
) -> None:
    """Do one operation and answer it. `queued_ns` is when it arrived, if all threads were busy then."""
    STOPWATCH.reset(queued_ns)
    reply = _reply_to(message["body"], driver, deadline)
    try:
        output.answer(message, reply, STOPWATCH.elapsed_ns())
    except TypeError as error:
        _abort(f"{message['body']['type']} of the system description returned a value that is not JSON: {error}")


def _reply_to(operation: JsonObject, driver: SystemDriver, deadline: float) -> JsonObject:
    """Do one operation and return its reply. An error says whether the operation may have happened."""
    name = operation["type"]
    try:
        if time.monotonic() > deadline:
            raise Refused("no connection was free within the timeout")
        value = mask(driver.do(operation))
    except Refused as refused:
        return {"type": "error", "code": int(refused.code), "text": mask(str(refused))}
    except Indeterminate as error:
        code = ErrorCode.TEMPORARILY_UNAVAILABLE if driver.system.is_read_only(name) else ErrorCode.CRASH
        return {"type": "error", "code": int(code), "text": mask(str(error))}

    reply = {"type": f"{name}_ok"}
    if field := driver.system.value_field(name):
        reply[field] = value
    return reply


class _Output:
    """Writes the node's messages to stdout, from any thread.

    One thread writes all lines that are ready in one call, so under load the runner wakes once for many answers.
    """

    def __init__(self, node: str, incarnation: int) -> None:
        self._node = node
        self._incarnation = incarnation
        self._event_numbers = count(1)
        self._lines: SimpleQueue[bytes] = SimpleQueue()  # An empty line ends the writer.
        self._writer = threading.Thread(target=self._write_lines, daemon=True)
        self._writer.start()

    def answer(self, request: JsonObject, body: JsonObject, service_ns: int | None = None) -> None:
        self._send(request["src"], body | {"in_reply_to": request["body"]["msg_id"]}, service_ns)

    def report(self, event: str, term: int | None = None) -> None:
        """Report an event of this node, as the nodes of built-in patterns do."""
        event_id = f"{self._node}/{self._incarnation}/{next(self._event_numbers)}"
        fields = {} if term is None else {"term": term}
        self._send(RUNNER, {"type": "event", "event": event, "role": "server", "id": event_id, "fields": fields})

    def close(self) -> None:
        """Wait until all messages so far are written."""
        self._lines.put(b"")
        self._writer.join()

    def _send(self, dest: str, body: JsonObject, service_ns: int | None = None) -> None:
        message = {"src": self._node, "dest": dest, "body": body, "service_ns": service_ns}
        self._lines.put(msgspec.json.encode(message, enc_hook=_to_builtin) + b"\n")

    def _write_lines(self) -> None:
        lines: list[bytes] = []
        while b"" not in lines:
            lines = [self._lines.get()]
            while not self._lines.empty():
                lines.append(self._lines.get())
            data = b"".join(lines)
            while data:
                written = os.write(1, data)
                data = data[written:]


def _to_builtin(value: object) -> object:
    """Return the built-in value for an instance of a subclass, such as the Int64 of MongoDB's driver."""
    for kind in (int, float, str):
        if isinstance(value, kind):
            return kind(value)
    raise TypeError(f"it has the type {type(value).__name__}")


def _kill_descendants() -> None:
    for pid in descendants(os.getpid()):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def _abort(why: str) -> NoReturn:
    """End the whole run without a verdict: the service is not to blame."""
    _exit(why, prefix=REFUSED)


def _exit(why: str, status: int = 1, prefix: str = ADAPTER_EXIT) -> NoReturn:
    """Kill all processes of the service, print the reason, and exit."""
    _exit_lock.acquire()  # Never released, so that no other thread reports the exits that this one causes.
    _kill_descendants()
    sys.stderr.write(f"{prefix}{mask(why)}\n")  # After the kills, because the runner reads the last line.
    sys.stderr.flush()
    os._exit(status)
