"""Gives the trials of one plan to several instances of an application, and repeats the suspects on a new one.

    instance 1    start, warm-up | trial | trial  | trial (suspect) | trial |
    instance 2        start, warm-up | outage                 | trial | trial |
    repeats                                             start, warm-up | suspect |

Each instance takes its own reference runs, so each run can be judged by itself. This module decides no verdict.

An instance is *lost* if it is killed, freezes or fails. Its finished trials still count, and only the one that it was
running waits again. So do those that another instance may have *disturbed*, through a file or a port. The search ends,
because only a few instances may fail without a result.
"""

import queue
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.files.folder import safe_join
from chaosctl.applications.oracle.verdict.causes import Suspect, group_by_cause, open_suspect
from chaosctl.applications.plan.trials import default_plan, thorough_additions
from chaosctl.applications.records.exploration import PlannedTrial, Search, SearchRun
from chaosctl.applications.records.trials import KnownRequest, WarmUp, route_of
from chaosctl.applications.search.capacity import Capacity
from chaosctl.applications.search.instance import (
    Done,
    Failed,
    Finish,
    Job,
    Learn,
    Report,
    Started,
    Try,
    Up,
    Waiting,
    Warned,
)
from chaosctl.applications.search.instances import Cluster, Ended, Instance, LocalInstance, unpack
from chaosctl.applications.search.resume import SavedSearch
from chaosctl.applications.search.sharing import Shares
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.suggestions import join_names
from chaosctl.runner.portability import why_not_on_this_system
from chaosctl.search.explore import ExploreOptions
from chaosctl.support.errors import BadInput
from chaosctl.support.progress import warn, warnings_to
from chaosctl.support.text import escape_controls, printable

TRIES = 3
"""How often a suspect is repeated at most. A race that shows two times in three then shows in 26 of 27 runs."""

MAX_REPEATED_SUSPECTS = 2
"""For each cause."""

MAX_FAILURES = 5
"""After so many instances have failed without a result, no new one starts. Those for suspects are counted apart."""

MIN_TRIALS_PER_INSTANCE = 5

ENOUGH_MINUTES = 5
"""A default search that has several causes ends after this time."""

LAST_MINUTE = 8
"""One that has confirmed a bug gives up all else this long after its start. `--resume` has no such limit."""

OVERTIME_S = 60
"""A trial that still runs this long after `--time` is given up."""

LOG_INTERVAL_S = 20
"""Progress is printed this often, for logs without a terminal."""

BAR_CHARS = 20
TURN_S = 0.2


class Progress(Protocol):
    """Tells the user how far the search is."""

    def show(self, text: str) -> None:
        """Replace the status line."""

    def say(self, text: str) -> None:
        """Print a line that stays."""


@dataclass(eq=False)
class _Worker:
    """An instance, as the search sees it."""

    instance: Instance = field(init=False)
    repeats: bool
    folder: Path | None = None
    activity: str | None = None  # None while it waits for a worker of the cluster.
    up: Up | None = None
    is_warm: bool = False  # Its warm-up is over, and was like that from which the plan was made.
    has_cache: bool = False
    ran_concurrently: bool = False
    is_leaving: bool = False
    is_disturbed: bool = False
    has_ended: bool = False
    failure: Failed | None = None
    trial: PlannedTrial | None = None
    since_s: float = field(default_factory=time.monotonic)  # When it was started, or got its trial.
    done: list[tuple[PlannedTrial, Done]] = field(default_factory=list)
    done_s: dict[str, float] = field(default_factory=dict)  # When each of those ended.

    def give(self, trial: PlannedTrial, known_causes: set[str]) -> None:
        self.trial, self.since_s, self.activity = trial, time.monotonic(), ""
        self.instance.send(Try(trial.name, trial.fault | ({"count": TRIES} if self.repeats else {}), known_causes))

    def with_reference_runs(self) -> set[object]:
        return {_reference_runs_for(trial) for trial in (self.trial, *(trial for trial, _ in self.done)) if trial}

    def dismiss(self, *, is_urgent: bool = False) -> None:
        self.is_leaving = True
        if self.is_warm and not is_urgent:
            self.instance.send(Finish())
        else:
            self.instance.interrupt()


