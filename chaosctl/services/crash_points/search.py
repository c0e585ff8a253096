"""Chooses the trials of the next run, from the points that the earlier runs have seen.

Each `CrashCase`, a point with a way to crash there, may get several trials. A trial repeats the faults that led up to
the point. It is a *hit* if the node then reaches the point again, and otherwise a *miss*.

For example, a node renames its snapshot during a compaction. The rename is a *file step*, the moment after it is a
point, and the compaction is its *lead-up*. One case kills the node there, and another cuts its power. Further cases
keep other replicas down, so that the node has the *sole copy* of the last writes (`deployment/replica_shutdown.py`).
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from functools import cached_property
from itertools import product
from random import Random

from chaosctl.analysis.facts.run.steps import recorded_steps
from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.faults.node_faults import Crash
from chaosctl.recording.event_types.runner import StepEnded, WritesUnseen, WriteTorn
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.services.crash_points.chain import ANY_MOMENT, GRACEFUL_SHUTDOWN, CrashChain, PlannedCrash
from chaosctl.services.crash_points.coverage import PointCoverage
from chaosctl.services.crash_points.file_names import FileNames
from chaosctl.services.crash_points.points import CrashCase, CrashPoint, FileObservation, observations_of, sides_of
from chaosctl.services.experiment.connections import failover_peers
from chaosctl.services.experiment.model import ServiceExperiment
from chaosctl.services.experiment.step import NEVER
from chaosctl.services.experiment.watched_files import watched_services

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
"""The most crashes in one trial, including those that only lead up to its point."""

MAX_NTH = 8
"""A trial crashes the node at the `nth` pass of its point, which is drawn from 1 up to this limit."""


class TrialOrder(IntEnum):
    """The groups in which cases are tried, the earliest first. A search without `--time` tries only `FIRST`.

    Each bug that we know of lay beside a call that changes the name or the length of a file. So plain writes and syncs,
    which form the group `CONTENT`, come last.
    """

    FIRST = 0
    SOLE_COPY = 1
    POWER_CUT = 2
    CONTENT = 3


@dataclass
class _Tally:
    """How the trials of one case have ended."""

    hits: int = 0
    misses: int = 0

    @property
    def is_given_up(self) -> bool:
        return not self.hits and self.misses >= MAX_MISSES

    @property
    def turns_used(self) -> int:
        """Its number of trials. Until its first hit, a miss does not cost a case its turn."""
        return self.hits + self.misses if self.hits else 0


@dataclass
class PointSearch:
    """Says which trials come next, and is told how each run of them went."""

    experiment: ServiceExperiment
    random: Random
    is_thorough: bool
    """Whether the search has `--time`. It then tries all cases, and repeats them for as long as it is asked."""
    max_trials: int | None = None
    trial_count: int = 0
    _observations: list[FileObservation] = field(default_factory=list)
    _unseen_writes: set[tuple[str, str]] = field(default_factory=set)
    _torn_points: set[CrashPoint] = field(default_factory=set)
    _tallies: defaultdict[CrashCase, _Tally] = field(default_factory=lambda: defaultdict(_Tally))
    _can_cut_power: bool = True

    def survey(self) -> list[CrashChain]:
        """Return the actions, crashes and stops of the first run, which tests no point and only watches the nodes.

        Each action, crash and stop happens twice, normally at the first and at the last node of a service. The
        repetition shows which file names are generated.
        """
        system = self.experiment.system
        chains = []
        for name in watched_services(system):
            nodes = system.replicas()[name]
            first, last = nodes[0], nodes[-1]
            for action, table in system.services[name].actions.items():
                if table.exclude or table.start:  # With `start` it is an upgrade, after which another program runs.
                    continue
                targets = ("leader", "leader") if table.leader_only else (first, last)
                chains += [CrashChain(target, action) for target in targets]
            chains += [
                CrashChain(first, crashes=(ANY_MOMENT,)),
                CrashChain(last, crashes=(ANY_MOMENT,)),
                CrashChain(first, crashes=(GRACEFUL_SHUTDOWN,)),
                CrashChain(last, crashes=(ANY_MOMENT, GRACEFUL_SHUTDOWN)),
            ]
        # A crash whose point never comes watches the nodes under the load alone.
        under_load = CrashChain(chains[-1].target, crashes=(PlannedCrash(NEVER.failpoint or "", NEVER.nth),))
        return [under_load, *chains]

    def next_run(self) -> dict[CrashCase, CrashChain]:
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
        self._observations += observations_of(recording)
        self._unseen_writes |= {(each.mechanism, each.path) for each in events_of(recording, WritesUnseen)}
        faults_by_number = {step.end.number: step.faults for step in recorded_steps(recording)}
        ends = {end.number: end for end in events_of(recording, StepEnded)}  # Of a repeated step, the last try counts.
        hit_numbers = []
        for case, end in zip(cases, ends.values(), strict=False):
            rows = [period.row for period in faults_by_number.get(end.number, ())]
            row = next((row for row in rows if row.fault.file_point == case.point.name), None)
            self.trial_count += 1
            if row is None or not isinstance(row.fault, Crash):  # The point did not come.
                self._tallies[case].misses += 1
                continue
            hit_numbers.append(end.number)
            if any(row.time <= torn.time <= end.time for torn in events_of(recording, WriteTorn)):
                self._torn_points.add(case.point)
            # A run that cannot cut the power kills the node instead.
            if case.is_power_cut and row.fault.disk != POWER_CUT:
                self._can_cut_power = False
            applied_case = case._replace(is_power_cut=case.is_power_cut and self._can_cut_power)
            self._tallies[applied_case].hits += 1
        return hit_numbers

    def progress(self) -> str:
        """Return a phrase such as "10 of 24 tried so far"."""
        points = [point for point in self._observations_by_point() if self.is_thorough or not point.is_write_or_sync]
        tried = {case.point for case, tally in self._tallies.items() if tally.hits}
        return f"{len(tried.intersection(points))} of {len(points)} tried so far"

    def coverage(self) -> PointCoverage:
        crashes: list[CrashCase] = []
        for case, tally in self._tallies.items():
            crashes += [case] * tally.hits
        return PointCoverage(
            points=list(self._observations_by_point()),
            crashes=crashes,
            missed_points={case.point for case, tally in self._tallies.items() if tally.misses},
            torn_points=self._torn_points,
            unseen_writes=self._unseen_writes,
            why_no_power_cuts=self._why_no_power_cuts(),
            has_several_services=len(self.experiment.system.services) > 1,
        )

    # Choosing trials.

    def _due_cases(self, points: Iterable[CrashPoint]) -> list[CrashCase]:
        """Return the cases that need another trial, the most urgent first."""
        tallies = self._tallies
        reachable = [case for case in self._cases_at(points) if not tallies[case].is_given_up]
        due = [case for case in reachable if tallies[case].turns_used < self._required_trials(case)]
        if self.is_thorough and not due:
            due = reachable
        return sorted(due, key=lambda case: (tallies[case].turns_used, self._rank(case), case.point.step.is_recovery))

    def _rank(self, case: CrashCase) -> TrialOrder:
        """Return how early a case is tried. A trial with the sole copy is slow, so at first only few points get one."""
        step = case.point.step
        if case.point.is_write_or_sync:
            return TrialOrder.CONTENT
        # A point gets its kill before its power cut. But only a power cut can tear a write, so that need not wait.
        if case.is_power_cut and step.call != "tear":
            return TrialOrder.POWER_CUT
        if not case.sole_copy:
            return TrialOrder.FIRST
        # Those few points are where a running node has just discarded old data.
        if case.point.follows_removal and not step.is_recovery:
            return TrialOrder.FIRST
        return TrialOrder.SOLE_COPY

    def _required_trials(self, case: CrashCase) -> int:
        """Return how many trials a case gets even in a search that is not thorough.

        A point after a removal gets two, because one crash may come just when there is nothing to lose. In a replicated
        service, the case with the sole copy serves as the second.
        """
        if self._rank(case) is not TrialOrder.FIRST:
            return 0
        return 2 if case.point.follows_removal and case.point.service != self._replicated_service else 1

    def _max_trials_in_next_run(self) -> int:
        if self.is_thorough and not self.max_trials:
            return TRIALS_PER_RUN
        limit = self.max_trials or MAX_FIRST_TRIALS
        return min(TRIALS_PER_RUN, max(0, limit - self.trial_count))

    def _needs_fresh_cluster(self, case: CrashCase, observations: list[FileObservation]) -> bool:
        """Return whether the point may come only once in a cluster's life: it was missed, or no node repeated it."""
        simplest = observations[0].lead_up
        if simplest.crashes or simplest.action:  # The trial itself brings the step about.
            return False
        return self._tallies[case].misses > 0 or all(each.event.count == 1 for each in observations)

    def _trial(self, case: CrashCase, observations: list[FileObservation]) -> CrashChain:
        """Return a trial for a case. Further attempts vary the earlier faults, the node, or the pass of the point."""
        hits, misses = self._tallies[case].hits, self._tallies[case].misses
        lead_ups = list(dict.fromkeys(each.lead_up for each in observations))
        # Take turns among the lead-ups with the fewest crashes. After a miss, try the longer ones too.
        if not misses:
            fewest_crashes = len(lead_ups[0].crashes)
            lead_ups = [each for each in lead_ups if len(each.crashes) == fewest_crashes]
        lead_up = lead_ups[(hits + misses) % len(lead_ups)]
        # If only leaders took this file step, aim at whichever node leads in the new run. A lead-up with a crash keeps
        # its node, because that crash ends any leadership.
        if all(each.event.is_leader for each in observations) and not lead_up.crashes:
            lead_up = lead_up._replace(target="leader")
        # The first pass of a point is the surest to come. Only after a hit does a thorough search try later ones.
        passes = 1
        if self.is_thorough and hits:
            passes = max(each.event.count for each in observations)
        crash = PlannedCrash(case.point.name, self.random.randint(1, min(passes, MAX_NTH)), case.sole_copy)
        return lead_up.followed_by(crash, is_power_cut=case.is_power_cut)

    # Which points and cases there are.

    def _observations_by_point(self) -> dict[CrashPoint, list[FileObservation]]:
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
            self._observations, key=lambda each: (len(each.lead_up.crashes), bool(each.lead_up.action))
        )

        by_point: dict[CrashPoint, list[FileObservation]] = defaultdict(list)
        for observation in simplest_first:
            event, lead_up = observation
            if event.node not in service_by_node or len(lead_up.crashes) >= MAX_CRASHES_IN_CHAIN:
                continue
            # A crash has ended the action, so a file step after that crash is no part of it.
            action = "" if lead_up.crashes else lead_up.action
            for side in sides_of(event.step, has_power_cuts=not self._why_no_power_cuts()):
                point = CrashPoint(service_by_node[event.node], names.general(event.step), side, action)
                by_point[point].append(observation)

        return _without_repeats_after_crash(by_point)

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


def _without_repeats_after_crash(
    by_point: dict[CrashPoint, list[FileObservation]],
) -> dict[CrashPoint, list[FileObservation]]:
    """Drop each point that was seen only after a crash, if its file step also has a point that needs no crash.

    For example, a node renames its snapshot in the action `compact`, and again after a crash. Only the points of the
    action stay. The simplest lead-up comes first in each list, so if that has a crash, all have.
    """
    only_after_crash = {point for point, seen in by_point.items() if seen[0].lead_up.crashes}
    steps_without_crash = {point.step for point in by_point.keys() - only_after_crash}
    repeats = {point for point in only_after_crash if point.step in steps_without_crash}
    return {point: seen for point, seen in by_point.items() if point not in repeats}
