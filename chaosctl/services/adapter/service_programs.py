"""Runs the programs of one node as children of its adapter, and ties their lives to the adapter's.

The runner watches only the adapter. So the adapter exits when a program ends on its own, and kills all programs when it
exits.

The adapter's last line on stderr gives the reason. Its prefix tells the runner what happened:

    SERVICE_EXIT_PREFIX    a program of the service ended
    ADAPTER_EXIT_PREFIX    the adapter gave up, for example because the service never became ready
    FATAL_PREFIX         the service is not to blame, so the run ends without a verdict
"""

import os
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

from chaosctl.node.host import SETTINGS_VARIABLE
from chaosctl.services.containers.container import AttachedContainer
from chaosctl.services.servers.system import System
from chaosctl.support.errors import ADAPTER_EXIT_PREFIX, FATAL_PREFIX, SERVICE_EXIT_PREFIX
from chaosctl.support.masking import mask
from chaosctl.support.process_tree import descendants

Process = subprocess.Popen[bytes]

_exit_lock = threading.Lock()


class ServicePrograms:
    """The running programs of a node."""

    def __init__(self) -> None:
        self._processes: list[Process] = []
        self._is_terminating = False
        self._container: AttachedContainer | None = None

    def start(self, commands: list[list[str]], system: System, container: AttachedContainer | None) -> None:
        """Start the programs, in the folder and with the environment that the system asks for."""
        self._container = container
        self._processes = [_start_process(command, system) for command in commands]
        for process in self._processes:
            threading.Thread(target=self._exit_when_ended, args=(process,), daemon=True).start()
        if container:
            container.forward_ports()

    @property
    def pid(self) -> int:
        """The process of the first program."""
        return self._processes[0].pid

    def send_sigterm(self) -> None:
        self._is_terminating = True
        if self._container:
            self._container.terminate()  # Our child only attaches to it.
            return
        for process in self._processes:
            process.terminate()

    def wait_until_ended(self) -> None:
        """Wait for the programs to exit, and then kill any remaining children, as a container does."""
        for process in self._processes:
            process.wait()
        _kill_descendants()

    def _exit_when_ended(self, process: Process) -> None:
        """Exit when a program ends on its own, so that the runner sees the node exit."""
        status = process.wait()
        if self._is_terminating:
            return
        if status < 0:
            status = 128 - status  # As a shell reports a signal.
        advice = "; it must stay in the foreground, or have `once = true`" if status == 0 else ""
        exit_adapter(f"the service exited with status {status}{advice}", status, prefix=SERVICE_EXIT_PREFIX)


def abort_run(reason: str) -> NoReturn:
    """End the whole run without a verdict: the service is not to blame."""
    exit_adapter(reason, prefix=FATAL_PREFIX)


def exit_adapter(reason: str, status: int = 1, prefix: str = ADAPTER_EXIT_PREFIX) -> NoReturn:
    """Kill all processes of the service, print the reason, and exit. Any thread may call this."""
    # The kills below wake the threads that wait for the programs, and those call this function too. The lock is never
    # released, so they block here, and only the first reason is printed.
    _exit_lock.acquire()
    _kill_descendants()
    sys.stderr.write(f"{prefix}{mask(reason)}\n")  # After the kills, because the runner reads the last line.
    sys.stderr.flush()
    os._exit(status)


def folder_and_variables(system: System) -> tuple[str, dict[str, str]]:
    """Return the working folder and the environment of the programs."""
    folder = system.working_folder or str(Path.cwd())
    variables = {name: value for name, value in os.environ.items() if name != SETTINGS_VARIABLE}
    variables.update(system.environment)
    variables.setdefault("PYTHONUNBUFFERED", "1")  # Or the stack trace of one trial is logged during a later one.
    variables["PWD"] = folder
    return folder, variables


def _start_process(command: list[str], system: System) -> Process:
    folder, variables = folder_and_variables(system)
    try:
        # Our stdout belongs to the runner, so the program's goes to the node's log.
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=sys.stderr, env=variables, cwd=folder)
    except OSError as error:
        exit_adapter(f"cannot start {command[0]!r}: {error.strerror}")


def _kill_descendants() -> None:
    for pid in descendants(os.getpid()):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
