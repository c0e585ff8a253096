"""Starts the process of an instance (`instance.py`) on this machine, or as a job on a Dask cluster.

An *instance* is one copy of the application under test. The search sends it *orders*, and it answers with *reports*.

The instance's reports go to a listener, and the last report is always `InstanceEnded`. A local process is
killed if its *pulse* stops, which is the empty line that it writes every second.

On a cluster, a Dask job starts the process on its worker, and relays orders and reports through two queues of the
scheduler. At the end, the job sends the folder of the run as an archive. The search and the job exchange heartbeats,
and each gives up if the other is silent. In this file, a *worker* is always a worker of Dask.

So a line passes: search <-> `_RemoteInstance` <-> `_Channel` <-> `_relay` <-> `LocalInstance` <-> process.
"""

import asyncio
import io
import os
import queue
import shutil
import subprocess
import tarfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import CancelledError
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Protocol
from uuid import uuid4

import msgspec
from msgspec.structs import replace

from chaosctl.analysis.history.files.folder import LATEST_LINK, create_run_folder
from chaosctl.applications.records.encoding import decode, encode
from chaosctl.applications.search.instance import (
    PULSE_S,
    CurrentActivity,
    InstanceStarted,
    Job,
    Order,
    Report,
    file_digest,
)
from chaosctl.runner.result import Failed
from chaosctl.runner.runtimes.supervisor import EXIT_TIMEOUT_S
from chaosctl.search.pool.dask import WORKER_TIMEOUT_S, connect
from chaosctl.services.linux.programs import python_command
from chaosctl.support import masking
from chaosctl.support.errors import BadInput, RunError
from chaosctl.support.process_tree import kill_and_clear

POLL_S = 0.05
PENDING_POLL_S = 0.5
"""A job that has no worker yet is polled less often, because there may be hundreds."""

MAX_MISSED_PULSES = 10
MAX_PULSES_TO_START = 60
"""How many pulses a new instance may miss. It gets more time, because it must first import its modules."""

HEARTBEAT_S = 2.0
MAX_SILENCE_S = 20.0

MAX_ATTEMPTS = 3
"""How often a run on a cluster is started, if its workers are lost."""

# The lines in a channel that are neither orders nor reports.
_HEARTBEAT = ""
_STOP = "stop"


class InstanceEnded(msgspec.Struct, frozen=True, tag=True):
    """The last report."""

    failure: Failed | None = None
    is_killed: bool = False
    """Whether the process was killed or lost, so that the failure says nothing about the application.

    A cluster returns no recording then.
    """
    folder: str = ""
    archive: bytes = b""
    """The run's folder as a tar archive, if the instance ran on a cluster."""


Listener = Callable[[Report | InstanceEnded], None]
"""Receives the reports, in another thread. The first is `CurrentActivity`, as soon as the instance has a machine."""


class Instance(Protocol):
    """A running instance."""

    def send(self, order: Order) -> None: ...

    def interrupt(self) -> None:
        """Make the instance end now, and keep what it has recorded."""


def job_for(file: Path, overrides: list[str], **fields: Any) -> Job:
    """Return a job whose file another machine may have at the same path, or below its current folder."""
    return Job(
        files=[str(file.absolute()), os.path.relpath(file)], digest=file_digest(file), overrides=overrides, **fields
    )


