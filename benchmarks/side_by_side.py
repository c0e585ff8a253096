"""Runs programs at the same time on one CPU, because only then can their CPU times be compared."""

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[1]

PRELUDE = """
import os, sys, time

if hasattr(os, "sched_setaffinity"):
    os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
"""


class Cost(NamedTuple):
    """What one simulation took."""

    cpu_s: float
    messages: float

    @property
    def per_message_s(self) -> float:
        return self.cpu_s / self.messages

    def __str__(self) -> str:
        return f"{self.cpu_s:.2f} s for {self.messages:,.0f} messages"


def start(program: str, checkout: Path, *arguments: object) -> subprocess.Popen[str]:
    """Start a program on the code in `checkout`. It follows `PRELUDE`, and must print the fields of a `Cost`."""
    command = [sys.executable, "-c", PRELUDE + program, *map(str, arguments)]
    return subprocess.Popen(command, cwd=checkout, stdout=subprocess.PIPE, text=True)


def finish(processes: list[subprocess.Popen[str]]) -> list[Cost]:
    return [Cost(*map(float, process.communicate()[0].split())) for process in processes]


@contextmanager
def checkout_of(commit: str) -> Iterator[Path | None]:
    """Yield a temporary folder with the code of an earlier commit, or None if this clone lacks it."""
    command = ["git", "archive", commit, "chaosctl", "benchmarks"]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        yield None
        return
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
        yield Path(folder)
