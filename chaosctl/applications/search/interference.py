"""Notices when instances disturb each other, and keeps that from becoming a finding.

Each instance has its own servers and data, but its programs may still use a fixed port or file. There are three signs:
an instance reports it (`sharing.py`), a second instance does not start, or its warm-up differs from that of the first.
The trials that may have been disturbed are then run again, and the search goes on with fewer instances.

A `Worker` stands for one instance. Its duty is to run the trials of the plan, or to repeat the suspects among them.
It goes through these states, and the pool lists it as follows:

    new process -> scenario_passed -> warmed_up -> is_admitted -> is_leaving -> has_ended
    |---------------- starting ---------------|    runs trials
    |---------------------- pool.active() -------------------|
    |---------------------- pool.present() --------------------------------|
    |---------------------- pool.workers -----------------------------------------------|
"""

import time

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.applications.search.bookkeeping import Bookkeeper
from chaosctl.applications.search.pool import WorkerPool
from chaosctl.applications.search.protocol import ReadyForTrials
from chaosctl.applications.search.schedule import TrialSchedule
from chaosctl.applications.search.sharing import SharedResource
from chaosctl.applications.search.worker import Duty, Worker
from chaosctl.runner.result import Failed


class InterferenceGuard:
    """Decides what may run at the same time, and takes back the results that another instance may have spoiled."""

    def __init__(self, pool: WorkerPool, schedule: TrialSchedule, bookkeeper: Bookkeeper) -> None:
        self._pool = pool
        self._schedule = schedule
        self._bookkeeper = bookkeeper
        self._record = bookkeeper.record
        self._can_coexist = False  # Whether two instances have been seen to work side by side.

    # Prevention. An instance that is starting could take the fixed port of a program that a trial has crashed, so
    # starts and crashes exclude each other until instances are known to coexist.

    def may_crash(self) -> bool:
        """Return whether a trial may crash a program now."""
        is_any_starting = any(not worker.is_admitted for worker in self._pool.active())
        return self._can_coexist or not is_any_starting

    def must_repeat_alone(self) -> bool:
        """Return whether suspects must be repeated while no other instance runs.

        They must if instances share a file, or if an earlier instance that repeated suspects failed or was disturbed.
        """
        repeaters = [worker for worker in self._pool.workers if worker.duty is Duty.REPEAT]
        return bool(self._record.shared_file) or any(worker.failure or worker.is_disturbed for worker in repeaters)

    def may_start(self, duty: Duty) -> bool:
        """Return whether a new instance may start beside the others."""
        others = self._pool.present()
        if not others:
            return True
        if duty is Duty.REPEAT and self.must_repeat_alone():
            return False
        if self._record.shared_file:
            if any(worker.duty is Duty.REPEAT for worker in others):
                return False
            if not self._schedule.has_plan:  # Only a whole warm-up shows whether the file is also read.
                return False
        if self._can_coexist:
            return True
        are_all_up = all(worker.scenario_passed for worker in self._pool.active())
        is_any_crashing = any(worker.trial and worker.trial.fault.is_crash for worker in others)
        return are_all_up and not is_any_crashing

    # The three signs.

    def note_sharing(self, shared: SharedResource) -> None:
        """React to the report that instances share a file or a port.

        If the application cannot run twice for that reason, the search goes on with fewer instances. If a shared file
        is only written and never read, the trials of the plan still count, and only repetitions of suspects are taken
        back.
        """
        since_s = time.monotonic() - shared.within_s
        self._record.shared_file = self._record.shared_file or shared.file
        if shared.why_not_parallel:
            self._scale_down(self._pool.workers, since_s, shared.why_not_parallel)
        else:
            repeaters = [worker for worker in self._pool.workers if worker.duty is Duty.REPEAT]
            self._take_back_results(repeaters, since_s)

    def note_failed_start(self, worker: Worker, failure: Failed) -> None:
        self._reject(worker, f"another one did not start: {failure.first_line}")

    def admit_workers_like(self, first: ReadyForTrials) -> None:
        """Let each worker take trials once its warm-up is over and matches `first`, from which the plan was made."""
        for worker in self._pool.active():
            latest = worker.warmed_up or worker.scenario_passed
            if worker.is_admitted or not latest:
                continue
            if worker.ran_concurrently and not latest.is_like(first):
                self._reject(worker, "another one does not work like the first, as with a fixed port")
                return
            worker.is_admitted = worker.warmed_up is not None
            if sum(each.is_admitted for each in self._pool.active()) > 1:
                self._can_coexist = True

    # The response.

    def _reject(self, worker: Worker, why: str) -> None:
        """Give up a worker whose warm-up has failed or differed.

        Unless instances are known to coexist, it may have disturbed all other workers, so they are given up too.
        """
        affected = [worker] if self._can_coexist else self._pool.workers
        self._scale_down(affected, worker.since_s, why)

    def _scale_down(self, affected: list[Worker], since_s: float, why: str) -> None:
        """End the `affected` workers, which may have been disturbed since `since_s`, and shrink the pool.

        The pool keeps as many workers as remain, but at least one. If the plan comes from a warm-up that may have been
        disturbed too, and nothing relies on it yet, it is made again.
        """
        self._take_back_results(affected, since_s)

        basis = self._schedule.basis
        is_plan_suspect = basis is not None and basis.ended_s >= since_s
        is_plan_in_use = bool(self._pool.active() or self._pool.results(Duty.PLAN))
        if is_plan_suspect and not is_plan_in_use:
            self._schedule.discard_plan()

        remaining_count = max(1, len(self._pool.active(Duty.PLAN)))
        if remaining_count < self._pool.max_workers:
            self._pool.max_workers = remaining_count
            # `record.workers` is the most instances that have run trials at the same time.
            verb = "continued" if self._record.workers > remaining_count else "ran"
            self._bookkeeper.remark(f"Only {count_text(remaining_count, 'instance')} of the application {verb}: {why}.")

    def _take_back_results(self, workers: list[Worker], since_s: float) -> None:
        """End each of these workers that ran beside another instance, and drop its results from `since_s` on."""
        for worker in workers:
            if not worker.ran_concurrently:
                continue
            suspect_trials = {name for name, time_s in worker.result_times_s.items() if time_s >= since_s}
            if worker.has_ended and not suspect_trials:
                continue
            worker.is_disturbed = True
            worker.results = [result for result in worker.results if result.trial.name not in suspect_trials]
            if worker.has_ended:
                # This reads back only the trials that we have just kept, and may drop more: in a disturbed run, even
                # earlier trials may not count, which only the recording shows (`counted_trials`).
                worker.results = self._bookkeeper.recorded_results(worker)
            else:
                worker.dismiss(is_urgent=True)