class Searcher:
    """Runs what is left of a search. Its `record` is up to date afterwards, also if it was interrupted."""

    def __init__(
        self,
        job: Job,
        experiment: Experiment,
        options: ExploreOptions,
        progress: Progress,
        cluster: Cluster | None,
        *,
        saved: SavedSearch,
    ) -> None:
        self._saved = saved
        self.record = record = saved.record
        self._earlier = replace(record)  # As an earlier command has left it.
        self._job, self._options, self._progress, self._cluster = job, options, progress, cluster
        self._accept = experiment.expect.accept
        self._capacity = None if options.workers or cluster else Capacity()
        self._max_workers = options.workers or (cluster.thread_count() if cluster else Capacity().max_instances)
        self._reports: queue.SimpleQueue[tuple[_Worker, Report | Ended]] = queue.SimpleQueue()
        self._workers: list[_Worker] = []
        self._model: Up | None = None  # The report from which the plan was made.
        self._planned_s = 0.0
        self._runs_twice = False  # Whether two instances have been seen to work side by side.
        self._durations_s: list[float] = []
        self._start_s = self._logged_s = time.monotonic()
        self._first_trial_s: float | None = None
        self._warm_up_s = 0.0
        for run in record.runs:
            folder = saved.folder and safe_join(saved.folder, *run.path)
            worker = _Worker(run.repeats, folder, is_disturbed=run.is_disturbed, has_ended=True)
            worker.done = self._recorded(run)
            self._workers.append(worker)
        self._earlier_count = len(self._results())
        record.why_not_repeated = ""
        self._bad_input: Failed | None = None  # That a trial has shown, such as the address of a real server.

    def run(self, interruption: threading.Event) -> None:
        """Raises the error of an instance if the application fails without faults, or if all instances are lost."""
        self._progress.say("Starting the application, and watching it without faults.")
        try:
            while not interruption.is_set() and not self._bad_input and self._take_turn():
                self._handle_reports()
        finally:
            self.record.is_interrupted = interruption.is_set()
            for worker in self._present():
                worker.dismiss(is_urgent=True)
            while self._present():
                self._progress.show("Stopping the application.")
                self._handle_reports()
        self._conclude()

    def _conclude(self) -> None:
        self._update_record()
        if self._bad_input:
            raise self._bad_input.as_exception()
        if self.record.is_interrupted:
            _mark_interrupted(self.record)
            return
        failures = [worker.failure for worker in self._workers if worker.failure]
        if failures and not (self._model and (self._results() or not self._has_given_up(repeats=False))):
            raise failures[-1].as_exception()
        if self.record.shared_file and self.record.workers > 1:
            self._remark(f"The instances shared {self.record.shared_file}, so any suspect was repeated alone.")
        if len(self._results()) == len(self.record.plan) and not self._suspects_to_repeat():
            self.record.resume_command = ""

    # What is saved.

    def _update_record(self) -> None:
        """The first run stays even without a trial, because the others are inside its folder."""
        started = [worker for worker in self._workers if worker.folder]
        first = [worker for worker in started if worker.folder == self._saved.folder]
        telling = [worker for worker in started if worker.done] or [each for each in started if each.is_warm][-1:]
        self.record.runs = list(map(self._entry_of, dict.fromkeys(first + telling)))
        self.record.wall_s = self._earlier.wall_s + time.monotonic() - self._start_s

    def _save(self) -> None:
        """Save the search as `kill -9` would leave it. Before its plan, a resumed one may still be refused."""
        if self._model:
            self._update_record()
            _mark_interrupted(record := replace(self.record))
            self._saved.save(record)

    def _entry_of(self, worker: _Worker) -> SearchRun:
        assert worker.folder, "it has started"
        return SearchRun(
            path=[] if worker.folder == self._saved.folder else list(worker.folder.parts[-2:]),
            repeats=worker.repeats,
            trials=[trial.name for trial, _ in worker.done],
            is_disturbed=worker.is_disturbed,
        )

    def _recorded(self, run: SearchRun) -> list[tuple[PlannedTrial, Done]]:
        """Return the results of an instance that has ended, as far as the judge will count them."""
        warm_up, judgements = self._saved.read_trials(run)
        results = []
        for trial in self.record.plan:
            if judgement := judgements.get(trial.name):
                suspect = open_suspect(judgement, warm_up, self._accept)
                results.append((trial, Done(suspect=suspect, is_serialized=judgement.trial.injection.is_serialized)))
        return results

    def _keep_recorded(self, worker: _Worker) -> None:
        worker.done = self._recorded(self._entry_of(worker)) if worker.done and worker.folder else []

    # The state of the search follows from its instances.

    def confirmed(self) -> dict[str, PlannedTrial]:
        """Return the trials that went wrong again on new servers, by name."""
        return {trial.name: trial for trial, done in self._results(repeats=True) if done.suspect}

    def _present(self) -> list[_Worker]:
        return [worker for worker in self._workers if not worker.has_ended]

    def _active(self, *, repeats: bool | None = None) -> list[_Worker]:
        return [worker for worker in self._present() if not worker.is_leaving and repeats in (None, worker.repeats)]

    def _failed(self, *, repeats: bool) -> list[_Worker]:
        return [worker for worker in self._workers if worker.failure and worker.repeats == repeats]

    def _has_given_up(self, *, repeats: bool) -> bool:
        return sum(not worker.done for worker in self._failed(repeats=repeats)) >= MAX_FAILURES

    def _results(self, *, repeats: bool = False) -> list[tuple[PlannedTrial, Done]]:
        return [each for one in self._workers if one.repeats == repeats for each in one.done]

    def _suspects(self) -> list[Suspect]:
        suspects = (done.suspect for _, done in self._results())
        return [suspect for suspect in suspects if suspect and not suspect.symptom.is_question]

    def _taken(self, *, repeats: bool = False) -> set[str]:
        """Return the trials that have run or are running, and those during which two instances have failed."""
        fatal = [worker.trial.name for worker in self._failed(repeats=repeats) if worker.trial]
        taken = {worker.trial.name for worker in self._active(repeats=repeats) if worker.trial}
        taken |= {trial.name for trial, _ in self._results(repeats=repeats)}
        return taken | {name for name in fatal if fatal.count(name) > 1}

    def _waiting(self) -> list[PlannedTrial]:
        taken = self._taken()
        return [trial for trial in self.record.plan if trial.name not in taken]

    def _allowed_count(self) -> int | None:
        """Return how many more trials `--limit` allows."""
        limit = self._options.limit
        return None if limit is None else max(0, limit + self._earlier_count - len(self._taken()))

    def _elapsed_s(self) -> float:
        return time.monotonic() - self._first_trial_s if self._first_trial_s else -1

    # Reports.

    def _handle_reports(self) -> None:
        with suppress(queue.Empty):
            self._handle(*self._reports.get(timeout=TURN_S))
            while True:
                self._handle(*self._reports.get_nowait())

    def _handle(self, worker: _Worker, report: Report | Ended) -> None:
        match report:
            case Started(folder) if not self._cluster:
                results = Path(self._job.results)  # Reports name it as the user did.
                self._saw_folder(worker, results / Path(folder).resolve().relative_to(results.resolve()))
            case Waiting(activity):
                worker.activity = activity
            case Warned(text):
                with warnings_to(self._progress.say):
                    warn(escape_controls(text))
            case Up():
                worker.up = report
            case Shares():
                self._saw_sharing(report)
            case Done() if not worker.is_disturbed:
                self._saw_done(worker, report)
            case Ended():
                worker.has_ended = True
                report = unpack(report, self._saved.folder or Path(self._job.results), self.record.experiment)
                if report.folder and not worker.folder:
                    self._saw_folder(worker, Path(report.folder))
                self._saw_end(worker, report)
        if not isinstance(report, Waiting):
            self._save()

    def _saw_folder(self, worker: _Worker, folder: Path) -> None:
        worker.folder = folder
        if not self._saved.folder:
            self._saved.claim(folder)

    def _saw_sharing(self, shares: Shares) -> None:
        since_s = time.monotonic() - shares.within_s
        self.record.shared_file = self.record.shared_file or shares.file
        if shares.why_not_twice:
            self._hold_back(shares.why_not_twice, self._workers, since_s)
        else:
            self._take_back([worker for worker in self._workers if worker.repeats], since_s)

    def _saw_done(self, worker: _Worker, done: Done) -> None:
        trial, worker.trial = worker.trial, None
        assert trial, "only a trial has a result"
        worker.done.append((trial, done))
        worker.done_s[trial.name] = time.monotonic()
        worker.activity = ""
        worker.is_leaving |= done.is_broken
        if worker.repeats:
            if done.suspect:
                label = "Suspected" if done.suspect.symptom.doubt else "Found"
                self._progress.say(printable(f"{label}: {done.suspect.symptom.title}"))
            return
        self._durations_s.append(time.monotonic() - worker.since_s)
        self.record.search_s = self._earlier.search_s + self._elapsed_s()
        plan = self.record.plan
        if done.is_serialized and trial.fallback and all(each.name != trial.fallback.name for each in plan):
            plan.insert(plan.index(trial) + 1, trial.fallback)
        if self.record.first_suspect_s is None and self._suspects():
            self.record.first_suspect_s = self.record.search_s
            self._progress.say(self._status())

    def _saw_end(self, worker: _Worker, ended: Ended) -> None:
        if worker.is_warm and ended.failure and ended.failure.exit_code == BadInput.exit_code:
            self._bad_input = ended.failure
        reported_count, warm_up = len(worker.done), worker.up and worker.up.warm_up
        if ended.failure or (warm_up and warm_up.needs_last_readings):
            self._keep_recorded(worker)
        has_lost_trials = len(worker.done) < reported_count
        if not worker.is_disturbed and (has_lost_trials or not worker.is_leaving or (ended.failure and worker.done)):
            self._saw_failure(worker, ended)

    def _saw_failure(self, worker: _Worker, ended: Ended) -> None:
        worker.failure = failure = ended.failure or Failed("something has interrupted the process that ran it.")
        is_killed = ended.is_killed or not ended.failure
        if worker.repeats:
            self.record.why_not_repeated = failure.first_line
        if worker.is_warm or is_killed:
            self._remark(f"An instance of the application was lost: {failure.first_line}.")
        elif worker.ran_concurrently:
            self._blame(worker, f"another one did not start: {failure.first_line}")
        elif not self._model:
            raise failure.as_exception()

    def _blame(self, culprit: _Worker, why: str) -> None:
        """Give up an instance that did not warm up. Unless others work side by side, it may have disturbed them."""
        self._hold_back(why, [culprit] if self._runs_twice else self._workers, culprit.since_s)

    def _take_back(self, workers: list[_Worker], since_s: float) -> None:
        """End those of these instances that had company. Their trials since that time wait again."""
        for worker in workers:
            doubtful = {name for name, done_s in worker.done_s.items() if done_s >= since_s}
            if not worker.ran_concurrently or (worker.has_ended and not doubtful):
                continue
            worker.is_disturbed = True
            worker.done = [(trial, done) for trial, done in worker.done if trial.name not in doubtful]
            if worker.has_ended:
                self._keep_recorded(worker)
            else:
                worker.dismiss(is_urgent=True)

    def _hold_back(self, why: str, workers: list[_Worker], since_s: float) -> None:
        """Start no further instance, because these may have disturbed each other since that time."""
        self._take_back(workers, since_s)
        if self._planned_s >= since_s and not (self._active() or self._results()):  # So was the warm-up of the plan.
            self._model = None
            self.record.workers = 1
        if (count := max(1, len(self._active(repeats=False)))) < self._max_workers:
            self._max_workers = count
            verb = "went on" if self.record.workers > count else "ran"
            self._remark(f"Only {count_text(count, 'instance')} of the application {verb}: {why}.")

    def _remark(self, text: str) -> None:
        if text not in self.record.remarks:
            self.record.remarks.append(text)
            self._progress.say(printable(text))

    # Decisions.

    def _take_turn(self) -> bool:
        """Give work to the idle instances, and start and end instances. Return whether the search goes on."""
        self._compare_warm_ups()
        self._pass_on_cache()
        self._give_trials()
        self._end_overdue_trials()
        if self._has_trials() and self._needs_instance():
            self._start_if_possible(repeats=False)
        self._repeat_suspects()
        # The images of a Compose project go with their last instance, and one that is starting would build them again.
        is_awaited = not self._cluster and any(not each.up for each in self._active(repeats=True))
        for worker in self._active(repeats=False):
            if not (worker.trial or is_awaited or self._has_trials()):
                worker.dismiss()
        self._show()
        return bool(self._present())

    @property
    def _may_end_early(self) -> bool:
        """Accepted findings must not keep a search from passing."""
        return self._options.seconds is None and not self._options.is_thorough and not self._accept

    def _is_verdict_due(self) -> bool:
        if not self._may_end_early or self._earlier.plan or time.monotonic() - self._start_s < LAST_MINUTE * 60:
            return False
        is_failed = any(done.suspect and not done.suspect.symptom.doubt for _, done in self._results(repeats=True))
        return is_failed and bool(self._waiting())

    def _give_trials(self) -> None:
        for worker in self._active(repeats=False):
            if not worker.is_warm and not self._has_trials():
                worker.dismiss()
            elif worker.is_warm and not worker.trial and self._has_trials() and (trial := self._next_trial(worker)):
                worker.give(trial, {cause for _, done in self._results() for cause in done.known_causes})
                self._first_trial_s = self._first_trial_s or time.monotonic()
                busy_count = sum(bool(each.trial) for each in self._active(repeats=False))
                self.record.workers = max(self.record.workers, busy_count)

    def _end_overdue_trials(self) -> None:
        seconds = self._options.seconds
        if self._is_verdict_due() or (seconds is not None and self._elapsed_s() >= seconds + OVERTIME_S):
            for worker in self._active(repeats=False):
                if worker.trial:
                    worker.dismiss(is_urgent=True)

    def _compare_warm_ups(self) -> None:
        """Make the plan from the warm-up of the oldest instance, and admit those that work like it."""
        for worker in self._active():
            if not self._model and worker is self._active()[0] and worker.up and worker.up.warm_up:
                self._make_plan(worker.up.warm_up)
                self._model, self._planned_s = worker.up, time.monotonic()
                self._warm_up_s = self._planned_s - worker.since_s
                self._save()
            if not (self._model and worker.up) or worker.is_warm:
                continue
            if worker.ran_concurrently and not worker.up.is_like(self._model):
                self._blame(worker, "another one does not work like the first, as with a fixed port")
                return
            worker.is_warm = worker.up.warm_up is not None
            self._runs_twice |= sum(each.is_warm for each in self._active()) > 1

    def _pass_on_cache(self) -> None:
        """An instance that repeats suspects gets none. A wrong lesson must not confirm its own finding."""
        for worker in self._active(repeats=False):
            is_starting = worker.activity is not None and not worker.up
            if self._model and self._model.cache and is_starting and not worker.has_cache:
                worker.has_cache = True
                worker.instance.send(Learn(self._model.cache))

    def _make_plan(self, warm_up: WarmUp) -> None:
        self._saved.note_warm_up(warm_up)
        options, notes = self._options, []
        requests = _select(warm_up.requests, options.only) if options.only else warm_up.requests
        if left_out := [each.name for each in warm_up.requests if each not in requests and not each.is_safe]:
            notes.append(f"Requests that --only leaves out: {join_names(left_out)}.")
        if left_out := [name for name, service in warm_up.services.items() if service.role == "left out"]:
            notes.append(f"Services with leave_out: {join_names(left_out)}.")
        plan = default_plan(warm_up, requests)
        further = thorough_additions(warm_up, requests, plan, options.max_occurrences)
        if further and not options.is_thorough:
            notes.append(f"--thorough adds {len(further)} trials: each kind of fault at every message.")
        plan += further if options.is_thorough else []
        reasons = {trial.fault["kind"]: why_not_on_this_system(trial.fault["kind"]) for trial in plan}
        self.record.notes = notes + [f"The fault {kind}, because {why}." for kind, why in reasons.items() if why]
        self._adopt([trial for trial in plan if not reasons[trial.fault["kind"]]])

    def _adopt(self, plan: list[PlannedTrial]) -> None:
        """A resumed search keeps its plan, and adds only the commits and races that its first warm-up did not see."""
        if earlier := self._earlier.plan:
            known = {"", *(trial.covers for trial in earlier), *(trial.name for trial in earlier)}
            plan = earlier + [trial for trial in plan if known.isdisjoint([trial.covers, trial.name])]
            self._remark(f"The search was resumed after {self._earlier_count} of {count_text(len(plan), 'trial')}.")
        self.record.plan = plan
        left = self._waiting()
        names = {trial.fault["request"] for trial in left}
        self._progress.say(f"Running {count_text(len(left), 'trial')} for {count_text(len(names), 'request')}.")

    def _has_trials(self) -> bool:
        """Return whether trials wait or are yet to be planned, and may run. If they may not, note why."""
        is_waiting = not self._model or bool(self._waiting())
        self.record.why_stopped = self._reason_to_stop() if is_waiting else ""
        return is_waiting and not self.record.why_stopped

    def _reason_to_stop(self) -> str:
        options, failed = self._options, self._failed(repeats=False)
        elapsed_s = self._elapsed_s()
        if self._allowed_count() == 0:
            return "--limit was reached"
        if options.seconds is not None and elapsed_s >= options.seconds:
            return "--time was over"
        if self._has_given_up(repeats=False) and not self._active(repeats=False):
            return f"{len(failed)} instances of the application failed"
        if self._is_verdict_due():
            self.record.why_not_repeated = f"a bug was confirmed, and {LAST_MINUTE} min were over"
            return self.record.why_not_repeated
        # The verdict hardly depends on the rest by now.
        certain = [suspect for suspect in self._suspects() if not suspect.symptom.doubt]
        if self._may_end_early and elapsed_s >= ENOUGH_MINUTES * 60 and len(group_by_cause(certain)) > 1:
            return f"there were suspects after {ENOUGH_MINUTES} min"
        return ""

    def _next_trial(self, worker: _Worker) -> PlannedTrial | None:
        """Return the first trial that may run. Long ones begin early if another instance goes on meanwhile.

        A trial is left to an instance that has its reference runs already, as long as there are others.
        """
        # An instance that is starting could take a fixed port while a program of this one is down.
        may_crash = self._runs_twice or all(each.is_warm or each.activity is None for each in self._active())
        left = self._allowed_count()
        trials = [trial for trial in self._waiting()[:left] if may_crash or trial.fault["kind"] != "crash"]
        active = self._active(repeats=False)
        is_long_due = self._options.seconds is None and any(each.trial and not each.trial.is_long for each in active)
        elsewhere = {
            reference_runs for each in active for reference_runs in each.with_reference_runs()
        } - worker.with_reference_runs()
        return min(
            trials, key=lambda each: (each.is_long != is_long_due, _reference_runs_for(each) in elsewhere), default=None
        )

    def _needs_instance(self) -> bool:
        count = len(self._active(repeats=False))
        left = min(len(self._waiting()) if self._model else 1000, self._options.limit or 1000)
        if count and self._capacity and self._durations_s:
            if not (self.record.shared_file or any(each.repeats for each in self._workers)) and self._suspects():
                return False  # The verdict waits for their repetition, so that gets the free room first.
            return count < self._max_workers and self._left_s(count) > 2 * self._warm_up_s
        return count == 0 or (count < self._max_workers and left > MIN_TRIALS_PER_INSTANCE * count)

    def _repeat_suspects(self) -> None:
        """Repeat one suspect of each cause on an instance that has seen no other faults."""
        due = self._suspects_to_repeat() if self._model and not self._is_verdict_due() else []
        worker = next(iter(self._active(repeats=True)), None)
        # It waits only for instances that run. Another one may wait for its place.
        is_searching = any(each.activity is not None for each in self._active(repeats=False))
        if worker is None:
            if due and not (self._failed(repeats=True) and self._present()):
                self._start_if_possible(repeats=True)
        elif worker.is_warm and not worker.trial and due:
            worker.give(next(trial for trial in self.record.plan if trial.name == due[0]), set())
        elif not (due or worker.trial or is_searching):
            worker.dismiss()

    def _suspects_to_repeat(self) -> list[str]:
        repeated, confirmed, due = self._taken(repeats=True), self.confirmed(), []
        for group in group_by_cause(self._suspects()).values():
            names = [suspect.name for suspect in group]
            if confirmed.keys().isdisjoint(names) and len(repeated.intersection(names)) < MAX_REPEATED_SUSPECTS:
                due += [name for name in names if name not in repeated][:1]
        return due

    def _is_kept_apart(self, others: list[_Worker], *, repeats: bool) -> bool:
        """With a shared file, suspects are repeated alone. And only a whole warm-up shows whether it is read."""
        return bool(self.record.shared_file) and (repeats or not self._model or any(each.repeats for each in others))

    def _may_start_beside(self, others: list[_Worker]) -> bool:
        is_crashing = any(each.trial and each.trial.fault["kind"] == "crash" for each in others)
        is_safe = self._runs_twice or (all(each.up for each in self._active()) and not is_crashing)
        return self._max_workers > 1 and is_safe and (not self._capacity or self._capacity.has_room(len(others)))

    def _start_if_possible(self, *, repeats: bool) -> None:
        """Start an instance, unless too many have failed or it has to wait for the others."""
        if self._has_given_up(repeats=repeats):
            return
        if (others := self._present()) and (
            self._is_kept_apart(others, repeats=repeats) or not self._may_start_beside(others)
        ):
            return
        if repeats:
            self._progress.say("Starting new servers, to repeat the suspects there.")
        worker, start = _Worker(repeats), self._cluster.start if self._cluster else LocalInstance
        job = replace(self._job, results=str(self._saved.folder or self._job.results), is_alone=self._max_workers == 1)
        worker.instance = start(job, lambda report: self._reports.put((worker, report)))
        self._workers.append(worker)
        for each in [*others, worker] if others else ():
            each.ran_concurrently = True

    # Progress.

    def _left_s(self, worker_count: int) -> float:
        return len(self._waiting()) * sum(self._durations_s) / len(self._durations_s) / max(1, worker_count)

    def _status(self) -> str:
        """Return a line such as "12 of 80 trials, 1 suspect, about 40 s left: reset at ..."."""
        doing = [each.activity or each.trial.name for each in self._active() if each.trial]
        doing += [each.activity for each in self._active() if each.activity and not each.is_warm]
        if not self._model:
            return printable(f"Warm-up: {next(iter(doing), 'starting')}.")
        parts = [f"{len(self._results())} of {len(self.record.plan)} trials"]
        parts += [count_text(len(suspects), "suspect")] if (suspects := self._suspects()) else []
        if self._durations_s and self._has_trials():
            left_s = self._left_s(sum(each.is_warm for each in self._active(repeats=False)))
            parts.append(f"about {left_s:.0f} s left" if left_s < 100 else f"about {left_s / 60:.0f} min left")
        return printable(", ".join(parts) + next((f": {each}" for each in doing), "."))

    def _show(self) -> None:
        if time.monotonic() - self._logged_s >= LOG_INTERVAL_S:
            self._logged_s = time.monotonic()
            self._progress.say(self._status())
        filled = BAR_CHARS * len(self._results()) // max(1, len(self.record.plan))
        self._progress.show(f"[{'#' * filled:{BAR_CHARS}}] {self._status()}")


def _mark_interrupted(record: Search) -> None:
    record.is_interrupted = True
    record.why_stopped, record.why_not_repeated = "the search was interrupted", "interrupted"


def _reference_runs_for(trial: PlannedTrial) -> object:
    """Return the same for all trials that are compared with the same reference runs."""
    fault = trial.fault
    return frozenset([fault["request"], fault.get("with")]), fault.get("race") == "two-users"


def _select(requests: list[KnownRequest], texts: Iterable[str]) -> list[KnownRequest]:
    """Return what `--only` names. A whole name selects only itself, although a longer one may contain it."""
    names = set()
    for text in texts:
        matches = [each.name for each in requests if text in (each.name, route_of(each.name))]
        matches = matches or [each.name for each in requests if text.lower() in each.name.lower()]
        if not matches:
            valid = join_names([request.name for request in requests])
            raise BadInput(f'--only: no request has "{text}" in its name. Valid: {valid}.')
        names.update(matches)
    return [request for request in requests if request.name in names]
