"""Starts the instances of a search, receives their reports, and notes how they end.

An *instance* is one copy of the application with its own servers, and the pool has a `Worker` (worker.py) for each.
A worker's `Duty` is either to run the trials of the plan, or to repeat the suspects, which are those that went wrong.

A worker has *failed* if its instance is killed, freezes or reports an error. Its recorded trials still count, and the
trial that it was running is given out again. The search always ends, because only a few may fail without a result.

Results are kept only in the workers. So dropping a result from its worker is enough to make that trial run again.
"""

import queue
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from chaosctl.applications.oracle.verdict.causes import Suspect
from chaosctl.applications.records.exploration import PlannedTrial
from chaosctl.applications.search.bookkeeping import Bookkeeper
from chaosctl.applications.search.capacity import Capacity
from chaosctl.applications.search.local_instance import LocalInstance
from chaosctl.applications.search.protocol import (
    InstanceEnded,
    InstanceStarted,
    Job,
    Report,
)
from chaosctl.applications.search.worker import Duty, TrialResult, Worker
from chaosctl.runner.result import Failed
from chaosctl.support.errors import BadInput

MAX_FAILURES = 5
"""After this many instances have failed without a result, no new instance starts.

The instances that run the plan and the instances that repeat suspects are counted separately.
"""

TURN_S = 0.2
"""How long the search waits for a report before it checks its clocks again."""


