"""The child process of a `command` fault: runs the start command at once, and the end command when stdin closes.

Stdin also closes if chaosctl is killed, so the fault is undone even then. Each run of a command is one
`CommandReport`, as a line of JSON on stdout.
"""

import os
import select
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import IO, Literal

import msgspec

from chaosctl.runner.cluster.command_job import RETRY_PAUSE_S, CommandJob, CommandReport
from chaosctl.support.masking import expand, mask_bytes
from chaosctl.support.process_tree import finish_command

MAX_OUTPUT_CHARS = 2_000
"""How much of the end of a command's output is recorded."""

PIPE_BYTES = 1 << 16
"""What a pipe holds on Linux. We keep that much output, so that a secret is still whole when we mask it."""

POLL_S = 0.005


def main() -> None:
    """Do the `CommandJob` in `sys.argv[1]`."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _ignore_signal)
    job = msgspec.json.decode(sys.argv[1], type=CommandJob)
    started = _run("start", job.start, job.timeout_s)
    _send(started, job)
    if not started.problem:  # A failed start may have done a part of its work, which we undo at once.
        sys.stdin.buffer.read()
    if job.end:
        _undo(job)


def _undo(job: CommandJob) -> None:
    """Run the end command until it succeeds, or the time for retries is over."""
    report = _run("end", job.end, job.timeout_s)
    deadline_s = time.monotonic() + job.retry_s
    while report.problem and time.monotonic() < deadline_s:
        _send(report, job)
        time.sleep(RETRY_PAUSE_S)
        report = _run("end", job.end, job.timeout_s)
    report.is_given_up = bool(report.problem)
    _send(report, job)


def _run(step: Literal["start", "end"], command: list[str], timeout_s: float) -> CommandReport:
    """Run a command, and kill what it leaves behind in its process group."""
    launched_ns = time.monotonic_ns()
    try:
        process = subprocess.Popen(
            expand(command),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    except (OSError, ValueError) as error:  # A word may have a null byte.
        reason = error.strerror if isinstance(error, OSError) else error
        return CommandReport(step, launched_ns, time.monotonic_ns(), f"cannot start: {reason}")

    assert process.stdout is not None, "the process was started with a pipe"
    with process.stdout as pipe, ThreadPoolExecutor(1) as waiter:
        problem = waiter.submit(finish_command, process, timeout_s)
        output = b""
        while not problem.done():
            output = (output + _read(pipe))[-PIPE_BYTES:]
        returned_ns = time.monotonic_ns()
        output += _read(pipe)
        _drain_for_daemons(pipe)
    text = mask_bytes(output).decode(errors="replace")[-MAX_OUTPUT_CHARS:]
    return CommandReport(step, launched_ns, returned_ns, problem.result(), text)


def _read(pipe: IO[bytes]) -> bytes:
    """Return what the pipe has. If that is nothing, take POLL_S."""
    if not select.select([pipe], [], [], POLL_S)[0]:
        return b""
    data = os.read(pipe.fileno(), PIPE_BYTES)
    if not data:
        time.sleep(POLL_S)
    return data


def _drain_for_daemons(pipe: IO[bytes]) -> None:
    """Discard further output, for as long as a process has the pipe open.

    An end command may start a server in a session of its own. Without a reader, its next log line would kill it.
    """
    is_closed = select.select([pipe], [], [], 0)[0] and not os.read(pipe.fileno(), 1)
    if not is_closed:
        nowhere = subprocess.DEVNULL
        subprocess.Popen(["/bin/cat"], stdin=pipe, stdout=nowhere, stderr=nowhere, start_new_session=True)


def _send(report: CommandReport, job: CommandJob) -> None:
    try:
        os.write(1, msgspec.json.encode(report) + b"\n")
    except BrokenPipeError:  # chaosctl was killed, so only we can tell the user.
        if report.is_given_up:
            with suppress(OSError):  # The terminal may be gone too.
                os.write(2, f"{job.describe_left_in_force()}\n".encode())


def _ignore_signal(_number: int, _frame: object) -> None:
    """Ignore a signal; unlike SIG_IGN, this is not inherited by the commands."""
