"""Gives the trials of one plan to several instances of an application, and repeats the suspects on a new one.

    instance 1    start, warm-up | trial | trial  | trial (suspect) | trial |
    instance 2        start, warm-up | outage                 | trial | trial |
    repeats                                             start, warm-up | suspect |

Each instance takes its own samples, so each run can be judged by itself. This module decides no verdict.
"""

import queue
import shutil
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.history.files.exploration import PlannedTrial, Search, SearchRun
from chaosctl.analysis.history.files.folder import RUN_FILE
from chaosctl.analysis.history.trials import KnownRequest, WarmUp
from chaosctl.analysis.trials.causes import Suspect, group_by_cause
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.suggestions import join_names
from chaosctl.search.application.capacity import Capacity
from chaosctl.search.application.instance import Done, Failed, Finish, Job, Report, Started, Try, Up, Waiting
from chaosctl.search.application.instances import Cluster, Ended, Instance, LocalInstance, Restarted, unpack
from chaosctl.search.application.plan import default_plan, thorough_additions
from chaosctl.search.explore import ExploreOptions
from chaosctl.support.errors import BadInput, RunError
from chaosctl.support.text import printable

TRIES = 3
"""How often a suspect is repeated at most. A race that shows two times in three then shows in 26 of 27 runs."""

MAX_REPEATED_SUSPECTS = 2
"""For each cause."""

MAX_REPLACEMENTS = 4
"""How many broken or lost instances a search replaces."""

MIN_TRIALS_PER_INSTANCE = 5

ENOUGH_MINUTES = 5
"""A default search that has several causes ends after this time."""

LOG_INTERVAL_S = 20
"""Progress is printed this often, for logs without a terminal."""

BAR_CHARS = 20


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
    activity: str = "starting"
    up: Up | None = None
    is_leaving: bool = False
    has_ended: bool = False
    error: Failed | None = None
    trial: PlannedTrial | None = None
    since_s: float = field(default_factory=time.monotonic)
    """When it was started, or got its trial."""
    done: list[PlannedTrial] = field(default_factory=list)

    @property
    def is_active(self) -> bool:
        return not (self.is_leaving or self.has_ended)

    @property
    def is_ready(self) -> bool:
        return self.is_active and self.trial is None and self.up is not None and self.up.warm_up is not None


