"""Tells what chaosctl's own processes use from what the programs under test use, by sampling /proc."""

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from chaosctl.applications.search import instance
from chaosctl.support.process_tree import descendants

POLL_S = 0.25


@dataclass
class Usage:
    """What the processes of chaosctl, and the whole machine, have used."""

    own_s: dict[int, float] = field(default_factory=dict)
    """The CPU time of each process of chaosctl, when it was last seen."""
    runner_bytes: list[int] = field(default_factory=list)
    machine_s: float = 0


@contextmanager
def sampling_processes() -> Iterator[Usage]:
    """Watch the processes of chaosctl below this one. The machine must have no other work."""
    usage, is_over = Usage(), threading.Event()
    ticks_per_s = os.sysconf("SC_CLK_TCK")

    def busy_s() -> float:
        user, nice, system, _idle, _wait, irq, soft_irq = map(int, Path("/proc/stat").read_text().split()[1:8])
        return (user + nice + system + irq + soft_irq) / ticks_per_s

    def sample() -> None:
        while not is_over.wait(POLL_S):
            for pid in descendants(os.getpid()):
                with suppress(OSError, IndexError):
                    command = Path(f"/proc/{pid}/cmdline").read_bytes()
                    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2].split()
                    if b"from chaosctl" in command or b"-m\0chaosctl" in command:
                        usage.own_s[pid] = (int(fields[11]) + int(fields[12])) / ticks_per_s
                    if instance.__name__.encode() in command:
                        usage.runner_bytes.append(int(fields[21]) * os.sysconf("SC_PAGE_SIZE"))

    thread, since_s = threading.Thread(target=sample), busy_s()
    thread.start()
    try:
        yield usage
    finally:
        is_over.set()
        thread.join()
        usage.machine_s = busy_s() - since_s
