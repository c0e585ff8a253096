"""The process beside each node of a service: it starts the service, and sends it the operations of clients.

To the runner it is a node: it reads and writes Maelstrom's messages, one a line. It answers `init` when the service is
ready, and ends when the service ends. A crash kills it together with the service. A pause does not stop it.
"""

import ctypes
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, NoReturn

import msgspec

from chaosctl.adapter.described import Described, SystemInstructions
from chaosctl.errors import REFUSED
from chaosctl.linux.namespaces import enter
from chaosctl.linux.power_cut import DISK, restore_power, sync_disk
from chaosctl.linux.process_tree import descendants
from chaosctl.node.host import VARIABLE, read_settings
from chaosctl.node.messages import RUNNER, ErrorCode
from chaosctl.systems.http import ANSWERED, FILE, HARMLESS, Doubtful, Instructions, Requests
from chaosctl.systems.system import Refused

PROGRAM = "import sys; sys.path[:] = sys.argv[1:]; from chaosctl.adapter.adapter import main; main()"
"""It imports what the runner would: `-m` would look in the node's data folder first."""

SET_CHILD_SUBREAPER = 36
"""What the service starts in the background stays below this process, where faults find it (Linux: prctl.h)."""

MAX_HTTP_REQUESTS, MAX_SERVER_CONNECTIONS = 1024, 64
"""Operations under way at once; more wait here. PostgreSQL accepts only 100 connections."""

POLL_S = 0.05

ANSWERS = {"audit": "balances", "acquire": "token", "txn": "txn"}
"""The field of an answer that has the value, where that is not `value`."""


Body = dict[str, Any]

_ending = threading.Lock()


def command() -> tuple[str, ...]:
    """Return the argv that starts the adapter of any node. It finds its instructions beside its data folder."""
    return (sys.executable, "-P", "-c", PROGRAM, *(str(Path(place).absolute()) for place in sys.path))


def main() -> None:
    """Serve the runner until it has gone, or the service has."""
    ctypes.CDLL(None).prctl(SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    instructions = msgspec.json.decode(Path("..", FILE).read_bytes(), type=Instructions | SystemInstructions)
    enter(instructions.namespaces)  # Before anything starts a thread.
    incarnation, has_disk = read_settings(os.environ).incarnation, Path("..", DISK).exists()
    if has_disk and incarnation:
        _restore_power(instructions.start_timeout)
    service = Requests(instructions) if isinstance(instructions, Instructions) else Described(instructions, _abort)
    if commands := service.commands():
        _wait_for_ports(instructions.ports, instructions.start_timeout)
        for command in commands:
            threading.Thread(target=_watch, args=(_start(command, service.environment),), daemon=True).start()
        _become_ready(service, instructions.start_timeout)
        if has_disk and not incarnation:
            sync_disk(Path.cwd())  # A power cut takes no server that was installed long ago.
    init = msgspec.json.decode(sys.stdin.buffer.readline())
    node = init["body"]["node_id"]
    send = partial(_send, threading.Lock(), node)
    answer = partial(_answer, send)
    answer(init, {"type": "init_ok"})
    if isinstance(service, Described):
        names = (f"{node}/{incarnation}/{number}" for number in count(1))
        threading.Thread(target=service.watch_leader, args=(partial(_tell, send, names),), daemon=True).start()
    with ThreadPoolExecutor(MAX_HTTP_REQUESTS if isinstance(service, Requests) else MAX_SERVER_CONNECTIONS) as threads:
        for line in sys.stdin.buffer:
            threads.submit(_do, service, msgspec.json.decode(line), answer, time.monotonic() + instructions.timeout)
        _end("the runner has gone")


def _restore_power(timeout: float) -> None:
    try:
        restore_power(Path.cwd(), timeout)
    except OSError as error:
        _abort(f"cannot mount the disk after the power cut: {error}")


def _start(command: list[str], environment: dict[str, str]) -> subprocess.Popen[bytes]:
    variables = {key: value for key, value in os.environ.items() if key != VARIABLE} | environment
    try:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=sys.stderr, env=variables)
    except OSError as error:
        _end(f"cannot start {command[0]!r}: {error.strerror}")


