"""The process that runs one *instance*: a whole application, with its own servers, ports and data.

It reads one line of JSON for each order, and writes one for each report:

    search      Job                                       Try          Try         Finish
    instance         Started, Waiting ..., Up, Warm           Done ...     Done

The end of its input interrupts it. So no instance outlives its search, even after `kill -9`.
"""

import io
import os
import queue
import signal
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from hashlib import sha256
from itertools import islice
from pathlib import Path
from typing import Any, BinaryIO, Literal

import msgspec
import trio

from chaosctl.analysis.history.event_types.runner import Died
from chaosctl.analysis.history.trials import WarmUp
from chaosctl.analysis.trials.causes import Suspect, suspect_of
from chaosctl.analysis.trials.judge import Judgement
from chaosctl.experiment.compose.starter import read_experiment_file
from chaosctl.experiment.library import find_experiment
from chaosctl.experiment.load import load
from chaosctl.experiment.model import FaultTable
from chaosctl.experiment.trial_file import trial_file
from chaosctl.faults import FAULTS
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.conductor import Conductor
from chaosctl.runner.plan import Plan
from chaosctl.runner.planning import load_plan, plan_of
from chaosctl.runner.run import run_on_processes
from chaosctl.runner.slow_motion import run_slow_enough
from chaosctl.runner.trials.driver import QueuedTrial
from chaosctl.services.linux.process_tree import descendants
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import BadInput, ChaosctlError
from chaosctl.support.registry import load as load_class

MAX_SCANNED_FILES = 30_000

SKIPPED_FOLDERS = ("__pycache__", "node_modules", "site-packages")


