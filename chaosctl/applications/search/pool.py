"""Starts the instances of a search, receives their reports, and notes how they end.

The pool has one `Worker` for each instance. Most workers run the trials of the plan. A worker with `repeats` instead
repeats the *suspects*, which are the trials that went wrong, on new servers.

An instance is *lost* if it is killed, freezes or fails. Its recorded trials still count, and the trial that it was
running is given out again. The search always ends, because only a few instances may fail without a result.

Results are kept only in the workers. So dropping a result from its worker is enough to make that trial run again.

An *instance* is one copy of the application, with its own servers. Its worker goes through these states:

    has_machine    its process has started, which may take long on a cluster
    up             the user's scenario has passed once
    is_warm        it has watched the application without faults (the *warm-up*), and may take trials
    is_leaving     it was dismissed, or ends by itself because the application is broken
    has_ended      its process is gone
"""

import queue
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from functools import reduce
from pathlib import Path

from msgspec.structs import replace

from chaosctl.applications.execution.more_references import TrialCache
from chaosctl.applications.oracle.verdict.causes import Suspect
from chaosctl.applications.records.encoding import encode
from chaosctl.applications.search.bookkeeping import Bookkeeper
from chaosctl.applications.search.capacity import Capacity
from chaosctl.applications.search.instance import MAX_CACHE_BYTES, Adopt, InstanceStarted, Job, Learn, Report, Up
from chaosctl.applications.search.instances import Cluster, InstanceEnded, LocalInstance, unpack
from chaosctl.applications.search.worker import TrialResult, Worker
from chaosctl.runner.result import Failed
from chaosctl.support.errors import BadInput

MAX_FAILURES = 5
"""After this many instances have failed without a result, no new instance starts.

The instances that run the plan and the instances that repeat suspects are counted separately.
"""

TURN_S = 0.2
"""How long the search waits for a report before it checks its clocks again."""


