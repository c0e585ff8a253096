"""Which crash points `explore` tries in a service, in which order, and what that has covered.

Storage bugs hide in the milliseconds between two calls, such as the rename of a snapshot and the trimming of a log, so
random crashes miss them. See T. S. Pillai et al., "All File Systems Are Not Created Equal" (OSDI 2014).

A *file step* is one such call, for example "rename draft to snapshot". It has two *points*, one on each *side*: "pre"
is just before the call, and "post" just after it (node/file_points.py). The search has three parts:

1. A *survey* only watches the nodes: under load, in each action, in a clean stop, and in the recovery from a crash.
2. Each point that the survey has seen gets a *trial*. The trial repeats the *lead-up*, which is the action and the
   crashes that came before the point, and then crashes the node there. It is a *hit* if the node reaches the point
   again, and otherwise a *miss*.
3. Trials are watched too, so a file step that only a certain crash brings about gets trials of its own.

For example, the survey crashes n1, and sees it truncate its log during the recovery. The trial for the point after that
call is `PlannedCrash("n1", points=(ANY_MOMENT, "recovery.truncate log:post"))`: the first crash brings the recovery
about, and the second interrupts it. A *case* is a point together with a way to crash there, and may get several trials.

The crash is a kill or a power cut. In a trial with the *sole copy*, other replicas are kept down, so that they cannot
repair what the crashed node loses.

Each trial becomes one step of a stepwise experiment, which `deployment/point_step.py` runs. This module runs nothing,
and only reads recordings.
"""

import os
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from functools import cached_property
from itertools import product
from random import Random
from typing import NamedTuple

from chaosctl.analysis.history.event_types.runner import FileStepSeen, StepEnded, WritesUnseen
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.steps import recorded_steps
from chaosctl.experiment.fault_table import POWER_CUT, When
from chaosctl.faults.fault import Fault
from chaosctl.faults.node_faults import Crash, Operator
from chaosctl.node.file_points import NUMBER, RECOVERY, STOP, FileStep
from chaosctl.services.experiment.connections import failover_peers
from chaosctl.services.experiment.left_out import watched_services
from chaosctl.services.experiment.model import ServiceExperiment
from chaosctl.services.experiment.step import NEVER, is_clean_stop
from chaosctl.services.experiment.timetable import FIRST_FAULT_AT_S, GAP_S, rounded
from chaosctl.support.text import abbreviate, plural

TRIALS_PER_RUN = 10
"""The most trials in one run.

Runs are short because checks judge a run only at its end, and because each crash adds indeterminate operations, which
can explain away a loss.
"""

MAX_FIRST_TRIALS = 150
"""Without `--time`, the search ends after so many trials, however many files a program has."""

MAX_MISSES = 2
"""A case whose point has never come is given up after this many trials."""

MAX_CRASHES_IN_CHAIN = 3
"""The most crashes in one trial, including those of its lead-up."""

MAX_NTH = 8
"""A trial crashes the node at the `nth` pass of its point, which is drawn from 1 up to this limit."""

DOWN_S = 0.05
"""How long a crashed node stays down. This is so short that the node is back before the others notice."""

MIN_FAMILY = 6
"""If this many file names have the same length and depth, `FileNames` takes them for generated names."""

ANY_MOMENT = ""
CLEAN_STOP = "SIGTERM"
"""In place of a point, these two stand for a plain crash and for a clean stop."""


class PlannedCrash(NamedTuple):
    """The plan of a trial or of its lead-up: perhaps an action, and then a crash of the target at each point."""

    target: str
    action: str = ""
    points: tuple[str, ...] = ()
    """The points at which the target crashes, in order.

    A trial tests the last point. The earlier ones are its lead-up, and may be `ANY_MOMENT` or `CLEAN_STOP`.
    """
    is_power_cut: bool = False
    sole_copy: bool = False
    nth: int = 1

    def faults(self, number: int) -> list[Fault]:
        """Return the faults of this trial. `number` is the trial's position in its run, counted from 1."""
        at_s = FIRST_FAULT_AT_S + (number - 1) * (GAP_S + DOWN_S)
        shared = {"target": self.target, "at": rounded(at_s), "adaptive": True}
        faults: list[Fault] = [Operator(name=f"action-{number}", command=self.action)] if self.action else []
        for position, point in enumerate(self.points[:-1], 1):
            faults.append(self._crash_at(point, f"{position}-before-{number}", nth=1))
        if self.points:
            last = self._crash_at(self.points[-1], str(number), self.nth)
            faults.append(last.model_copy(update={"sole_copy": True}) if self.sole_copy else last)
        return [fault.model_copy(update=shared) for fault in faults]

    def _crash_at(self, point: str, label: str, nth: int) -> Crash:
        keys: dict[str, object] = {"restart_after": rounded(DOWN_S)}
        if point == CLEAN_STOP:
            return Crash(name=f"stop-{label}", signal="TERM").model_copy(update=keys)
        if point != ANY_MOMENT:
            keys["when"] = When(point=point, nth=nth)
        if self.is_power_cut:
            return Crash(name=f"power-cut-{label}", disk=POWER_CUT).model_copy(update=keys)
        return Crash(name=f"crash-{label}").model_copy(update=keys)


