"""The child process of a game on real processes: an ordinary run, whose `Driver` takes its faults from stdin.

`chaosctl play` writes to the child's stdin, and the child answers on stdout. Each line is one JSON object. Time runs
from left to right:

    play      GameJob          ChangeFaults ... ChangeFaults    FinishGame
    child             Begun                                               Failed, if the run could not finish

If stdin ends, `chaosctl play` has been killed. The run then stops as after Ctrl-C, which leaves no process behind.
"""

import io
import os
import queue
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import trio

from chaosctl.experiment.load import load
from chaosctl.faults.fault import Fault
from chaosctl.faults.plan import PlannedFault
from chaosctl.faults.row import decode_fault
from chaosctl.faults.schedule import Schedule
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.planning import plan_of
from chaosctl.runner.real_time import run_on_processes
from chaosctl.runner.result import Failed
from chaosctl.runner.subjects.deployment import Deployment
from chaosctl.support import progress
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import ChaosctlError


class GameJob(msgspec.Struct):
    """What to run: the `text` of an experiment, whose paths are relative to `file`, and the folder for `results`."""

    text: str
    file: str
    results: str


class ChangeFaults(msgspec.Struct, tag=True):
    """One move. `start` is the `[[faults]]` table of a fault to start, if any, and `ends` names the faults to end."""

    start: dict[str, Any] | None
    ends: tuple[str, ...]


class FinishGame(msgspec.Struct, tag=True):
    """End all faults at this run time, and judge the run."""

    end_ns: int


class Begun(msgspec.Struct, tag=True):
    """The system has started. `zero_ns` is its time 0 on the monotonic clock, which all processes share."""

    folder: str
    zero_ns: int


@dataclass
class Player:
    """The run's `Driver`: it starts and ends faults as the `orders` say, until one of them finishes the game."""

    orders: "queue.SimpleQueue[ChangeFaults | FinishGame]"
    report: Callable[[Begun], None]
    deployment: Deployment
    schedule: Schedule

    async def run(self) -> None:
        clock = self.deployment.parts.clock
        members = self.deployment.parts.members
        # A node's data is in FOLDER/nodes/NODE/data, where FOLDER is the folder of the run.
        folder = members.data_directory(members.names[0]).parents[2]
        self.report(Begun(str(folder), time.monotonic_ns() - clock.now_ns()))
        faults: dict[str, PlannedFault] = {}
        while True:
            order = await trio.to_thread.run_sync(self.orders.get, abandon_on_cancel=True)
            if isinstance(order, FinishGame):
                break
            if order.start:
                faults[order.start["name"]] = self.schedule.add(decode_fault(Fault, order.start))
            for name in order.ends:
                self.schedule.discard(faults.pop(name))
        for fault in faults.values():
            if not fault.occurrence_count:  # A crash whose triggering message or event has not come.
                self.schedule.discard(fault)
        await clock.sleep_until(order.end_ns)


def main() -> None:
    """Read the job from stdin, and run it."""
    # Read without a buffer: a thread that waits in a buffered read would keep Python from exiting cleanly.
    lines = io.FileIO(sys.stdin.fileno(), closefd=False)
    reports = os.dup(sys.stdout.fileno())
    # The user's code may print. Send that to stderr, so that the real stdout carries only our reports.
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())

    def report(message: Begun | Failed) -> None:
        with suppress(BrokenPipeError), open(reports, "wb", closefd=False) as output:
            output.write(msgspec.json.encode(message) + b"\n")

    orders: queue.SimpleQueue[ChangeFaults | FinishGame] = queue.SimpleQueue()
    try:
        job = msgspec.json.decode(lines.readline(), type=GameJob)
        threading.Thread(target=_read_orders, args=(lines, orders), daemon=True).start()
        with converting_errors():
            with progress.warnings_to(lambda _text: None):  # `chaosctl play` has shown them.
                plan = plan_of(load(job.text, catalogue(), file=job.file), Path(job.file), seed=None, simulate=False)
            make_driver = partial(Player, orders, report)
            run_on_processes(replace(plan, has_open_end=True), Path(job.results), make_driver=make_driver)
    except ChaosctlError as error:
        report(Failed(str(error), error.exit_code))


def _read_orders(lines: Iterable[bytes], orders: "queue.SimpleQueue[ChangeFaults | FinishGame]") -> None:
    for line in lines:
        with suppress(msgspec.DecodeError):  # The sender was killed in the middle of a line.
            orders.put(msgspec.json.decode(line, type=ChangeFaults | FinishGame))
    os.kill(os.getpid(), signal.SIGTERM)