class Searcher:
    """Runs one search. `record` and `folder` are valid afterwards, also if it was interrupted."""

    def __init__(
        self, job: Job, experiment: Experiment, options: ExploreOptions, progress: Progress, cluster: Cluster | None
    ) -> None:
        self.record = Search(experiment=experiment.name)
        self.folder: Path | None = None
        self.confirmed: dict[str, PlannedTrial] = {}
        """The trials that went wrong again on new servers, by name."""
        self._job = job
        self._accept = experiment.expect.accept
        self._options = options
        self._progress = progress
        self._cluster = cluster
        self._capacity = None if options.workers or cluster else Capacity()
        self._max_workers = options.workers or (cluster.thread_count() if cluster else Capacity().max_instances)
        self._reports: queue.SimpleQueue[tuple[_Worker, Report | Ended | Restarted]] = queue.SimpleQueue()
        self._workers: list[_Worker] = []
        self._first: Up | None = None  # What the first instance has reported last.
        self._waiting: list[PlannedTrial] = []
        self._suspects: dict[str, tuple[Suspect, PlannedTrial]] = {}
        self._known_causes: set[str] = set()
        self._durations_s: list[float] = []
        self._replacements = 0
        self._start_s = self._logged_s = time.monotonic()
        self._first_trial_s: float | None = None
        self._warm_up_s = 0.0

    def run(self) -> None:
        """Raises BadInput, or RunError if the application fails without faults."""
        self._progress.say("Starting the application, and watching it without faults.")
        try:
            self._start(repeats=False)
            self._serve(self._take_turn)
        except KeyboardInterrupt:
            self.record.is_interrupted = True
            self.record.why_stopped = "the search was interrupted"
            self.record.why_not_repeated = "interrupted"
        finally:
            for worker in self._workers:
                self._dismiss(worker)
            self._serve(lambda: None)
        first = self._workers[0]
        if first.error and not first.done and not self.record.is_interrupted:
            raise (BadInput if first.error.is_bad_input else RunError)(first.error.error)
        self._list_runs()

    def _serve(self, take_turn: Callable[[], None]) -> None:
        while not all(worker.has_ended for worker in self._workers):
            with suppress(queue.Empty):
                self._handle(*self._reports.get(timeout=0.2))
            take_turn()

    def _list_runs(self) -> None:
        """Note the runs that count. The folder of an instance without a trial tells nothing."""
        for worker in sorted(self._workers, key=lambda each: each.folder != self.folder):
            if worker.folder and self.folder and (worker.folder / RUN_FILE).exists():
                if worker.folder == self.folder or worker.done or worker.trial:
                    path = list(worker.folder.relative_to(self.folder).parts)
                    self.record.runs.append(SearchRun(path=path, repeats=worker.repeats))
                elif not worker.error:
                    shutil.rmtree(worker.folder, ignore_errors=True)
        self.record.wall_s = time.monotonic() - self._start_s

    # Reports.

    def _handle(self, worker: _Worker, report: Report | Ended | Restarted) -> None:
        match report:
            case Started(folder) if not self._cluster:
                results = Path(self._job.results)  # Reports name it as the user did.
                worker.folder = results / Path(folder).resolve().relative_to(results.resolve())
                self.folder = self.folder or worker.folder
            case Waiting(activity):
                worker.activity = activity
            case Up() if worker.is_active:
                self._saw_up(worker, report)
            case Done():
                self._saw_done(worker, report)
            case Failed() if not worker.is_leaving or worker.done:
                worker.error = worker.error or report
            case Restarted():
                self._take_back(worker, is_recording_lost=True)
                worker.up, worker.is_leaving = None, False
            case Ended(archive):
                self._saw_end(worker, archive)

    def _saw_up(self, worker: _Worker, up: Up) -> None:
        worker.up = up
        first = self._first
        if first and first.warm_up:
            is_same = not up.warm_up or _outline(up.warm_up) == _outline(first.warm_up)
            has_company = any(other.is_active and other is not worker for other in self._workers)
            if has_company and (not is_same or up.exit_count > first.exit_count + 2):
                self._run_alone("a second one does not work like the first, as with a fixed port", worker)
        elif worker is self._workers[0]:
            self._first = up
            if up.shared_file:
                self._run_alone(f"all would share {up.shared_file}. Put it below {{data}}", *self._workers[1:])
            if up.warm_up:
                self._warm_up_s = time.monotonic() - worker.since_s
                self._make_plan(up.warm_up)
                for other in self._workers[1:]:
                    if other.up and other.is_active:
                        self._saw_up(other, other.up)

    def _saw_done(self, worker: _Worker, done: Done) -> None:
        trial, worker.trial = worker.trial, None
        assert trial, "only a trial has a result"
        worker.done.append(trial)
        worker.activity = ""
        worker.is_leaving |= done.is_broken
        if worker.repeats:
            if done.suspect:
                self.confirmed[trial.name] = trial
                label = "Suspected" if done.suspect.symptom.doubt else "Found"
                self._progress.say(printable(f"{label}: {done.suspect.symptom.title}"))
            return
        self._durations_s.append(time.monotonic() - worker.since_s)
        self.record.search_s = time.monotonic() - (self._first_trial_s or 0)
        self._known_causes |= done.known_causes
        if done.is_serialized and trial.fallback and all(each.name != trial.fallback.name for each in self.record.plan):
            self.record.plan.append(trial.fallback)
            self._waiting.insert(0, trial.fallback)
        if done.suspect and not done.suspect.cause.accepted_as(self._accept):
            self._suspects[trial.name] = done.suspect, trial
            if self.record.first_suspect_s is None:
                self.record.first_suspect_s = self.record.search_s
                self._progress.say(self._status())

    def _saw_end(self, worker: _Worker, archive: bytes) -> None:
        worker.has_ended = True
        if archive and (worker.done or worker is self._workers[0]):
            worker.folder = unpack(archive, self.folder or Path(self._job.results), self.record.experiment)
            self.folder = self.folder or worker.folder
        if not worker.is_leaving or (worker.error and self._cluster and not archive):
            self._take_back(worker, is_recording_lost=bool(self._cluster and not archive))
        if worker.error and worker.repeats:
            self.record.why_not_repeated = worker.error.error.partition("\n")[0]
        elif worker.error and not (worker.up and worker.up.warm_up) and worker is not self._workers[0]:
            self._run_alone(f"another one did not start: {worker.error.error.partition(chr(10))[0].rstrip('.')}")

    def _take_back(self, worker: _Worker, *, is_recording_lost: bool) -> None:
        """Let the trials of a lost instance run again."""
        lost = [*(worker.done if is_recording_lost else ()), *filter(None, [worker.trial])]
        worker.trial, worker.done = None, [] if is_recording_lost else worker.done
        for trial in lost:
            self.confirmed.pop(trial.name, None)
        if lost and not worker.repeats:
            self._waiting[:0] = lost
            self._suspects = {name: each for name, each in self._suspects.items() if each[1] not in lost}
            self.record.remarks.append(f"An instance was lost, and its {count_text(len(lost), 'trial')} ran again.")

    # Decisions.

    def _make_plan(self, warm_up: WarmUp) -> None:
        options, notes = self._options, self.record.notes
        requests = _select(warm_up.requests, options.only) if options.only else warm_up.requests
        if left_out := [
            request.name for request in warm_up.requests if request not in requests and not request.is_safe
        ]:
            notes.append(f"Requests that --only leaves out: {join_names(left_out)}.")
        if left_out := [name for name, service in warm_up.services.items() if service.role == "left out"]:
            notes.append(f"Services with leave_out: {join_names(left_out)}.")
        plan = default_plan(warm_up, requests)
        further = thorough_additions(warm_up, requests, plan, options.max_occurrences)
        if further and not options.is_thorough:
            notes.append(f"--thorough adds {len(further)} trials: each kind of fault at every message.")
        self.record.plan = plan + further if options.is_thorough else plan
        self._waiting = list(self.record.plan)
        names = {trial.fault["request"] for trial in self.record.plan}
        self._progress.say(
            f"Running {count_text(len(self._waiting), 'trial')} for {count_text(len(names), 'request')}."
        )

    def _take_turn(self) -> None:
        """Give work to the idle instances, start and end instances, and show the progress."""
        is_planned = self._first is not None and self._first.warm_up is not None
        if not is_planned and self._workers[0].has_ended:
            for worker in self._workers:
                self._dismiss(worker)
            return
        if self._waiting and not self.record.why_stopped:
            self.record.why_stopped = self._reason_to_stop()
        has_trials = not is_planned or bool(self._waiting and not self.record.why_stopped)
        searching = [worker for worker in self._workers if worker.is_active and not worker.repeats]
        for worker in searching if is_planned else ():
            if has_trials and worker.is_ready and (trial := self._next_trial(worker)):
                self._waiting.remove(trial)
                self._give(worker, trial, trial.fault, self._known_causes)
                self._first_trial_s = self._first_trial_s or time.monotonic()
                self.record.workers = max(self.record.workers, sum(bool(each.trial) for each in searching))
                self.record.why_stopped = self._reason_to_stop() if self._waiting else ""
                has_trials = bool(self._waiting and not self.record.why_stopped)
            elif not has_trials and not worker.trial:
                self._dismiss(worker, is_orderly=worker.is_ready)
        if has_trials and self._first:
            self._add_worker(searching)
        self._repeat_suspects(is_searching=has_trials or any(worker.trial for worker in searching))
        self._show()

    def _next_trial(self, worker: _Worker) -> PlannedTrial | None:
        """Return the first trial that may run. Long ones begin early if another instance goes on meanwhile."""
        active = [each for each in self._workers if each.is_active]
        # A second instance could take a fixed port while the program of the first is down.
        may_crash = len(active) == 1 or sum(each.up is not None for each in self._workers) > 1
        trials = [trial for trial in self._waiting if may_crash or trial.fault["kind"] != "crash"]
        has_company = any(each.trial and not each.trial.is_long and each is not worker for each in active)
        is_whole = self._options.seconds is None and self._options.limit is None
        return next((each for each in trials if each.is_long and has_company and is_whole), next(iter(trials), None))

    def _add_worker(self, searching: list[_Worker]) -> None:
        """Start one more instance if that pays, and replace the last one if it is broken."""
        if not searching:
            if self._replacements == MAX_REPLACEMENTS:
                self.record.why_stopped = f"{MAX_REPLACEMENTS} new instances of the application broke too"
            elif self._max_workers > 1 or all(worker.has_ended for worker in self._workers):
                self._replacements += 1
                self._start(repeats=False)
            return
        left = min(len(self._waiting) if self.record.plan else 1000, self._options.limit or 1000)
        is_worth_it = left > MIN_TRIALS_PER_INSTANCE * len(searching)
        if self._capacity and self._durations_s:
            is_worth_it = self._left_s(len(searching)) > 2 * self._warm_up_s
        has_broken_often = len(self._workers) > self._max_workers + 2 * MAX_REPLACEMENTS
        is_wanted = len(searching) < self._max_workers and is_worth_it and not has_broken_often
        if is_wanted and (not self._capacity or self._capacity.has_room(len(searching))):
            self._start(repeats=False)

    def _repeat_suspects(self, *, is_searching: bool) -> None:
        """Repeat one suspect of each cause on an instance that has seen no other faults."""
        all_workers = [worker for worker in self._workers if worker.repeats]
        worker = next((each for each in all_workers if each.is_active), None)
        repeated = {trial.name for each in all_workers for trial in (*each.done, each.trial) if trial}
        due = []
        for group in group_by_cause(suspect for suspect, _ in self._suspects.values()).values():
            names = [suspect.name for suspect in group]
            if self.confirmed.keys().isdisjoint(names) and len(repeated.intersection(names)) < MAX_REPEATED_SUSPECTS:
                due += [name for name in names if name not in repeated][:1]
        if worker and worker.is_ready and due:
            trial = self._suspects[due[0]][1]
            self._give(worker, trial, trial.fault | {"count": TRIES}, set())
        elif worker and not (due or worker.trial or is_searching):
            self._dismiss(worker, is_orderly=worker.is_ready)
        elif due and not worker and len(all_workers) <= MAX_REPLACEMENTS:
            may_overlap = self._max_workers > 1 and not any(each.error for each in all_workers)
            if may_overlap or (not is_searching and all(each.has_ended for each in self._workers)):
                self._progress.say("Starting new servers, to repeat the suspects there.")
                self._start(repeats=True)

    def _reason_to_stop(self) -> str:
        options = self._options
        elapsed_s = time.monotonic() - (self._first_trial_s or time.monotonic())
        if options.limit is not None and len(self.record.plan) - len(self._waiting) >= options.limit:
            return "--limit was reached"
        if options.seconds is not None and elapsed_s >= options.seconds:
            return "--time was over"
        # The verdict hardly depends on the rest by now. But accepted findings must not keep a search from passing.
        is_default = options.seconds is None and not options.is_thorough and not self._accept
        if is_default and elapsed_s >= ENOUGH_MINUTES * 60 and len(self.confirmed or self._suspects) > 1:
            return f"there were suspects after {ENOUGH_MINUTES} min. Go on with --only, or with --time 1h"
        return ""

    # Instances.

    def _start(self, *, repeats: bool) -> None:
        worker = _Worker(repeats)

        def listener(report: Report | Ended | Restarted) -> None:
            self._reports.put((worker, report))

        job = replace(self._job, results=str(self.folder or self._job.results))
        worker.instance = self._cluster.start(job, listener) if self._cluster else LocalInstance(job, listener)
        self._workers.append(worker)

    def _give(self, worker: _Worker, trial: PlannedTrial, fault: dict[str, object], known_causes: set[str]) -> None:
        worker.trial, worker.since_s, worker.activity = trial, time.monotonic(), ""
        worker.instance.send(Try(trial.name, fault, known_causes))

    def _dismiss(self, worker: _Worker, *, is_orderly: bool = False) -> None:
        worker.is_leaving = True
        if is_orderly and (worker.done or worker is self._workers[0]):
            worker.instance.send(Finish())
        else:
            worker.instance.interrupt()

    def _run_alone(self, why: str, *others: _Worker) -> None:
        """Start no further instance beside those that run, and end these."""
        count = sum(worker.is_active and not worker.repeats and worker not in others for worker in self._workers)
        if self._max_workers > 1:
            self.record.remarks.append(f"Only {count_text(max(1, count), 'instance')} of the application ran: {why}.")
            self._progress.say(printable(self.record.remarks[-1]))
        self._max_workers = 1
        for worker in others:
            self._dismiss(worker)

    # Progress.

    def _left_s(self, worker_count: int) -> float:
        return len(self._waiting) * sum(self._durations_s) / len(self._durations_s) / max(1, worker_count)

    def _status(self) -> str:
        """Return a line such as "12 of 80 trials, 1 suspect, about 40 s left: reset at ..."."""
        active = [worker for worker in self._workers if not worker.has_ended]
        doing = [
            each.activity or (each.trial.name if each.trial else "") for each in active if each.trial or not each.done
        ]
        if not self.record.plan:
            return printable(f"Warm-up: {next(filter(None, doing), 'starting')}.")
        parts = [f"{self._done_count()} of {len(self.record.plan)} trials"]
        parts += [count_text(len(self._suspects), "suspect")] if self._suspects else []
        if self._durations_s and self._waiting and not self.record.why_stopped:
            left_s = self._left_s(sum(bool(each.trial) and not each.repeats for each in active))
            parts.append(f"about {left_s:.0f} s left" if left_s < 100 else f"about {left_s / 60:.0f} min left")
        return printable(", ".join(parts) + next((f": {each}" for each in doing if each), "."))

    def _done_count(self) -> int:
        return sum(len(worker.done) for worker in self._workers if not worker.repeats)

    def _show(self) -> None:
        if time.monotonic() - self._logged_s >= LOG_INTERVAL_S:
            self._logged_s = time.monotonic()
            self._progress.say(self._status())
        filled = BAR_CHARS * self._done_count() // max(1, len(self.record.plan))
        self._progress.show(f"[{'#' * filled:{BAR_CHARS}}] {self._status()}")


def _outline(warm_up: WarmUp) -> list[object]:
    """Return what all instances of an application have in common."""
    return [(request.name, request.status) for request in warm_up.requests if not request.is_safe]


def _select(requests: list[KnownRequest], texts: Iterable[str]) -> list[KnownRequest]:
    """Return what `--only` names. A whole name selects only itself, although a longer one may contain it."""
    names = set()
    for text in texts:
        matches = [each.name for each in requests if text in (each.name, each.name.partition(" #")[0])]
        matches = matches or [each.name for each in requests if text.lower() in each.name.lower()]
        if not matches:
            valid = join_names([request.name for request in requests])
            raise BadInput(f'--only: no request has "{text}" in its name. Valid: {valid}.')
        names.update(matches)
    return [request for request in requests if request.name in names]
