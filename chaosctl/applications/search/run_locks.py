"""File locks, which keep `--resume` away from a search or an instance that is still running."""

import os
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from chaosctl.recording.files.folder import (
    EXPERIMENT_FILE,
    safe_join,
)
from chaosctl.support.errors import BadInput

LEFTOVER_TIMEOUT_S = 70.0
"""The instances of a killed search end by themselves within this time."""


def mark_as_running(run: Path) -> None:
    """Lock a run for as long as this process lives, so that a resumed search waits until the run is written."""
    try_lock(run / EXPERIMENT_FILE, ExitStack())  # The end of the process releases it.


def wait_for_instances(runs: Sequence[Path]) -> None:
    """Wait until no instance writes to these runs. Raises BadInput if that takes too long."""
    deadline_s = time.monotonic() + LEFTOVER_TIMEOUT_S
    for run in runs:
        while _is_locked(safe_join(run, EXPERIMENT_FILE)):
            if time.monotonic() > deadline_s:
                raise BadInput(f"--resume: an instance of the application still writes to {run}.")
            time.sleep(0.1)


def try_lock(path: Path, stack: ExitStack) -> bool:
    """Lock a file or folder until `stack` is closed. Return False if another process has it."""
    if sys.platform != "win32":
        import fcntl  # noqa: PLC0415 - Windows lacks it.

        try:
            descriptor = os.open(path, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            # Only BlockingIOError means that the lock is taken. On a file system without locks, we go on without one.
            return not isinstance(error, BlockingIOError)
    return True


def _is_locked(path: Path) -> bool:
    with ExitStack() as stack:
        return not try_lock(path, stack)