class LocalInstance:
    """A process on this machine. It is killed if it freezes."""

    def __init__(self, job: Job, listener: Listener) -> None:
        command = python_command("chaosctl.applications.search.instance")
        # The process gets a session of its own, so that Ctrl-C in the terminal reaches only the search.
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        self._pulses_left = MAX_PULSES_TO_START
        self._is_frozen = False
        self._has_ended = threading.Event()
        self._watchdog = threading.Thread(target=self._kill_if_frozen, daemon=True)
        self._watchdog.start()
        self.send(job)
        listener(CurrentActivity("starting"))
        threading.Thread(target=self._listen, args=(listener,), daemon=True).start()

    def send(self, order: Order | Job) -> None:
        assert self._process.stdin, "it is a pipe"
        with suppress(OSError, ValueError):  # The process has ended, which `_listen` reports.
            self._process.stdin.write(encode(order) + b"\n")
            self._process.stdin.flush()

    def interrupt(self) -> None:
        # An instance that is still starting loses its extra time. Closing stdin is the signal to end.
        self._pulses_left = min(self._pulses_left, MAX_MISSED_PULSES)
        assert self._process.stdin, "it is a pipe"
        with suppress(OSError):
            self._process.stdin.close()

    def _kill_if_frozen(self) -> None:
        # We count the turns of this loop instead of reading a clock. The search itself may have been stopped, as by
        # Ctrl-Z, and that time must not count against the instance.
        while not (self._is_frozen or self._has_ended.wait(PULSE_S)):
            self._pulses_left -= 1
            if self._pulses_left <= 0 and self._process.poll() is None:
                self._is_frozen = True
                kill_and_clear(self._process.pid, EXIT_TIMEOUT_S)

    def _listen(self, listener: Listener) -> None:
        assert self._process.stdout, "it is a pipe"
        failure = None
        folder = ""
        with self._process.stdout as lines:
            for line in lines:
                self._pulses_left = MAX_MISSED_PULSES
                if line == b"\n":
                    continue
                try:
                    report = decode(line, Report)
                except msgspec.DecodeError as error:  # The search must not wait for a report that it cannot read.
                    report = Failed(f"a report of the process that ran the application cannot be read: {error}")
                    self.interrupt()
                if isinstance(report, InstanceStarted):
                    folder = report.folder
                elif isinstance(report, Failed) and not failure:
                    failure = report
                listener(report)
        if status := self._process.wait():
            how = "was frozen" if self._is_frozen else f"ended with status {status}"
            failure = Failed(f"the process that ran the application {how}.")
        self._has_ended.set()
        self._watchdog.join()
        self.interrupt()  # The process has ended, so this only closes our end of its stdin.
        listener(InstanceEnded(failure, is_killed=bool(status), folder=folder))


class Cluster:
    """A Dask cluster. Raises BadInput if it cannot be used."""

    def __init__(self, address: str) -> None:
        self.client = connect(address)
        self._address = address
        self._instances: list[_RemoteInstance] = []
        self._had_workers_s = time.monotonic()

    def close(self) -> None:
        """Interrupt the jobs that are left. A job that misses the order ends when our heartbeats stop."""
        for instance in self._instances:
            instance.interrupt()
        deadline_s = time.monotonic() + MAX_SILENCE_S
        for instance in self._instances:
            instance.thread.join(deadline_s - time.monotonic())
        self.client.close()

    def thread_count(self) -> int:
        return int(sum(self.client.nthreads().values()))

    def is_deserted(self) -> bool:
        """Return whether the cluster has had no worker for so long that we stop waiting for one."""
        if self.thread_count():
            self._had_workers_s = time.monotonic()
        return time.monotonic() - self._had_workers_s > WORKER_TIMEOUT_S

    def require_files(self, job: Job) -> None:
        """Raise BadInput if a worker lacks the files, the programs or the secrets of a job."""
        for worker, result in self.client.run(_check_on_worker, _without_secrets(job), on_error="return").items():
            if isinstance(result, str) and result:  # An exception means that the worker is lost.
                raise BadInput(f"--dask {self._address}: the worker {worker} cannot run it: {result}")

    def start(self, job: Job, listener: Listener) -> Instance:
        self._instances.append(_RemoteInstance(self, _without_secrets(job), listener))
        return self._instances[-1]

    def run(self, job: Job, results: Path, name: str) -> Callable[[], Path]:
        """Start an ordinary run on the cluster, and return a function that waits for it.

        That function returns the run's folder on this machine, or raises the run's error. If the run's worker is lost,
        it starts the run again.
        """
        reports: queue.SimpleQueue[Report | InstanceEnded] = queue.SimpleQueue()
        self.start(job, reports.put)

        def wait() -> Path:
            ended = _wait_for_end(reports)
            attempts = 1
            while ended.is_killed and attempts < MAX_ATTEMPTS:
                self.start(job, reports.put)
                ended = _wait_for_end(reports)
                attempts += 1
            ended = unpack(ended, results, name)
            if ended.failure:
                raise ended.failure.as_exception()
            if not ended.folder:
                raise RunError("a worker has returned no run.")
            return Path(ended.folder)

        return wait