class WorkerPool:
    """All workers of a search.

    A worker is `active` until it begins to leave, and `present` until its process is gone. In between it takes no
    trials, but still needs memory. It stays in `workers` even afterwards, because it holds its results.
    """

    def __init__(self, job: Job, worker_count: int | None, bookkeeper: Bookkeeper) -> None:
        """Without a `worker_count`, the load of this machine limits the pool."""
        self._job = job
        self._bookkeeper = bookkeeper
        self._reports: queue.SimpleQueue[tuple[Worker, Report | InstanceEnded]] = queue.SimpleQueue()
        self._capacity: Capacity | None = None
        if worker_count:
            self.max_workers = worker_count
        else:
            self._capacity = Capacity()
            self.max_workers = self._capacity.max_instances
        self.workers: list[Worker] = []
        """All workers, the oldest first, including those that have ended."""
        self.bad_input: Failed | None = None
        """A mistake of the user that only a trial has shown, such as the address of a real server."""

    # Which workers there are.

    def present(self) -> list[Worker]:
        """Return the workers that have not ended."""
        return [worker for worker in self.workers if not worker.has_ended]

    def active(self, duty: Duty | None = None) -> list[Worker]:
        """Return the present workers that are not leaving, with this duty or with any."""
        staying = [worker for worker in self.present() if not worker.is_leaving]
        if duty is None:
            return staying
        return [worker for worker in staying if worker.duty is duty]

    def failed(self, duty: Duty) -> list[Worker]:
        return [worker for worker in self.workers if worker.failure and worker.duty is duty]

    def has_given_up(self, duty: Duty) -> bool:
        without_result = [worker for worker in self.failed(duty) if not worker.results]
        return len(without_result) >= MAX_FAILURES

    # What they have done.

    def results(self, duty: Duty) -> list[TrialResult]:
        workers = [worker for worker in self.workers if worker.duty is duty]
        return [result for worker in workers for result in worker.results]

    def suspects(self) -> list[Suspect]:
        """Return the trials of the plan that went wrong, except for those that only raise a question for the user."""
        suspects = [done.suspect for _, done in self.results(Duty.PLAN) if done.suspect]
        return [suspect for suspect in suspects if not suspect.symptom.is_question]

    def taken_trials(self, duty: Duty) -> set[str]:
        """Return the names of the trials that must not be given out again.

        These are the trials that have run or are running, and any trial during which two instances have failed.
        """
        finished = {trial.name for trial, _ in self.results(duty)}
        running = {worker.trial.name for worker in self.active(duty) if worker.trial}
        failure_counts = Counter(worker.trial.name for worker in self.failed(duty) if worker.trial)
        fatal = {name for name, count in failure_counts.items() if count > 1}
        return finished | running | fatal

    def waiting_trials(self) -> list[PlannedTrial]:
        taken = self.taken_trials(Duty.PLAN)
        return [trial for trial in self._bookkeeper.record.plan if trial.name not in taken]

    # Starting.

    @property
    def is_limited_by_load(self) -> bool:
        return self._capacity is not None

    def has_room(self, duty: Duty) -> bool:
        """Return whether another instance fits beside those that are present.

        For the plan, asking uses up a measurement of the idle CPU. An instance that repeats suspects needs no idle CPU,
        because the other instances begin no trial meanwhile.
        """
        present_count = len(self.present())
        if present_count == 0:
            return True
        if self.max_workers <= 1:
            return False
        if self._capacity is None:  # The schedule keeps to `max_workers`, and a worker that repeats comes on top.
            return True
        if duty is Duty.PLAN and not self._capacity.claim_idle_cpu():
            return False
        return self._capacity.has_memory(present_count)

    def start(self, duty: Duty) -> None:
        worker = Worker(duty)
        job = replace(self._job, results=str(self._results_folder()), is_alone=self.max_workers == 1)
        worker.instance = LocalInstance(job, lambda report: self._reports.put((worker, report)))
        self.workers.append(worker)

        present = self.present()
        if len(present) > 1:
            for each in present:
                each.ran_concurrently = True

    # Watching.

    def receive_reports(self) -> Iterator[tuple[Worker, Report | InstanceEnded]]:
        """Yield the reports that have arrived, after a short wait for the first one."""
        with suppress(queue.Empty):
            yield self._reports.get(timeout=TURN_S)
            while True:
                yield self._reports.get_nowait()

    def note_started(self, worker: Worker, started: InstanceStarted) -> None:
        results = Path(self._job.results)  # Reports name this folder as the user did, so it is not resolved.
        worker.folder = results / Path(started.folder).resolve().relative_to(results.resolve())
        if not self._bookkeeper.saved.folder:
            self._bookkeeper.saved.folder = worker.folder

    # Ending.

    def make_room(self) -> None:
        """Dismiss the newest worker of the plan that has no trial, unless a worker is leaving already."""
        unoccupied = [worker for worker in self.active(Duty.PLAN) if not worker.trial]
        is_any_leaving = any(worker.is_leaving for worker in self.present())
        if unoccupied and not is_any_leaving:
            unoccupied[-1].dismiss()

    def dismiss_unoccupied(self) -> None:
        """Dismiss the workers of the plan that have no trial.

        They stay while an instance for suspects is starting. The images of a Compose project are
        removed with their last instance, so the new one would have to build them again.
        """
        if any(not worker.scenario_passed for worker in self.active(Duty.REPEAT)):
            return
        for worker in self.active(Duty.PLAN):
            if not worker.trial:
                worker.dismiss()

    def note_ended(self, worker: Worker, ended: InstanceEnded) -> None:
        """Keep those results of a worker that count, and set its `failure` if it has failed."""
        worker.has_ended = True
        if ended.failure and _ends_search(ended.failure, worker):
            self.bad_input = ended.failure

        reported_count = len(worker.results)
        # If no program ever connects to a server, its faults have tested nothing. A run reports that only at its end,
        # so we then ask the recording which trials count, as we do after a failure.
        has_unused_server = worker.warmed_up and worker.warmed_up.warm_up.has_unused_server
        if ended.failure or has_unused_server:
            worker.results = self._bookkeeper.recorded_results(worker)

        if _has_failed(worker, ended, reported_count):
            worker.failure = ended.failure or Failed("something has interrupted the process that ran it.")

    def _results_folder(self) -> Path:
        """Return where a new run goes: into the folder of the first run, once there is one."""
        return self._bookkeeper.saved.folder or Path(self._job.results)


def _ends_search(failure: Failed, worker: Worker) -> bool:
    """Return whether the failure is certainly a mistake in the user's input.

    During a warm-up, another instance may be to blame, unless the error names a setting that the application needs.
    """
    return failure.exit_code == BadInput.exit_code and (worker.is_admitted or bool(failure.override))


def _has_failed(worker: Worker, ended: InstanceEnded, reported_count: int) -> bool:
    if worker.is_disturbed:  # The search itself has ended it.
        return False
    if not worker.is_leaving:  # It has ended unasked.
        return True
    # It was leaving anyway. An error counts only if it has run trials, because dismissing interrupts a warm-up.
    has_lost_results = len(worker.results) < reported_count
    return has_lost_results or bool(ended.failure and worker.results)
