"""The process that runs the commands of one fault: the first at once, the second when its stdin ends.

That also happens when chaosctl is killed, so nothing stays disturbed. It says on stdout what failed, a line for each.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress

from chaosctl.masking import expand, mask_bytes

LONGEST_WORDS = 200
"""Of what a failed command has said, so many characters are reported."""


def main() -> None:
    """Run the commands that our argument names, each for a limited time."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, _go_on)
    start, end, timeout = json.loads(sys.argv[1])
    _run(start, timeout)
    sys.stdin.buffer.read()
    if end:
        _run(end, timeout)


def _run(command: list[str], timeout: float) -> None:
    """Run a command, end what it leaves behind, and say what went wrong."""
    with tempfile.TemporaryFile() as output:
        try:
            process = subprocess.Popen(
                expand(command), stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            )
        except OSError as error:
            _say(command, f"cannot start: {error.strerror}")
            return
        try:
            status = process.wait(timeout)
            problem = f"ended with status {status}" if status else ""
        except subprocess.TimeoutExpired:
            problem = f"did not end within {timeout:g} s"
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        if problem:
            output.seek(0)
            said = " ".join(mask_bytes(output.read()).decode(errors="replace").split())
            _say(command, f"{problem}: {said[-LONGEST_WORDS:]}" if said else problem)


def _say(command: list[str], problem: str) -> None:
    with suppress(BrokenPipeError):
        os.write(1, f'The command "{" ".join(command)}" {problem}\n'.encode())


def _go_on(_number: int, _frame: object) -> None:
    """Ignore a signal; unlike SIG_IGN, this is not inherited by the commands."""