def unpack(ended: InstanceEnded, results: Path, name: str) -> InstanceEnded:
    """Make a run of the experiment `name` from an archive, and return the report as if it came from this machine.

    Raises RunError if the archive is damaged.
    """
    if not ended.archive:
        return ended
    try:
        with tarfile.open(fileobj=io.BytesIO(ended.archive)) as tar:
            # A run's folder is named TIME-SEED, or TIME-SEED-NUMBER, and its time ends in Z.
            _time, _, seed_and_number = Path(ended.folder).name.partition("Z-")
            seed = int(seed_and_number.partition("-")[0])
            folder = create_run_folder(results, name, seed, time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()))
            _extract(tar, folder)
    except (tarfile.TarError, EOFError, ValueError, OSError) as error:
        raise RunError(f"a worker has returned a damaged run: {error}") from error
    failure = ended.failure
    if failure:  # The worker's error may name files of the run, which are here now.
        failure = replace(failure, error=failure.error.replace(ended.folder, str(folder)))
    return InstanceEnded(failure, ended.is_killed, str(folder))


def _extract(tar: tarfile.TarFile, folder: Path) -> None:
    """Extract only folders and plain files, and raise ValueError for a path outside `folder`.

    The filters of `extractall` could do this, but Debian 12's Python lacks them.
    """
    for member in tar:
        path = (folder / member.name).resolve()
        if not path.is_relative_to(folder.resolve()):
            raise ValueError(f"{member.name} is outside its folder")
        if member.isdir():
            path.mkdir(parents=True, exist_ok=True)
        elif member.isfile() and (content := tar.extractfile(member)):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch(member.mode & 0o755 | 0o600)  # The owner can always read and write, and nobody else can write.
            with path.open("wb") as file:
                shutil.copyfileobj(content, file)


class _RemoteInstance:
    """A job on the cluster, with a thread here that passes its orders and reports on."""

    def __init__(self, cluster: Cluster, job: Job, listener: Listener) -> None:
        self._cluster = cluster
        self._orders: queue.SimpleQueue[str] = queue.SimpleQueue()
        self.thread = threading.Thread(target=self._run, args=(job, listener), daemon=True)
        self.thread.start()

    def send(self, order: Order) -> None:
        self._orders.put(encode(order).decode())

    def interrupt(self) -> None:
        self._orders.put(_STOP)

    def _run(self, job: Job, listener: Listener) -> None:
        client = self._cluster.client
        name = f"chaosctl-{uuid4().hex}"
        ended = InstanceEnded(Failed("the cluster has lost a job."), is_killed=True)
        try:
            with closing(_Channel(client, f"{name}-orders", f"{name}-reports")) as channel:
                channel.put(encode(job).decode())
                ended = self._pass_lines(channel, client.submit(_run_on_worker, name, pure=False), listener)
        except (OSError, RuntimeError, CancelledError) as error:
            why = str(error) or type(error).__name__
            ended = InstanceEnded(Failed(f"the cluster has lost a job: {why}"), is_killed=True)
        finally:  # Whatever Dask raises, the search must not wait for ever.
            listener(ended)

    def _pass_lines(self, channel: "_Channel", future: Any, listener: Listener) -> InstanceEnded:
        """Relay orders and reports until the job ends, and return its last report.

        Raises ConnectionError if that report will never come. The job needs no explicit cancelling, because Dask
        cancels it when the last reference to `future` is dropped.
        """
        while True:
            was_done = future.done()  # Ask before reading, or we could miss the last report of a job that just ends.
            for line in channel.get():
                report = decode(line, Report | InstanceEnded)
                if isinstance(report, InstanceEnded):
                    return report
                listener(report)
            if was_done or channel.is_silent:
                error = future.exception() if was_done else None
                raise ConnectionError(error or "its worker is gone")
            if channel.heard_s is None and self._cluster.is_deserted():
                raise ConnectionError("no worker is left")
            with suppress(queue.Empty):
                channel.put(self._orders.get(timeout=POLL_S if channel.heard_s else PENDING_POLL_S))
                # If the job has not found a worker yet, this order can only be an interruption, so we are done.
                if channel.heard_s is None:
                    return InstanceEnded()