class Job(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """What to start. A "check" only tests that this machine has the files and programs."""

    task: Literal["trials", "run", "check"]
    files: list[str]
    """Where the experiment file may be on this machine."""
    digest: str
    name: str = ""
    """For trials: the name of the experiment."""
    overrides: list[str] = []
    seed: int | None = None
    results: str = ""


class Try(msgspec.Struct, frozen=True, tag=True):
    """Order: run a trial."""

    name: str
    fault: dict[str, Any]
    known_causes: set[str]


class Finish(msgspec.Struct, frozen=True, tag=True):
    """Order: take the last readings, and end."""


class Started(msgspec.Struct, frozen=True, tag=True):
    """Report: the run has its folder."""

    folder: str


class Waiting(msgspec.Struct, frozen=True, tag=True):
    """Report: what it does now."""

    activity: str


class Up(msgspec.Struct, frozen=True, tag=True):
    """Report: the scenario has passed once. With `warm_up`, the instance is ready for trials."""

    shared_file: str
    """One that the application has written, and that a second instance would write too."""
    exit_count: int
    """How often its programs have ended by themselves."""
    warm_up: WarmUp | None = None


class Done(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Report: the result of a trial."""

    suspect: Suspect | None
    is_serialized: bool
    is_broken: bool
    known_causes: set[str]


class Failed(msgspec.Struct, frozen=True, tag=True):
    """Report: the run could not finish."""

    error: str
    is_bad_input: bool = False


Order = Try | Finish
Report = Started | Waiting | Up | Done | Failed


def file_digest(file: Path) -> str:
    return sha256(read_experiment_file(file)).hexdigest()


def main() -> None:
    orders = io.FileIO(sys.stdin.fileno(), closefd=False)  # A thread that holds a buffer would block the exit.
    job = msgspec.json.decode(orders.readline(), type=Job)
    link = _Link(os.fdopen(os.dup(sys.stdout.fileno()), "wb", buffering=0))
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # The user's code may print.
    threading.Thread(target=link.read_orders, args=(orders,), daemon=True).start()
    try:
        with converting_errors():
            plan = _plan(job)
            if job.task == "trials":
                run_on_processes(plan, Path(job.results), link.watch, queue=link)
            elif job.task == "run":
                link.send(Started(str(run_slow_enough(plan, Path(job.results)).folder)))
    except ChaosctlError as error:
        link.send(Failed(str(error), isinstance(error, BadInput)))


def _plan(job: Job) -> Plan:
    file = next((Path(name) for name in job.files if Path(name).is_file()), None) or find_experiment(job.files[-1])
    if file_digest(file) != job.digest:
        raise BadInput(f"{file}: is not the same file as on the machine where chaosctl was started.")
    if not job.name:
        return load_plan(file, seed=job.seed, overrides=job.overrides, simulate=False)
    text = trial_file(job.name, file.name, job.overrides, fault=None)
    return plan_of(load(text, catalogue(), file=str(file)), file, seed=None, simulate=False)


class _Link:
    """The `TrialQueue` of the run, whose other end is the search."""

    def __init__(self, reports: BinaryIO) -> None:
        self._reports = reports
        self._orders: queue.SimpleQueue[Order] = queue.SimpleQueue()
        self._started_s = time.time()

    def send(self, report: Report) -> None:
        data = memoryview(msgspec.json.encode(report) + b"\n")
        with suppress(BrokenPipeError):  # The search is gone, and `read_orders` ends the run.
            while data:
                data = data[self._reports.write(data) :]

    def read_orders(self, lines: Iterable[bytes]) -> None:
        for line in lines:
            self._orders.put(msgspec.json.decode(line, type=Order))
        os.kill(os.getpid(), signal.SIGTERM)

    async def watch(self, conductor: Conductor) -> None:
        self._conductor = conductor
        self._folder = conductor.members.data_directory(conductor.plan.subject.nodes[0]).parents[2]
        self.send(Started(str(self._folder)))
        starting = None
        while not conductor.journal.has_begun:
            nodes = [node for node in conductor.members.names if conductor.members.is_any_awaited([node])]
            if nodes and nodes != starting:
                starting = nodes
                self.say(f"waiting for {', '.join(nodes)} to start")
            await trio.sleep(0.2)

    def say(self, activity: str) -> None:
        self.send(Waiting(activity))

    def is_up(self, warm_up: WarmUp | None) -> None:
        self._warm_up = warm_up
        problems = self._conductor.journal.problems
        exit_count = sum(count for (_node, problem), count in problems.items() if problem == Died.event_name())
        self.send(Up(next(map(str, self._shared_files()), ""), exit_count, warm_up))

    async def take(self) -> QueuedTrial | None:
        order = await trio.to_thread.run_sync(self._orders.get, abandon_on_cancel=True)
        if isinstance(order, Finish):
            return None
        fault_class: type[FaultTable] = load_class(FAULTS[order.fault["kind"]])
        return QueuedTrial(fault_class.model_validate(order.fault | {"name": order.name}), order.known_causes)

    def done(self, queued: QueuedTrial, judgement: Judgement, *, is_broken: bool) -> None:
        assert self._warm_up, "trials follow the warm-up"
        trial, symptom, _remarks = judgement
        suspect = suspect_of(trial, symptom, self._warm_up) if symptom else None
        self.send(
            Done(
                suspect=suspect,
                is_serialized=trial.is_serialized,
                is_broken=is_broken,
                known_causes=queued.known_causes,
            )
        )

    def _shared_files(self) -> Iterator[Path]:
        """Yield what programs have written outside their `{data}`: open files, and new ones where they might write."""
        system = self._conductor.plan.experiment.system
        if system.compose or self._folder.parents[2].joinpath("run.json").exists():  # The first instance has looked.
            return
        own_pids = {os.getpid(), *descendants(os.getpid())}
        words = [
            word
            for service in system.services.values()
            for word in (*service.environment.values(), *(service.start or ()))
        ]
        named = [Path("/", str(word).partition("/")[2].lstrip("/")) for word in words if "/" in str(word)[:12]]
        places = {Path(service.folder) for service in system.services.values() if service.start and service.folder}
        places |= {path for path in named if len(path.parts) > 2}
        results = self._folder.resolve().parents[1]
        files = {*_open_for_writing(own_pids), *islice(_walk(places, results), MAX_SCANNED_FILES)}
        written = sorted(file for file in files if results not in file.parents and _is_newer(file, self._started_s))
        if written:  # Not by others, such as a `tee` of our own output.
            others = {int(path.name) for path in Path("/proc").glob("[0-9]*")} - own_pids
            yield from sorted(set(written) - set(_open_for_writing(others)))


def _walk(places: Iterable[Path], results: Path) -> Iterator[Path]:
    for place in places:
        yield place
        for folder, subfolders, names in os.walk(place):
            subfolders[:] = [
                name
                for name in subfolders
                if not (name.startswith(".") or name in SKIPPED_FOLDERS or Path(folder, name) == results)
                and not Path(folder, name, "latest").is_symlink()  # The results of another command.
            ]
            yield from (Path(folder, name) for name in names)


def _open_for_writing(pids: Iterable[int]) -> Iterator[Path]:
    for pid in pids:
        with suppress(OSError):  # The process has ended, or is another user's.
            for link in Path(f"/proc/{pid}/fd").iterdir():
                with suppress(OSError):
                    target = str(link.readlink())
                    if (
                        link.lstat().st_mode & 0o200
                        and target.startswith("/")
                        and not target.startswith(("/dev", "/proc"))
                    ):
                        yield Path(target)


def _is_newer(file: Path, time_s: float) -> bool:
    with suppress(OSError):
        return file.is_file() and file.stat().st_mtime >= time_s
    return False
