"""What runs on a worker of a Dask cluster, and the channel through which it talks to cluster.py.

The search sends the `Job`, and then orders or STOP. The worker runs the job as a `LocalInstance`, and sends back its
reports. The last report is `InstanceEnded`, which carries the run's folder as an archive.
"""

import asyncio
import os
import queue
import time
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from msgspec.structs import replace

from chaosctl.applications.records.encoding import decode, encode
from chaosctl.applications.search.archives import pack
from chaosctl.applications.search.local_instance import LocalInstance
from chaosctl.applications.search.protocol import (
    InstanceEnded,
    Job,
    Order,
    Report,
)
from chaosctl.recording.files.folder import LATEST_LINK

POLL_S = 0.05

HEARTBEAT_S = 2.0
MAX_SILENCE_S = 20.0

# The lines in a channel that are neither orders nor reports.
_HEARTBEAT = ""
STOP = "stop"


class DaskChannel:
    """One end of a two-way connection, made of two queues of the Dask scheduler.

    Each end gives up if the other is silent. So call `get` or `keep_alive` regularly, which send the heartbeats.
    """

    def __init__(self, client: Any, outgoing: str, incoming: str) -> None:
        from distributed import Queue  # noqa: PLC0415 - an optional dependency.

        self._outgoing, self._incoming = Queue(outgoing, client), Queue(incoming, client)
        self._sent_s = 0.0
        self._heard_s: float | None = None

    @property
    def is_connected(self) -> bool:
        """Whether a line has arrived yet. None does while the task waits for a worker."""
        return self._heard_s is not None

    @property
    def is_silent(self) -> bool:
        return self._heard_s is not None and time.monotonic() - self._heard_s > MAX_SILENCE_S

    def put(self, line: str) -> None:
        self._outgoing.put(line)
        self._sent_s = time.monotonic()

    def get(self) -> list[str]:
        if self.is_connected and time.monotonic() - self._sent_s > HEARTBEAT_S:
            self.put(_HEARTBEAT)
        if lines := self._incoming.get(batch=True):
            self._heard_s = time.monotonic()
        return [line for line in lines if line != _HEARTBEAT]

    def keep_alive(self) -> None:
        """Send a heartbeat if one is due, and discard the lines that have arrived."""
        self.get()

    def close(self) -> None:
        self._outgoing.close()
        self._incoming.close()


async def check_on_worker(job: Job) -> str:
    """Return why this machine cannot run the job, or ""."""
    reports: queue.SimpleQueue[Report | InstanceEnded] = queue.SimpleQueue()
    LocalInstance(replace(job, task="check"), reports.put)  # It starts at once, and ends by itself.
    ended = await asyncio.to_thread(wait_for_end, reports)  # We must not block the worker's event loop.
    return ended.failure.error if ended.failure else ""


def run_on_worker(name: str) -> None:
    """Run the job that waits in the channel `name`, and send its folder back with the last report."""
    from distributed import get_client  # noqa: PLC0415 - an optional dependency.

    with closing(DaskChannel(get_client(), f"{name}-reports", f"{name}-orders")) as channel:
        job = _take_job(channel)
        if job is None:
            return
        with TemporaryDirectory(prefix="chaosctl-") as results:
            os.chmod(results, 0o711)  # noqa: S103 - servers may run as other users.
            job = replace(job, results=results, is_temporary=True)
            ended = _relay(job, channel)
            # An ordinary run reports its folder only at its end, so after an error we must look for that folder.
            latest_runs = (str(link.resolve()) for link in Path(results).glob(f"*/{LATEST_LINK}"))
            folder = ended.folder or next(latest_runs, "")
            archive = pack(folder, channel.keep_alive) if folder and not ended.is_killed else b""
        channel.put(encode(replace(ended, folder=folder if archive else "", archive=archive)).decode())


def _take_job(channel: DaskChannel) -> Job | None:
    """Return the job, which is the first line that the search sends, or None if it must not start."""
    lines = channel.get()
    if not (lines and lines[0].startswith('{"type":"Job"')):
        return None  # A lost worker has taken it, and Dask now repeats the task. The search starts a new one itself.
    if len(lines) > 1:
        return None  # An interruption, because the search sends nothing else before the first report.
    job: Job = decode(lines[0], Job)
    return job


def _relay(job: Job, channel: DaskChannel) -> InstanceEnded:
    """Run an instance for the other end of the channel. The instance has ended when this function returns or raises."""
    reports: queue.SimpleQueue[Report | InstanceEnded] = queue.SimpleQueue()
    instance = LocalInstance(job, reports.put)
    report = None
    try:
        while True:
            lines = channel.get()
            if channel.is_silent:  # The search is gone.
                lines.append(STOP)
            for line in lines:
                if line == STOP:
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
            wait_for_end(reports)


def wait_for_end(reports: queue.SimpleQueue[Report | InstanceEnded]) -> InstanceEnded:
    while True:
        report = reports.get()
        if isinstance(report, InstanceEnded):
            return report
