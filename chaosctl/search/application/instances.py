"""Starts the process of an instance (`instance.py`) on this machine, or as a job on a Dask cluster.

Either way, its reports arrive in one queue, and the last is `Ended`. On a cluster, the job passes the lines on through
queues of the scheduler, and returns the folder of the run. If its worker is lost, Dask repeats the job.
"""

import io
import os
import queue
import subprocess
import tarfile
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple, Protocol
from uuid import uuid4

import msgspec
from msgspec.structs import replace

from chaosctl.analysis.history.files.folder import create_run_folder
from chaosctl.search.application.instance import Failed, Job, Order, Report, Started, file_digest
from chaosctl.search.pool.dask import connect
from chaosctl.services.linux.programs import python_command
from chaosctl.support import masking
from chaosctl.support.errors import BadInput, RunError

POLL_S = 0.05

HEARTBEAT_S = 2.0
MAX_SILENCE_S = 20.0
"""A job on a cluster ends if it has not heard from its search for this long."""

_HEARTBEAT, _STOP, _HELLO = "", "stop", "hello "


class Ended(NamedTuple):
    """The last report. From a cluster, it brings the folder of the run."""

    archive: bytes = b""


class Restarted(NamedTuple):
    """The worker of a job was lost with all that it had recorded, and another one begins again."""


Listener = Callable[[Report | Ended | Restarted], None]
"""Is called from another thread."""


class Instance(Protocol):
    """A running instance."""

    def send(self, order: Order) -> None: ...

    def interrupt(self) -> None:
        """Make it end now, with what it has recorded."""


def job_for(file: Path, overrides: list[str], **fields: Any) -> Job:
    """Return a job whose file another machine may have at the same path, or below its current folder."""
    return Job(
        files=[str(file.absolute()), os.path.relpath(file)], digest=file_digest(file), overrides=overrides, **fields
    )


class LocalInstance:
    """A process on this machine."""

    def __init__(self, job: Job, listener: Listener) -> None:
        command = python_command("chaosctl.search.application.instance")
        # In a session of its own, because a terminal's Ctrl-C is for the search.
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        self.send(job)
        threading.Thread(target=self._listen, args=(listener,), daemon=True).start()

    def send(self, order: Order | Job) -> None:
        assert self._process.stdin, "it is a pipe"
        with suppress(OSError, ValueError):  # It has ended, and `_listen` says so.
            self._process.stdin.write(msgspec.json.encode(order) + b"\n")
            self._process.stdin.flush()

    def interrupt(self) -> None:
        assert self._process.stdin, "it is a pipe"
        with suppress(OSError):
            self._process.stdin.close()

    def _listen(self, listener: Listener) -> None:
        assert self._process.stdout, "it is a pipe"
        with self._process.stdout as lines:
            for line in lines:
                with suppress(msgspec.DecodeError):  # It was killed in the middle of a line.
                    listener(msgspec.json.decode(line, type=Report))
        if status := self._process.wait():
            listener(Failed(f"the process that ran the application ended with status {status}."))
        self.interrupt()
        listener(Ended())