def faults_of(trials: Iterable[PlannedCrash]) -> list[Fault]:
    return [fault for number, trial in enumerate(trials, 1) for fault in trial.faults(number)]


class TrialOrder(IntEnum):
    """The groups in which cases are tried, the earliest first. A search without `--time` tries only `FIRST`.

    Each bug that we know of lay beside a call that changes the name or the length of a file. So plain writes and syncs,
    which form the group `CONTENT`, come last.
    """

    FIRST = 0
    SOLE_COPY = 1
    POWER_CUT = 2
    CONTENT = 3


class CrashPoint(NamedTuple):
    """A distinct moment in the work of a service, at which a trial can crash it."""

    service: str
    step: FileStep
    """The file step, with wildcards in place of the generated parts of its names."""
    side: str
    action: str
    """The action in which the service takes the step, or "".

    An action may take the same step as the load does, but through other code, so that counts as another point.
    """

    @property
    def name(self) -> str:
        return self.step.point(self.side)

    @property
    def needs_more_time(self) -> bool:
        """Whether it is one of the many plain writes and syncs, which only a search with `--time` tries."""
        return self.step.call in ("write", "sync")

    @property
    def follows_removal(self) -> bool:
        """Whether this point is just after a call that discards old data, so that a recovery needs its replacement."""
        return self.side == "post" and self.step.call in ("truncate", "rename", "unlink")


class CrashCase(NamedTuple):
    """A test case: a point, and how to crash there. It may get several trials."""

    point: CrashPoint
    is_power_cut: bool = False
    sole_copy: bool = False


class _Observation(NamedTuple):
    """A step that a node took in its files, with the action and the crashes that came before it."""

    event: FileStepSeen
    lead_up: PlannedCrash


