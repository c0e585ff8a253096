"""Starts the process of an instance (`instance.py`), and passes its reports to a listener.

The last report is always `InstanceEnded`. The process is killed if its pulse stops.
"""

import subprocess
import threading
from contextlib import suppress

import msgspec

from chaosctl.applications.records.encoding import decode, encode
from chaosctl.applications.search.protocol import (
    PULSE_S,
    InstanceEnded,
    Job,
    Listener,
    Order,
    Report,
)
from chaosctl.runner.result import Failed
from chaosctl.runner.runtimes.supervisor import EXIT_TIMEOUT_S
from chaosctl.services.process.programs import python_command
from chaosctl.support.process_tree import kill_and_clear

MAX_MISSED_PULSES = 10
MAX_PULSES_TO_START = 60
"""How many pulses a new instance may miss. It gets more time, because it must first import its modules."""


class LocalInstance:
    """A process on this machine. It is killed if it freezes."""

    def __init__(self, job: Job, listener: Listener) -> None:
        command = python_command("chaosctl.applications.search.instance")
        # The process gets a session of its own, so that Ctrl-C in the terminal reaches only the search.
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        self._pulses_left = MAX_PULSES_TO_START
        self._is_frozen = False
        self._has_ended = threading.Event()
        self._watchdog = threading.Thread(target=self._kill_if_frozen, daemon=True)
        self._watchdog.start()
        self.send(job)
        threading.Thread(target=self._listen, args=(listener,), daemon=True).start()

    def send(self, order: Order | Job) -> None:
        assert self._process.stdin, "it is a pipe"
        with suppress(OSError, ValueError):  # The process has ended, which `_listen` reports.
            self._process.stdin.write(encode(order) + b"\n")
            self._process.stdin.flush()

    def interrupt(self) -> None:
        # An instance that is still starting loses its extra time. Closing stdin is the signal to end.
        self._pulses_left = min(self._pulses_left, MAX_MISSED_PULSES)
        assert self._process.stdin, "it is a pipe"
        with suppress(OSError):
            self._process.stdin.close()

    def _kill_if_frozen(self) -> None:
        # We count the turns of this loop instead of reading a clock. The search itself may have been stopped, as by
        # Ctrl-Z, and that time must not count against the instance.
        while not (self._is_frozen or self._has_ended.wait(PULSE_S)):
            self._pulses_left -= 1
            if self._pulses_left <= 0 and self._process.poll() is None:
                self._is_frozen = True
                kill_and_clear(self._process.pid, EXIT_TIMEOUT_S)

    def _listen(self, listener: Listener) -> None:
        assert self._process.stdout, "it is a pipe"
        failure = None
        with self._process.stdout as lines:
            for line in lines:
                self._pulses_left = MAX_MISSED_PULSES
                if line == b"\n":
                    continue
                try:
                    report = decode(line, Report)
                except msgspec.DecodeError as error:  # The search must not wait for a report that it cannot read.
                    report = Failed(f"a report of the process that ran the application cannot be read: {error}")
                    self.interrupt()
                if isinstance(report, Failed) and not failure:
                    failure = report
                listener(report)
        if status := self._process.wait():
            how = "was frozen" if self._is_frozen else f"exited with status {status}"
            failure = Failed(f"the process that ran the application {how}.")
        self._has_ended.set()
        self._watchdog.join()
        self.interrupt()  # The process has ended, so this only closes our end of its stdin.
        listener(InstanceEnded(failure, is_killed=bool(status)))
