"""Starts instances on a Dask cluster. In this file, a *worker* is always a worker of Dask.

For each `Job`, a Dask task (cluster_task.py) starts the process on its worker, and relays orders and reports. At the
end, the task sends the folder of the run as an archive.

    search <-> _RemoteInstance <-> DaskChannel <-> task <-> LocalInstance <-> process
"""

import queue
import threading
import time
from collections.abc import Callable
from concurrent.futures import CancelledError
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from uuid import uuid4

from msgspec.structs import replace

from chaosctl.applications.records.encoding import decode, encode
from chaosctl.applications.search.archives import unpack
from chaosctl.applications.search.cluster_task import (
    MAX_SILENCE_S,
    POLL_S,
    STOP,
    DaskChannel,
    check_on_worker,
    run_on_worker,
    wait_for_end,
)
from chaosctl.applications.search.protocol import (
    Instance,
    InstanceEnded,
    Job,
    Listener,
    Order,
    Report,
)
from chaosctl.runner.result import Failed
from chaosctl.search.pool.dask import WORKER_TIMEOUT_S, connect
from chaosctl.support import masking
from chaosctl.support.errors import BadInput, RunError

PENDING_POLL_S = 0.5
"""A task that has no worker yet is polled less often, because there may be hundreds."""

MAX_ATTEMPTS = 3
"""How often a run on a cluster is started, if its workers are lost."""


class Cluster:
    """A Dask cluster. Raises BadInput if it cannot be used."""

    def __init__(self, address: str) -> None:
        self.client = connect(address)
        self._address = address
        self._instances: list[_RemoteInstance] = []
        self._had_workers_s = time.monotonic()

    def close(self) -> None:
        """Interrupt the tasks that are left. A task that misses the order ends when our heartbeats stop."""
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
        for worker, result in self.client.run(check_on_worker, _without_secrets(job), on_error="return").items():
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
            ended = wait_for_end(reports)
            attempts = 1
            while ended.is_killed and attempts < MAX_ATTEMPTS:
                self.start(job, reports.put)
                ended = wait_for_end(reports)
                attempts += 1
            ended = unpack(ended, results, name)
            if ended.failure:
                raise ended.failure.as_exception()
            if not ended.folder:
                raise RunError("a worker has returned no run.")
            return Path(ended.folder)

        return wait


class _RemoteInstance:
    """A task on the cluster, with a thread here that passes its orders and reports on."""

    def __init__(self, cluster: Cluster, job: Job, listener: Listener) -> None:
        self._cluster = cluster
        self._orders: queue.SimpleQueue[str] = queue.SimpleQueue()
        self.thread = threading.Thread(target=self._run, args=(job, listener), daemon=True)
        self.thread.start()

    def send(self, order: Order) -> None:
        self._orders.put(encode(order).decode())

    def interrupt(self) -> None:
        self._orders.put(STOP)

    def _run(self, job: Job, listener: Listener) -> None:
        client = self._cluster.client
        name = f"chaosctl-{uuid4().hex}"
        ended = InstanceEnded(Failed("the cluster has lost a job."), is_killed=True)
        try:
            with closing(DaskChannel(client, f"{name}-orders", f"{name}-reports")) as channel:
                channel.put(encode(job).decode())
                ended = self._pass_lines(channel, client.submit(run_on_worker, name, pure=False), listener)
        except (OSError, RuntimeError, CancelledError) as error:
            why = str(error) or type(error).__name__
            ended = InstanceEnded(Failed(f"the cluster has lost a job: {why}"), is_killed=True)
        finally:  # Whatever Dask raises, the search must not wait for ever.
            listener(ended)

    def _pass_lines(self, channel: DaskChannel, future: Any, listener: Listener) -> InstanceEnded:
        """Relay orders and reports until the task ends, and return its last report.

        Raises ConnectionError if that report will never come. The task needs no explicit cancelling, because Dask
        cancels it when the last reference to `future` is dropped.
        """
        while True:
            was_done = future.done()  # Ask before reading, or we could miss the last report of a task that just ends.
            for line in channel.get():
                report = decode(line, Report | InstanceEnded)
                if isinstance(report, InstanceEnded):
                    return report
                listener(report)
            if was_done or channel.is_silent:
                error = future.exception() if was_done else None
                raise ConnectionError(error or "its worker is gone")
            if not channel.is_connected and self._cluster.is_deserted():
                raise ConnectionError("no worker is left")
            with suppress(queue.Empty):
                channel.put(self._orders.get(timeout=POLL_S if channel.is_connected else PENDING_POLL_S))
                # Before the first report, the search sends nothing but an interruption, so we are done.
                if not channel.is_connected:
                    return InstanceEnded()


def _without_secrets(job: Job) -> Job:
    return replace(job, overrides=masking.mask(job.overrides))