@dataclass
class PointSearch:
    """Says which trials come next, and is told how each run of them went."""

    experiment: ServiceExperiment
    random: Random
    is_thorough: bool
    """Whether the search has `--time`. It then tries all cases, and repeats them for as long as it is asked."""
    max_trials: int | None = None
    trial_count: int = 0
    _observations: list[_Observation] = field(default_factory=list)
    _unseen_writes: set[tuple[str, str]] = field(default_factory=set)
    """The mechanism, such as "mmap", and the path of each way of writing that has no points."""
    _hits: Counter[CrashCase] = field(default_factory=Counter)
    _misses: Counter[CrashCase] = field(default_factory=Counter)
    _can_cut_power: bool = True

    def survey(self) -> list[PlannedCrash]:
        """Return the actions, crashes and stops of the first run, which tests no point and only watches the nodes.

        Each action, crash and stop happens twice, normally at the first and at the last node of a service. The
        repetition shows which file names are generated.
        """
        system = self.experiment.system
        trials = []
        for name in watched_services(system):
            nodes = system.replicas()[name]
            first, last = nodes[0], nodes[-1]
            for action, table in system.services[name].actions.items():
                if table.leave_out or table.start:  # With `start` it is an upgrade, after which another program runs.
                    continue
                targets = ("leader", "leader") if table.leader_only else (first, last)
                trials += [PlannedCrash(target, action) for target in targets]
            trials += [
                PlannedCrash(first, points=(ANY_MOMENT,)),
                PlannedCrash(last, points=(ANY_MOMENT,)),
                PlannedCrash(first, points=(CLEAN_STOP,)),
                PlannedCrash(last, points=(ANY_MOMENT, CLEAN_STOP)),
            ]
        # A trial whose point never comes watches the nodes under the load alone.
        under_load = PlannedCrash(trials[-1].target, points=(NEVER.point or "",), nth=NEVER.nth)
        return [under_load, *trials]

    def next_run(self) -> dict[CrashCase, PlannedCrash]:
        """Return the trials of the next run, in their order. It is empty if the search is over."""
        observations = self._observations_by_point()
        cases = self._due_cases(observations)[: self._max_trials_in_next_run()]

        # A step may come only once in the life of a cluster, such as the creation of its first snapshot.
        # So a run has at most one such case, and begins with it.
        needs_fresh = [case for case in cases if self._needs_fresh_cluster(case, observations[case.point])]
        others = [case for case in cases if case not in needs_fresh]
        return {case: self._trial(case, observations[case.point]) for case in needs_fresh[:1] + others}

    def learn(self, recording: Recording, cases: Sequence[CrashCase] = ()) -> list[int]:
        """Note the file steps that a run has seen, and whether each of its `cases` was a hit or a miss.

        Return the numbers of the trials that were hits, counted from 1.
        """
        self._observations += _observations_of(recording)
        self._unseen_writes |= {(each.mechanism, each.path) for each in events_of(recording, WritesUnseen)}
        applied = {row.name: row.fault for row in recording.faults if row.phase == "applied"}
        hit_numbers = []
        for case, end in zip(cases, events_of(recording, StepEnded), strict=False):
            crash = applied.get(end.fault)
            self.trial_count += 1
            if not isinstance(crash, Crash):  # The point did not come, so its crash was never applied.
                self._misses[case] += 1
                continue
            hit_numbers.append(end.number)
            # A run that cannot cut the power kills the node instead.
            if case.is_power_cut and crash.disk != POWER_CUT:
                self._can_cut_power = False
            self._hits[case._replace(is_power_cut=case.is_power_cut and self._can_cut_power)] += 1
        return hit_numbers

    def progress(self) -> str:
        """Return a phrase such as "10 of 24 tried so far"."""
        points = [point for point in self._observations_by_point() if self.is_thorough or not point.needs_more_time]
        return f"{len(self._tried_points().intersection(points))} of {len(points)} tried so far"

    # Choosing trials.

    def _due_cases(self, points: Iterable[CrashPoint]) -> list[CrashCase]:
        """Return the cases that need another trial, the most urgent first."""
        reachable = [case for case in self._cases_at(points) if self._hits[case] or self._misses[case] < MAX_MISSES]
        due = [case for case in reachable if self._attempts(case) < self._trials_without_time(case)]
        if self.is_thorough and not due:
            due = reachable
        return sorted(due, key=lambda case: (self._attempts(case), self._rank(case), case.point.step.is_recovery))

    def _max_trials_in_next_run(self) -> int:
        if self.is_thorough and not self.max_trials:
            return TRIALS_PER_RUN
        limit = self.max_trials or MAX_FIRST_TRIALS
        return min(TRIALS_PER_RUN, max(0, limit - self.trial_count))

    def _observations_by_point(self) -> dict[CrashPoint, list[_Observation]]:
        """Return all known points, each with the observations of its file step.

        Steps that differ only in generated names share their points. In each list, the observation with the simplest
        lead-up comes first.
        """
        system = self.experiment.system
        service_by_node: dict[str, str] = {}
        for service in watched_services(system):
            service_by_node |= dict.fromkeys(system.replicas()[service], service)
        names = FileNames(each.event for each in self._observations)
        simplest_first = sorted(
            self._observations, key=lambda each: (len(each.lead_up.points), bool(each.lead_up.action))
        )

        by_point: dict[CrashPoint, list[_Observation]] = defaultdict(list)
        for observation in simplest_first:
            event, lead_up = observation
            if event.node not in service_by_node or len(lead_up.points) >= MAX_CRASHES_IN_CHAIN:
                continue
            # A crash has ended the action, so a file step after that crash is no part of it.
            action = "" if lead_up.points else lead_up.action
            for side in self._sides_of(event.step):
                point = CrashPoint(service_by_node[event.node], names.general(event.step), side, action)
                by_point[point].append(observation)

        # After a crash, a node repeats steps that it also takes under load or in an action. Such a step has its points
        # already, so drop the duplicates that were seen only after a crash.
        only_after_crash = {point for point, seen in by_point.items() if seen[0].lead_up.points}
        steps_without_crash = {point.step for point in by_point.keys() - only_after_crash}
        for point in only_after_crash:
            if point.step in steps_without_crash:
                del by_point[point]
        return dict(by_point)

    def _sides_of(self, step: FileStep) -> tuple[str, ...]:
        """Return the sides of a step at which a crash can come.

        A "tear" is a sync of which a power cut keeps only a part. So it needs a power cut, just before the call.
        """
        if step.call != "tear":
            return "pre", "post"
        return () if self._why_no_power_cuts() else ("pre",)

    def _cases_at(self, points: Iterable[CrashPoint]) -> Iterator[CrashCase]:
        power_cut_choices = [False] if self._why_no_power_cuts() else [False, True]
        for point in points:
            sole_copy_choices = [False, True] if point.service == self._replicated_service else [False]
            for is_power_cut, sole_copy in product(power_cut_choices, sole_copy_choices):
                # A kill loses no unsynced data, so only a power cut is worth trying at a sync.
                if is_power_cut or point.step.call not in ("sync", "tear"):
                    yield CrashCase(point, is_power_cut, sole_copy)

    @cached_property
    def _replicated_service(self) -> str:
        """The name of the service that gets trials with the sole copy, or "" if there is none.

        Such a trial needs two majorities that share only the crashed node, so the number of nodes must be odd.
        """
        peers = failover_peers(self.experiment)
        for name, nodes in self.experiment.system.replicas().items():
            if tuple(nodes) == peers and len(peers) % 2 == 1:
                return name
        return ""

    def _why_no_power_cuts(self) -> str:
        if "no-fsync" in self.experiment.expect.promises:
            return 'the file says promise = "no-fsync"'
        return "" if self._can_cut_power else "this machine cannot cut the power of a disk"

    def _rank(self, case: CrashCase) -> TrialOrder:
        """Return how early a case is tried. A trial with the sole copy is slow, so at first only few points get one."""
        step = case.point.step
        if case.point.needs_more_time:
            return TrialOrder.CONTENT
        if case.is_power_cut and step.call != "tear":  # A tear has no case with a kill that could go first.
            return TrialOrder.POWER_CUT
        if not case.sole_copy:
            return TrialOrder.FIRST
        # Those few points are where a running node has just discarded old data.
        if case.point.follows_removal and not step.is_recovery:
            return TrialOrder.FIRST
        return TrialOrder.SOLE_COPY

    def _trials_without_time(self, case: CrashCase) -> int:
        """Return how many trials a case gets in a search without `--time`.

        A point after a removal gets two, because one crash may come just when there is nothing to lose. In a replicated
        service, the case with the sole copy serves as the second.
        """
        if self._rank(case) is not TrialOrder.FIRST:
            return 0
        return 2 if case.point.follows_removal and case.point.service != self._replicated_service else 1

    def _attempts(self, case: CrashCase) -> int:
        """Return how often a case was tried, or 0 if it was never hit, so that a miss does not cost it its turn."""
        if not self._hits[case]:
            return 0
        return self._hits[case] + self._misses[case]

    def _needs_fresh_cluster(self, case: CrashCase, observations: list[_Observation]) -> bool:
        """Return whether the point may come only once in a cluster's life: it was missed, or no node repeated it."""
        simplest = observations[0].lead_up
        if simplest.points or simplest.action:  # The trial itself brings the step about.
            return False
        return self._misses[case] > 0 or all(each.event.count == 1 for each in observations)

    def _trial(self, case: CrashCase, observations: list[_Observation]) -> PlannedCrash:
        """Return a trial for a case. Further attempts vary the earlier faults, the node, or the pass of the point."""
        hits, misses = self._hits[case], self._misses[case]
        lead_ups = list(dict.fromkeys(each.lead_up for each in observations))
        # Take turns among the lead-ups with the fewest crashes. After a miss, try the longer ones too.
        if not misses:
            fewest_crashes = len(lead_ups[0].points)
            lead_ups = [each for each in lead_ups if len(each.points) == fewest_crashes]
        lead_up = lead_ups[(hits + misses) % len(lead_ups)]
        # If only leaders took this file step, aim at whichever node leads in the new run. A lead-up with a crash keeps
        # its node, because that crash ends any leadership.
        if all(each.event.is_leader for each in observations) and not lead_up.points:
            lead_up = lead_up._replace(target="leader")
        # The first pass of a point is the surest to come. Only after a hit does a thorough search try later ones.
        passes = 1
        if self.is_thorough and hits:
            passes = max(each.event.count for each in observations)
        return lead_up._replace(
            points=(*lead_up.points, case.point.name),
            is_power_cut=case.is_power_cut or lead_up.is_power_cut,
            sole_copy=case.sole_copy,
            nth=self.random.randint(1, min(passes, MAX_NTH)),
        )

    # What was covered.

    def _tried_points(self) -> set[CrashPoint]:
        return {case.point for case, count in self._hits.items() if count}

    def notes(self) -> Iterator[str]:
        """Yield which points were tried, which were not and why, and what may have had no points at all."""
        points = list(self._observations_by_point())
        tried = self._tried_points()
        yield from self._tried_notes([point for point in points if point in tried])
        yield from self._untried_notes([point for point in points if point not in tried])

        # A torn write always comes with a power cut, which says nothing about the other points.
        has_cut_power = any(case.is_power_cut and case.point.step.call != "tear" for case in self._hits)
        if points and not has_cut_power:
            why = self._why_no_power_cuts() or "they need more --time"
            yield f"Not tried: power cuts at these points ({why})."
        yield from self._blind_spots(points)

    def _tried_notes(self, points: Sequence[CrashPoint]) -> Iterator[str]:
        if not points:
            return
        crashes = list(self._hits.elements())
        kinds = []
        if power_cuts := sum(case.is_power_cut for case in crashes):
            kinds.append(f"{power_cuts} with a power cut")
        if sole_copies := sum(case.sole_copy for case in crashes):
            kinds.append(f"{sole_copies} with the sole copy")

        where = f"{len(points)} {plural(len(points), 'point')}"
        how_often = f"{len(crashes)} {plural(len(crashes), 'time')}"
        if kinds:
            how_often += f" ({', '.join(kinds)})"
        yield f"Crashed at {where}, {how_often}, just before and just after these calls:"
        yield from self._by_file(points)

    def _untried_notes(self, points: Sequence[CrashPoint]) -> Iterator[str]:
        ever_missed = {case.point for case in self._misses}
        missed, writes_and_syncs, still_due = [], [], []
        for point in points:
            if point in ever_missed:
                missed.append(point)
            elif point.needs_more_time:
                writes_and_syncs.append(point)
            else:
                still_due.append(point)

        if missed:
            yield "Seen but not tried, because they did not come again:"
            yield from self._by_file(missed)
        if still_due:
            yield "Seen but not tried, for lack of time:"
            yield from self._by_file(still_due)
        if writes_and_syncs:
            count = len(writes_and_syncs)
            files = abbreviate(sorted({point.step.path for point in writes_and_syncs}))
            yield f"Seen but not tried: {count} points at writes and syncs of {files}. They need more --time."

    def _by_file(self, points: Sequence[CrashPoint]) -> Iterator[str]:
        """Yield a list item for each file, such as "- log: truncate; in the recovery: rename to log.old"."""
        # The calls by file, and then by occasion, such as "in the recovery: ". The occasion of the load is "".
        files: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
        has_services = len(self.experiment.system.services) > 1
        for point in sorted(points, key=lambda each: (each.step.phase, each.action)):
            step = point.step
            call = f"{step.call} to {step.new_path}" if step.new_path else step.call
            if any(point._replace(side=side) not in points for side in self._sides_of(step)):
                call += " (only before)" if point.side == "pre" else " (only after)"
            occasion = {RECOVERY: "in the recovery: ", STOP: "in a clean stop: "}.get(step.phase, "")
            if point.action and not occasion:
                occasion = f'in "{point.action}": '
            file = f"{step.path} of {point.service}" if has_services else step.path
            files[file][occasion].append(call)
        for file, occasions in sorted(files.items()):
            texts = (occasion + ", ".join(dict.fromkeys(calls)) for occasion, calls in occasions.items())
            yield f"- {file}: {'; '.join(texts)}"

    def _blind_spots(self, points: Sequence[CrashPoint]) -> Iterator[str]:
        """Yield a note on each part of the service's file handling that the search may not have seen."""
        paths: dict[str, list[str]] = {}
        for mechanism, path in sorted(self._unseen_writes):
            paths.setdefault(mechanism, [])
            if path:
                paths[mechanism].append(path)
        for mechanism, files in paths.items():
            what = f"writes to {abbreviate(files)}" if files else "what the service may do to its files"
            yield f"Not seen: {what} through {mechanism}, because that takes no call at which chaosctl could crash it."
        if not points:
            yield "No crash point was found, because chaosctl saw no call that changes a file in {data}."
        # A file step with a `phase` happened in a recovery or a clean stop, and so not while the service ran.
        elif all(each.step.phase or each.step.call in ("create", "write", "sync", "tear") for each in points):
            yield (
                "chaosctl saw no file renamed, truncated or removed while the service ran. If it takes snapshots or "
                "compacts its files, declare an action for that, or lower its threshold to a few hundred writes."
            )


