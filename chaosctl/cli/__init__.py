"""The command line: Typer commands that parse, call, print and exit; nothing else. Heavy imports stand inside them."""

import io
import os
import select
import signal
import sys
from contextlib import suppress
from types import FrameType
from typing import Any

from chaosctl.errors import ChaosctlError, ExitCode, explained


def main() -> None:
    """Run the command line and exit; whatever goes wrong becomes a sentence and an exit code, never a traceback."""
    signal.signal(signal.SIGINT, _interrupted)
    try:
        with explained():
            _prepare_output()
            from chaosctl.cli.app import app  # noqa: PLC0415 - `chaosctl.cli` itself stays free of Typer.

            try:
                app()
            finally:
                sys.stdout.flush()  # Here a full disk is told; when Python ends it would be exit code 120.
    except ChaosctlError as error:
        print(error, file=sys.stderr)
        if os.environ.get("GITHUB_ACTIONS") == "true":
            _tell_github(error)
        sys.exit(error.exit_code)
    finally:
        signal.signal(signal.SIGINT, signal.SIG_DFL)  # From here Python only tidies up, and would tell of an exception.


def _tell_github(error: ChaosctlError) -> None:
    """Show an error in the summary of the job too, and at its line of the file."""
    from chaosctl.cli.github import tell_github  # noqa: PLC0415 - only needed here.
    from chaosctl.reports.github import errors  # noqa: PLC0415

    with suppress(OSError):
        tell_github(errors(error), f"## ✗ chaosctl: no result\n\n```text\n{error}\n```")


class Output(io.FileIO):
    """Standard output as commands need it: its reader may go, as `head` does, and the exit code is still the run's."""

    def write(self, data: Any, /) -> int:
        """Write some of the data; what nobody reads any more, and what follows a full disk, goes nowhere."""
        try:
            while (written := super().write(data)) is None:  # Some CI runners give us a pipe that does not wait.
                select.select([], [self], [])
        except OSError as error:
            nowhere = os.open(os.devnull, os.O_WRONLY)
            os.dup2(nowhere, self.fileno())
            os.close(nowhere)
            if isinstance(error, BrokenPipeError):
                return len(data)
            error.filename = "Standard output"
            raise
        return written


def _prepare_output() -> None:
    """Make stdout one that never fails for its reader, its encoding, or because the shell has closed it."""
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:  # Else the next file opened would be taken for stdout.
        pass
    os.close(descriptor)
    sys.stderr = sys.stderr or open(2, "w", closefd=False, encoding="utf-8")  # noqa: SIM115 - open to the end.
    encoding = sys.stdout.encoding if sys.stdout else "utf-8"
    if sys.stdout is None or sys.stdout is sys.__stdout__:
        buffer = io.BufferedWriter(Output(1, "w", closefd=False))
        sys.stdout = io.TextIOWrapper(buffer, encoding, "backslashreplace", line_buffering=os.isatty(1))


def _interrupted(_signal: int, _frame: FrameType | None) -> None:
    """Exit as a shell expects after Ctrl-C, where no run is under way that must be ended in order first."""
    raise SystemExit(ExitCode.INTERRUPTED)
