"""The child process of a `command` fault: runs the start command at once, and the end command when stdin closes.

Stdin also closes if chaosctl is killed, so the fault is always undone. Each failure is one line on stdout.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress

from chaosctl.support.masking import expand, mask_bytes
from chaosctl.support.process_tree import finish_command

MAX_OUTPUT_CHARS = 200
"""How much of a failed command's output is quoted."""


def main() -> None:
    """Run the commands in `sys.argv[1]`, the JSON array [start, end, timeout in seconds]."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _ignore_signal)
    start, end, timeout_s = json.loads(sys.argv[1])
    _run(start, timeout_s)
    sys.stdin.buffer.read()
    if end:
        _run(end, timeout_s)


def _run(command: list[str], timeout_s: float) -> None:
    """Run a command, kill any processes that it leaves behind, and report a failure."""
    with tempfile.TemporaryFile() as output:
        try:
            process = subprocess.Popen(
                expand(command), stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            )
        except OSError as error:
            _report(command, f"cannot start: {error.strerror}")
            return
        problem = finish_command(process, timeout_s)
        if problem:
            output.seek(0)
            text = " ".join(mask_bytes(output.read()).decode(errors="replace").split())
            _report(command, f"{problem}: {text[-MAX_OUTPUT_CHARS:]}" if text else problem)


def _report(command: list[str], problem: str) -> None:
    with suppress(BrokenPipeError):
        os.write(1, f'The command "{" ".join(command)}" {problem}\n'.encode())


def _ignore_signal(_number: int, _frame: object) -> None:
    """Ignore a signal; unlike SIG_IGN, this is not inherited by the commands."""