def _observations_of(recording: Recording) -> Iterator[_Observation]:
    """Yield each file step after the setup. Its lead-up is what the current trial had done to its node by then."""
    trials = recorded_steps(recording)
    for event in events_of(recording, FileStepSeen):
        if event.time <= 0:  # The run's time begins after the setup.
            continue
        begun = [trial for trial in trials if trial.faults[0].start_ns <= event.time]
        lead_up = PlannedCrash(event.node)
        latest_faults = begun[-1].faults if begun else ()
        for period in latest_faults:
            if period.start_ns <= event.time and event.node in period.row.targets:
                lead_up = _extended(lead_up, period.row.fault)
        # A recovery needs a crash before it. If this trial shows none at this node, a plain crash stands in.
        if event.step.is_recovery and not lead_up.points:
            lead_up = lead_up._replace(points=(ANY_MOMENT,))
        yield _Observation(event, lead_up)


def _extended(trial: PlannedCrash, fault: Fault) -> PlannedCrash:
    """Return the trial that also has this fault."""
    if isinstance(fault, Operator):
        return trial._replace(action=trial.action or fault.command)
    if not isinstance(fault, Crash):
        return trial
    point = CLEAN_STOP if is_clean_stop(fault) else fault.file_point  # Without one, that is ANY_MOMENT.
    return trial._replace(points=(*trial.points, point), is_power_cut=trial.is_power_cut or fault.disk == POWER_CUT)