class Cluster:
    """A Dask cluster. Raises BadInput if it cannot be used."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._client = connect(address)

    def close(self) -> None:
        self._client.close()

    def thread_count(self) -> int:
        return max(1, int(sum(self._client.nthreads().values())))

    def require_files(self, job: Job) -> None:
        """Raise BadInput if a worker lacks the files, the programs or the secrets of a job."""
        for worker, error in self._client.run(_check_on_worker, _without_secrets(job)).items():
            if error:
                raise BadInput(f"--dask {self._address}: the worker {worker} cannot run it: {error}")

    def start(self, job: Job, listener: Listener) -> Instance:
        return _RemoteInstance(self._client, _without_secrets(job), listener)

    def run(self, job: Job, results: Path, name: str) -> Callable[[], Path]:
        """Start a whole run. Return a function that waits for it, and returns its folder here or raises RunError."""
        reports: queue.SimpleQueue[Report | Ended | Restarted] = queue.SimpleQueue()
        self.start(job, reports.put)

        def wait() -> Path:
            error = ""
            while not isinstance(report := reports.get(), Ended):
                error = report.error if isinstance(report, Failed) else error
            if error:
                raise RunError(error)
            return unpack(report.archive, results, name)

        return wait


def unpack(archive: bytes, results: Path, name: str) -> Path:
    """Make a run of the experiment `name` from the archive of an `Ended`. Raises RunError if it is damaged."""
    try:
        with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
            seed = int(tar.pax_headers.get("seed", 0))
            folder = create_run_folder(results, name, seed, time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()))
            tar.extractall(folder, [each for each in tar if each.isfile() or each.isdir()], filter="data")
    except (tarfile.TarError, ValueError, OSError) as error:
        raise RunError(f"a worker has returned a damaged run: {error}") from error
    return folder


class _RemoteInstance:
    def __init__(self, client: Any, job: Job, listener: Listener) -> None:
        self._client = client
        self._orders: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._name = f"chaosctl-{uuid4().hex}"
        self._future = client.submit(_run_on_worker, job, self._name, pure=False)
        threading.Thread(target=self._listen, args=(listener,), daemon=True).start()

    def send(self, order: Order) -> None:
        self._orders.put(msgspec.json.encode(order).decode())

    def interrupt(self) -> None:
        self._orders.put(_STOP)

    def _listen(self, listener: Listener) -> None:
        from concurrent.futures import CancelledError  # noqa: PLC0415

        try:
            archive = self._pass_lines(listener)
        except (OSError, RuntimeError, CancelledError) as error:  # The scheduler is gone.
            listener(Failed(f"the cluster has lost the job: {error}"))
            archive = b""
        listener(Ended(archive))

    def _pass_lines(self, listener: Listener) -> bytes:
        from distributed import Queue  # noqa: PLC0415 - an optional dependency.

        reports, orders = Queue(self._name, self._client), None
        sent_s = 0.0
        while True:
            is_done = self._future.done()
            for line in reports.get(batch=True):
                if not line.startswith(_HELLO):
                    listener(msgspec.json.decode(line, type=Report))
                    continue
                if orders:
                    self._orders = queue.SimpleQueue()
                    listener(Restarted())
                orders = Queue(line.removeprefix(_HELLO), self._client)
            if is_done:
                if error := self._future.exception():
                    listener(Failed(f"the cluster has given up the job: {type(error).__name__}: {error}"))
                return b"" if error else bytes(self._future.result())
            with suppress(queue.Empty):
                line = self._orders.get(timeout=POLL_S)
                if orders is None:  # Only an interruption comes before the job has found a worker.
                    self._future.cancel()
                    return b""
                orders.put(line)
            if orders and time.monotonic() - sent_s > HEARTBEAT_S:
                sent_s = time.monotonic()
                orders.put(_HEARTBEAT)


def _without_secrets(job: Job) -> Job:
    return replace(job, overrides=masking.mask(job.overrides))


# On a worker of the cluster.


def _check_on_worker(job: Job) -> str:
    reports: queue.SimpleQueue[Report | Ended | Restarted] = queue.SimpleQueue()
    instance = LocalInstance(replace(job, task="check"), reports.put)
    first = reports.get()
    instance.interrupt()
    return first.error if isinstance(first, Failed) else ""


def _run_on_worker(job: Job, name: str) -> bytes:
    from distributed import Queue, get_client  # noqa: PLC0415 - an optional dependency.

    orders_name = f"{name}-{uuid4().hex}"  # A job that is repeated must not get the orders of its first attempt.
    outgoing, orders = Queue(name, get_client()), Queue(orders_name, get_client())
    outgoing.put(_HELLO + orders_name)
    reports: queue.SimpleQueue[Report | Ended | Restarted] = queue.SimpleQueue()
    archive = io.BytesIO()
    with TemporaryDirectory(prefix="chaosctl-") as results:
        os.chmod(results, 0o711)  # noqa: S103 - servers may run as other users.
        instance = LocalInstance(replace(job, results=results), reports.put)
        report, folder, heard_s = None, "", time.monotonic()
        try:
            while not isinstance(report, Ended):
                for line in orders.get(batch=True):
                    heard_s = 0 if line == _STOP else time.monotonic()
                    if line not in (_HEARTBEAT, _STOP):
                        instance.send(msgspec.json.decode(line, type=Order))
                if time.monotonic() - heard_s > MAX_SILENCE_S:
                    instance.interrupt()
                with suppress(queue.Empty):
                    report = reports.get(timeout=POLL_S)
                    folder = report.folder if isinstance(report, Started) else folder
                    if not isinstance(report, Ended):
                        outgoing.put(msgspec.json.encode(report).decode())
        finally:
            instance.interrupt()
        if folder:
            seed = Path(folder).name.partition("Z-")[2].partition("-")[0]
            with tarfile.open(fileobj=archive, mode="w:gz", pax_headers={"seed": seed}) as tar:
                tar.add(folder, arcname=".")
    return archive.getvalue()
