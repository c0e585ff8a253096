"""Importable jobs for pool tests. Some crash or block their worker on purpose."""

import os
import signal
import sys
import time
from pathlib import Path
from unittest.mock import patch

CRASHING_JOBS = (13, 77, 78)
HANGING_JOB = 3


def square(job: int) -> int:
    return job * job


def square_or_crash(job: int) -> int:
    if job in CRASHING_JOBS:
        os._exit(3)
    return job * job


def square_or_hang(job: int) -> int:
    if job == HANGING_JOB:
        signal.pause()
    return job * job


def kill_worker(job: int) -> int:
    os.kill(os.getpid(), signal.SIGKILL)
    return job


def fail(job: int) -> int:
    raise ValueError(f"no {job}")


def slow_worker_pid(_job: int) -> int:
    time.sleep(0.005)  # Keeps the worker busy, so that a kill interrupts a job.
    return os.getpid()


def hang_after_touching(file: Path) -> None:
    file.touch()
    signal.pause()


def run_seed_impatiently(job):
    from chaosctl.runner.runtimes import watchdog  # noqa: PLC0415 - the other jobs start faster without.
    from chaosctl.search.seed_job import run_seed  # noqa: PLC0415 - likewise.

    with patch.object(watchdog, "MAX_BUSY_S", 0.5):
        return run_seed(job)


def hash_of(job: str) -> int:
    return hash(job)


def worker_pid(_job: int) -> int:
    return os.getpid()


def is_loaded(module: str) -> bool:
    return module in sys.modules