class WorkerPool:
    """All workers of a search. In its methods, `repeats=True` selects the workers that repeat suspects."""

    def __init__(self, job: Job, cluster: Cluster | None, worker_count: int | None, bookkeeper: Bookkeeper) -> None:
        """Without a `worker_count`, the size of the cluster or the load of this machine limits the pool."""
        self._job = job
        self._cluster = cluster
        self._bookkeeper = bookkeeper
        self._reports: queue.SimpleQueue[tuple[Worker, Report | InstanceEnded]] = queue.SimpleQueue()
        self._capacity: Capacity | None = None
        if worker_count:
            self.max_workers = worker_count
        elif cluster:
            self.max_workers = cluster.thread_count()
        else:
            self._capacity = Capacity()
            self.max_workers = self._capacity.max_instances
        self.workers = bookkeeper.earlier_workers()
        """All workers, the oldest first, including those that have ended."""
        self.bad_input: Failed | None = None
        """A mistake of the user that only a trial has shown, such as the address of a real server."""

    # Which workers there are.

    def present(self) -> list[Worker]:
        """Return the workers that have not ended."""
        return [worker for worker in self.workers if not worker.has_ended]

    def active(self, *, repeats: bool | None = None) -> list[Worker]:
        """Return the present workers that are not leaving, by default of both kinds."""
        staying = [worker for worker in self.present() if not worker.is_leaving]
        if repeats is None:
            return staying
        return [worker for worker in staying if worker.repeats == repeats]

    def failed(self, *, repeats: bool) -> list[Worker]:
        return [worker for worker in self.workers if worker.failure and worker.repeats == repeats]

    def has_given_up(self, *, repeats: bool) -> bool:
        without_result = [worker for worker in self.failed(repeats=repeats) if not worker.results]
        return len(without_result) >= MAX_FAILURES

    # What they have done.

    def results(self, *, repeats: bool = False) -> list[TrialResult]:
        workers = [worker for worker in self.workers if worker.repeats == repeats]
        return [result for worker in workers for result in worker.results]

    def suspects(self) -> list[Suspect]:
        """Return the trials of the plan that went wrong, except for those that only raise a question for the user."""
        suspects = [done.suspect for _, done in self.results() if done.suspect]
        return [suspect for suspect in suspects if not suspect.symptom.is_question]

    def taken_trials(self, *, repeats: bool = False) -> set[str]:
        """Return the names of the trials that must not be given out again.

        These are the trials that have run or are running, and any trial during which two instances have failed.
        """
        finished = {trial.name for trial, _ in self.results(repeats=repeats)}
        running = {worker.trial.name for worker in self.active(repeats=repeats) if worker.trial}
        failure_counts = Counter(worker.trial.name for worker in self.failed(repeats=repeats) if worker.trial)
        fatal = {name for name, count in failure_counts.items() if count > 1}
        return finished | running | fatal

    # Starting.

    @property
    def is_limited_by_load(self) -> bool:
        return self._capacity is not None

    def has_room(self, *, repeats: bool) -> bool:
        """Return whether another instance fits beside those that are present.

        An instance that repeats suspects needs no idle CPU, because the other instances begin no trial meanwhile.
        """
        present_count = len(self.present())
        if present_count == 0:
            return True
        if self.max_workers <= 1:
            return False
        if self._capacity is None:  # The schedule keeps to `max_workers`, and a worker that repeats comes on top.
            return True
        return (repeats or self._capacity.has_idle_cpu()) and self._capacity.has_memory(present_count)

    def start(self, *, repeats: bool) -> None:
        worker = Worker(repeats)
        job = replace(self._job, results=str(self._results_folder()), is_alone=self.max_workers == 1)
        start_instance = self._cluster.start if self._cluster else LocalInstance
        worker.instance = start_instance(job, lambda report: self._reports.put((worker, report)))
        self.workers.append(worker)

        present = self.present()
        if len(present) > 1:
            for each in present:
                each.ran_concurrently = True

    def share_warm_up_cache(self, up: Up) -> None:
        """Send the cache of a finished warm-up to the instances that are starting.

        An instance that repeats suspects gets none, because a wrong cache would confirm the finding that it has caused.
        """
        if not up.cache:
            return
        for worker in self.active(repeats=False):
            is_starting = worker.has_machine and not worker.up
            if is_starting and not worker.has_cache:
                worker.has_cache = True
                worker.instance.send(Learn(up.cache))

    def share_trial_cache(self) -> None:
        """Merge what the instances have learned after their trials, and send it to every idle worker.

        Unlike the cache of a warm-up, it also goes to the worker that repeats suspects, because nothing in it can
        confirm a false finding.
        """
        caches = (worker.results[-1].done.cache for worker in self.workers if worker.results)
        cache = reduce(TrialCache.plus, caches, TrialCache())
        for worker in self.active():
            if worker.is_idle and worker.trial_cache != cache and len(encode(cache)) <= MAX_CACHE_BYTES:
                worker.trial_cache = cache
                worker.instance.send(Adopt(cache))

    # Watching.

    def receive_reports(self) -> Iterator[tuple[Worker, Report | InstanceEnded]]:
        """Yield the reports that have arrived, after a short wait for the first one."""
        with suppress(queue.Empty):
            yield self._reports.get(timeout=TURN_S)
            while True:
                yield self._reports.get_nowait()

    def note_started(self, worker: Worker, started: InstanceStarted) -> None:
        if self._cluster:  # That folder is on another machine, and arrives with `InstanceEnded`.
            return
        results = Path(self._job.results)  # Reports name this folder as the user did, so it is not resolved.
        self._note_folder(worker, results / Path(started.folder).resolve().relative_to(results.resolve()))

    # Ending.

    def make_room(self) -> None:
        """Dismiss the newest worker of the plan that has no trial, unless a worker is leaving already."""
        unoccupied = [worker for worker in self.active(repeats=False) if not worker.trial]
        is_any_leaving = any(worker.is_leaving for worker in self.present())
        if unoccupied and not is_any_leaving:
            unoccupied[-1].dismiss()

    def dismiss_unoccupied(self) -> None:
        """Dismiss the workers of the plan that have no trial.

        They stay while an instance for suspects is starting on this machine. The images of a Compose project are
        removed with their last instance, so the new one would have to build them again.
        """
        is_repeater_starting = any(not worker.up for worker in self.active(repeats=True))
        if is_repeater_starting and not self._cluster:
            return
        for worker in self.active(repeats=False):
            if not worker.trial:
                worker.dismiss()

    def note_ended(self, worker: Worker, ended: InstanceEnded) -> None:
        """Keep those results of a worker that count, and set its `failure` if it was lost."""
        worker.has_ended = True
        # From a cluster, the run's folder arrives as an archive.
        ended = unpack(ended, self._results_folder(), self._bookkeeper.record.experiment)
        if ended.folder and not worker.folder:
            self._note_folder(worker, Path(ended.folder))
        failure = ended.failure
        # Bad input ends the search. During a warm-up, another instance may be to blame, so the caller decides on that,
        # unless the error names an `override`: a setting with which the search can start again.
        if failure and failure.exit_code == BadInput.exit_code and (worker.is_warm or failure.override):
            self.bad_input = failure

        reported_count = len(worker.results)
        warm_up = worker.up.warm_up if worker.up else None
        # We usually trust the reported results, but read them back from the recording after a failure. We also do so if
        # a server was unused: passed trials then count only if the run has finished, which only the recording shows.
        if ended.failure or (warm_up and warm_up.has_unused_server):
            worker.results = self._bookkeeper.recorded_results(worker)

        if worker.is_disturbed:  # The search itself has ended this worker, so it was not lost.
            return
        # A worker that ends unasked is always lost. A leaving worker is lost only if it had trials and then went wrong.
        has_lost_trials = len(worker.results) < reported_count
        has_failed_after_trials = bool(ended.failure and worker.results)
        if has_lost_trials or has_failed_after_trials or not worker.is_leaving:
            worker.failure = ended.failure or Failed("something has interrupted the process that ran it.")

    def _results_folder(self) -> Path:
        """Return where a new run goes: into the folder of the first run, once there is one."""
        return self._bookkeeper.saved.folder or Path(self._job.results)

    def _note_folder(self, worker: Worker, folder: Path) -> None:
        worker.folder = folder
        if not self._bookkeeper.saved.folder:
            self._bookkeeper.saved.claim(folder)
