"""Importable jobs for pool tests. Some crash or block their worker on purpose."""

import os
import signal
import sys
import time
from pathlib import Path

KILLERS = (13, 77, 78)
HANGS = 3


def square(job: int) -> int:
    return job * job


def square_or_die(job: int) -> int:
    if job in KILLERS:
        os._exit(3)
    return job * job


def square_or_hang(job: int) -> int:
    if job == HANGS:
        time.sleep(3600)
    return job * job


def die(job: int) -> int:
    os.kill(os.getpid(), signal.SIGKILL)
    return job


def fail(job: int) -> int:
    raise ValueError(f"no {job}")


def who(job: tuple[str, int]) -> int:
    """Leave a mark that this job was begun, and say who does it."""
    folder, number = job
    with (Path(folder) / str(number)).open("a", encoding="utf-8") as file:
        file.write(f"{os.getpid()}\n")
    time.sleep(0.005)
    return os.getpid()


def hash_of(job: str) -> int:
    return hash(job)


def sleep(seconds: float) -> float:
    time.sleep(seconds)
    return seconds


def who_am_i(_job: int) -> int:
    return os.getpid()


def is_loaded(module: str) -> bool:
    return module in sys.modules