def _wait_for_ports(ports: list[int], timeout: float) -> None:
    """Wait until nothing is left of the service that was killed here before."""
    # The kernel may need a moment to free the memory of a large process, and closes its ports after that.
    deadline = time.monotonic() + timeout
    while _has_listener(ports) and time.monotonic() < deadline:
        time.sleep(POLL_S)


def _has_listener(ports: list[int]) -> bool:
    """Return whether anything listens at one of these ports, at any address."""
    wanted = {f"{port:04X}" for port in ports}
    for table in ("tcp", "tcp6"):
        place = Path("/proc/net", table)
        for row in place.read_text().splitlines()[1:] if place.exists() else ():
            _number, local, _remote, state, *_ = row.split()
            if state == "0A" and local.rpartition(":")[2] in wanted:
                return True
    return False


def _watch(service: subprocess.Popen[bytes]) -> None:
    """End with the service: the runner notes that this node has exited."""
    status = service.wait()
    how = f"by signal {-status}" if status < 0 else f"with status {status}"
    _end(f"the service ended {how}" + ("; it must stay in the foreground" if status == 0 else ""), max(status, 1))


def _become_ready(service: Requests | Described, timeout: float) -> None:
    deadline = time.monotonic() + timeout
    while why := service.is_ready():
        if time.monotonic() > deadline:
            _end(f"the service was not ready after {timeout:g} s: {why}")
        time.sleep(POLL_S)


def _do(service: Requests | Described, message: Body, answer: Callable[[Body, Body], None], deadline: float) -> None:
    """Do one operation and answer it. An error says whether the operation may have happened."""
    operation = message["body"]
    name = operation["type"]
    try:
        if time.monotonic() > deadline:
            raise Refused("no connection was free within the timeout")
        value = service.do(operation)
    except Refused as refused:
        answer(message, {"type": "error", "code": int(refused.code), "text": str(refused)})
    except Doubtful as doubt:
        code = ErrorCode.TEMPORARILY_UNAVAILABLE if name in HARMLESS else ErrorCode.CRASH
        answer(message, {"type": "error", "code": int(code), "text": str(doubt)})
    else:
        try:
            answer(message, {"type": f"{name}_ok"} | ({ANSWERS.get(name, "value"): value} if name in ANSWERED else {}))
        except TypeError as error:
            _abort(f"{name} of the system description returned a value that is not JSON: {error}")


def _answer(send: Callable[[str, Body], None], message: Body, body: Body) -> None:
    send(message["src"], body | {"in_reply_to": message["body"]["msg_id"]})


def _tell(send: Callable[[str, Body], None], names: Iterator[str], event: str, term: int) -> None:
    """Report an event of this node, as the nodes of built-in patterns do."""
    send(RUNNER, {"type": "event", "event": event, "role": "server", "id": next(names), "fields": {"term": term}})


def _send(lock: threading.Lock, node: str, dest: str, body: Body) -> None:
    line = msgspec.json.encode({"src": node, "dest": dest, "body": body}) + b"\n"
    with lock:
        while line:
            line = line[os.write(1, line) :]


def _abort(why: str) -> NoReturn:
    """End the whole run without a verdict: the service is not to blame."""
    _end(why, prefix=REFUSED)


def _end(why: str, status: int = 1, prefix: str = "chaosctl: ") -> NoReturn:
    """Say why, and end with everything that the service has started."""
    _ending.acquire()  # For good: another thread must not report the end of the service that this one kills.
    for pid in descendants(os.getpid()):
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            continue
    sys.stderr.write(f"{prefix}{why}\n")  # After the kills, because the runner reads the last line.
    sys.stderr.flush()
    os._exit(status)