class _Channel:
    """One end of a two-way connection, made of two queues of the Dask scheduler.

    Once the first line has arrived from the other end, `get` also sends heartbeats, so it must be called regularly.
    """

    def __init__(self, client: Any, outgoing: str, incoming: str) -> None:
        from distributed import Queue  # noqa: PLC0415 - an optional dependency.

        self._outgoing, self._incoming = Queue(outgoing, client), Queue(incoming, client)
        self._sent_s = 0.0
        self.heard_s: float | None = None
        """When the last line arrived. It is None until the first, as while the job still waits for a worker."""

    @property
    def is_silent(self) -> bool:
        return self.heard_s is not None and time.monotonic() - self.heard_s > MAX_SILENCE_S

    def put(self, line: str) -> None:
        self._outgoing.put(line)
        self._sent_s = time.monotonic()

    def get(self) -> list[str]:
        if self.heard_s is not None and time.monotonic() - self._sent_s > HEARTBEAT_S:
            self.put(_HEARTBEAT)
        if lines := self._incoming.get(batch=True):
            self.heard_s = time.monotonic()
        return [line for line in lines if line != _HEARTBEAT]

    def close(self) -> None:
        self._outgoing.close()
        self._incoming.close()


def _without_secrets(job: Job) -> Job:
    return replace(job, overrides=masking.mask(job.overrides))


def _wait_for_end(reports: queue.SimpleQueue[Report | InstanceEnded]) -> InstanceEnded:
    while True:
        report = reports.get()
        if isinstance(report, InstanceEnded):
            return report


# On a worker of the cluster.


async def _check_on_worker(job: Job) -> str:
    """Return why this machine cannot run the job, or ""."""
    reports: queue.SimpleQueue[Report | InstanceEnded] = queue.SimpleQueue()
    LocalInstance(replace(job, task="check"), reports.put)
    ended = await asyncio.to_thread(_wait_for_end, reports)  # We must not block the worker's event loop.
    return ended.failure.error if ended.failure else ""


def _run_on_worker(name: str) -> None:
    """Run the job that waits in the channel `name`, and send its folder back with the last report."""
    from distributed import get_client  # noqa: PLC0415 - an optional dependency.

    with closing(_Channel(get_client(), f"{name}-reports", f"{name}-orders")) as channel:
        # The first line in the channel is the `Job`. If a worker is lost, Dask calls this function again on another
        # worker, but that line is gone by then. We do nothing in that case, because the search starts a new job itself.
        # Nor do we start if a second line is waiting, which can only be an interruption.
        lines = channel.get()
        if len(lines) != 1 or not lines[0].startswith('{"type":"Job"'):
            return
        with TemporaryDirectory(prefix="chaosctl-") as results:
            os.chmod(results, 0o711)  # noqa: S103 - servers may run as other users.
            job = replace(decode(lines[0], Job), results=results, is_temporary=True)
            ended = _relay(job, channel)
            # An ordinary run reports its folder only at its end, so after an error we must look for that folder.
            latest_runs = (str(link.resolve()) for link in Path(results).glob(f"*/{LATEST_LINK}"))
            folder = ended.folder or next(latest_runs, "")
            archive = io.BytesIO()
            if folder and not ended.is_killed:
                with tarfile.open(fileobj=archive, mode="w:gz", compresslevel=1) as tar:
                    tar.add(folder, arcname=".", filter=lambda member: _after_heartbeat(channel, member))
        data = archive.getvalue()
        channel.put(encode(replace(ended, folder=folder if data else "", archive=data)).decode())


def _relay(job: Job, channel: _Channel) -> InstanceEnded:
    """Run an instance for the other end of the channel. The instance has ended when this function returns or raises."""
    reports: queue.SimpleQueue[Report | InstanceEnded] = queue.SimpleQueue()
    instance = LocalInstance(job, reports.put)
    report = None
    try:
        while True:
            lines = channel.get()
            if channel.is_silent:  # The search is gone.
                lines.append(_STOP)
            for line in lines:
                if line == _STOP:
                    instance.interrupt()
                else:
                    instance.send(decode(line, Order))
            with suppress(queue.Empty):
                report = reports.get(timeout=POLL_S)
                if isinstance(report, InstanceEnded):
                    return report
                channel.put(encode(report).decode())
    finally:
        if not isinstance(report, InstanceEnded):
            instance.interrupt()
            _wait_for_end(reports)


def _after_heartbeat(channel: _Channel, member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Return the member unchanged. As a filter of `tar.add`, this keeps the channel alive while a run is packed."""
    channel.get()
    return member