class FileNames:
    """Learns which parts of its file names a program generates, and replaces those parts with wildcards.

    Otherwise each new name would be a new point, which no later run would reach again. A number always counts as
    generated, so "wal/17.log" becomes "wal/#.log". Other generated parts show in a *family* of names, which have the
    same length and the same depth in the data folder. There are two kinds of family:

    - Two or more names that were each created only once, like the names from `mkstemp`.
    - At least `MIN_FAMILY` other names, like the shards "0a" to "ff".
    """

    def __init__(self, events: Iterable[FileStepSeen]) -> None:
        creations: Counter[str] = Counter()
        # The names, grouped by depth and length. A group maps each form such as "#.log" to a sample such as "17.log".
        siblings: dict[tuple[int, int], dict[str, str]] = defaultdict(dict)
        for event in events:
            step = event.step
            if step.call == "create":
                creations[NUMBER.sub("#", os.path.basename(step.path))] += 1
            for path in filter(None, (step.path, step.new_path)):
                for depth, name in enumerate(path.split("/")):
                    siblings[depth, len(name)][NUMBER.sub("#", name)] = name

        # The pattern of the family to which a name belongs, by the depth and the form of that name.
        self._patterns: dict[tuple[int, str], str] = {}
        for (depth, _length), samples in siblings.items():
            fleeting = [name for name in samples if creations[name] == 1]
            lasting = [name for name in samples if creations[name] != 1]
            for family, minimum in ((fleeting, 2), (lasting, MIN_FAMILY)):
                if len(family) >= minimum:
                    pattern = _pattern_of([samples[name] for name in family])
                    self._patterns |= {(depth, name): pattern for name in family}

    def general(self, step: FileStep) -> FileStep:
        """Return the step with wildcards in place of the generated parts of its paths."""
        return step._replace(path=self._general_path(step.path), new_path=self._general_path(step.new_path))

    def _general_path(self, path: str) -> str:
        names = enumerate(NUMBER.sub("#", name) for name in path.split("/"))
        return "/".join(self._patterns.get((depth, name), name) for depth, name in names)


def _pattern_of(names: list[str]) -> str:
    """Return what names of one length have in common: "tmp?????.db" for "tmpa8x_k.db" and "tmpzq11c.db"."""
    prefix = os.path.commonprefix(names)  # noqa: RUF071 - characters are meant.
    suffix = os.path.commonprefix([name[::-1] for name in names])[::-1]  # noqa: RUF071
    return NUMBER.sub("#", prefix) + "?" * (len(names[0]) - len(prefix) - len(suffix)) + NUMBER.sub("#", suffix)
