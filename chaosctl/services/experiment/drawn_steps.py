"""The steps that `chaosctl explore` draws from a seed, after the default plan has passed.

The default plan tries each fault once, in one order. Most published bugs of clusters need a certain history instead,
such as a node that lags, and then a restart of the nodes that are ahead. So a run draws steps from three sources:

- the default plan, with the nodes in another order. That brings the actions, and the faults of an application;
- `_Replicas`: faults among the replicas of a service, modelled on Jepsen's analyses and on post-mortems;
- `_restart_behind_link`: a crash of one service of an application, while a link is disturbed.

Most steps are a single fault. A *pair* is a step with two faults, such as a partition and a restart in the middle of
it. The field `during` of the step holds the second fault. An *action* is an administrator's command that the experiment
declares, such as a compaction.

A correct system survives each step, because every fault ends, and loses nothing that was synced. But some systems
promise less: with promise = "no-fsync", the default plan leaves out its step "power-cut". `skipped_steps.py` excludes
the steps here too, by the names that they share with the plan.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from random import Random
from typing import NamedTuple

from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.experiment.targets import TargetEntry
from chaosctl.experiment.values import Range
from chaosctl.faults.fault import Fault
from chaosctl.faults.link_faults import Delay, Reset
from chaosctl.faults.node_faults import Crash, Disk, Operator, Pause
from chaosctl.faults.partition import Partition
from chaosctl.node.pattern import majority
from chaosctl.node.seeds import random_stream
from chaosctl.services.experiment.connections import has_peers
from chaosctl.services.experiment.default_plan import HEAD_START_S, MAX_DELAY_S, planned_steps
from chaosctl.services.experiment.model import ServiceExperiment, ServiceSystem
from chaosctl.services.experiment.plan_rows import FAILOVER_S, OUTAGE_S
from chaosctl.services.experiment.skipped_steps import (
    CRASH_ALL_STEP,
    POWER_CUT_STEP,
    RESTART_IN_PARTITION_STEP,
    RESTART_MAJORITY_STEP,
    left_out_of_draw,
)
from chaosctl.services.experiment.timetable import PlannedStep, needed_s, schedule

QUICK_S = Range(0.02, 0.4)
"""A node that is down for this long is back before the others miss it."""

NOTICED_S = Range(0.7 * FAILOVER_S, 1.5 * FAILOVER_S)
"""A node that is away for this long is usually missed by the others.

The range lies on both sides of `FAILOVER_S`. If a node is to be away for at least `FAILOVER_S`, the run extends the
fault as needed to outlast a failover by a new leader. A shorter fault keeps its length, so it may end amid an election.
"""

LAG_S = Range(OUTAGE_S / 2, OUTAGE_S)
"""A node that is away for this long has much to catch up on, and its peers may have given up on it."""

LAG_SHARE = 0.1
"""The chance that a minority stays away for `LAG_S`. It is small, because such long faults use up the run's time."""

WEIGHTS = (1, 1, 4)
"""Each run gives each kind of step one of these weights. A bug may need the same step several times, which an even
mix would rarely bring: see Groce et al., "Swarm Testing" (2012)."""

PLAN_SHARE = 0.3
"""The share of steps that come from the default plan, if the system also has replicas."""

REPEAT_SHARE = 0.3
"""The chance that a crash or a pair is followed by a step of the same kind. That hits the leader that was just elected,
or shows what the first recovery has damaged."""


def draw_steps(
    experiment: ServiceExperiment, seed: int, length_s: float, *, elects: bool, stretch: float = 1
) -> list[Fault]:
    """Return stepwise faults whose times fill at least `length_s`, or [] if the system can have no fault.

    Each name ends with the number of its step. If the system `elects` a leader, many faults target that node.
    All times are multiplied by `stretch`.
    """
    random = random_stream(seed, "steps")
    left_out = left_out_of_draw(experiment, elects=elects)
    weights: dict[str, int] = {}
    steps: list[PlannedStep] = []
    previous_name = None
    while not steps or needed_s(steps) < length_s / stretch:
        # Each step takes three draws: nodes and times for all candidates, then a group of them, then one of that group.
        candidates = _candidates(experiment, left_out, random, elects=elects)
        choices = candidates.draw_group(previous_name, random)
        if not choices:
            return []
        for choice in choices:  # A kind of step keeps its first weight for the whole run.
            weights.setdefault(choice.name, random.choice(WEIGHTS))
        (step,) = random.choices(choices, [weights[choice.name] for choice in choices])
        previous_name = step.name
        steps.append(_numbered(step, len(steps) + 1))
    return schedule(steps, stretch, elects=elects)


class _Candidates(NamedTuple):
    """The steps that may come next, each with newly drawn nodes and times."""

    of_plan: list[PlannedStep]
    """Those of the default plan. They get only `PLAN_SHARE` of the draws, if there are preferred steps."""
    preferred: list[PlannedStep]
    """Those of this module. A single service's actions and changes of leader are in both lists, to come more often."""

    def draw_group(self, previous_name: str | None, random: Random) -> list[PlannedStep]:
        """Return the group from which the next step is drawn. `previous_name` is None for the first step."""
        failovers = [step for step in self.of_plan if step.fault.is_failover()]
        if failovers and previous_name is None:  # The run measures the first failover, and fits its later faults to it.
            return failovers

        same_as_previous = [step for step in self.of_plan + self.preferred if step.name == previous_name]
        repetitions = [step for step in same_as_previous if step.crashes or step.during]
        if repetitions and random.random() < REPEAT_SHARE:
            return repetitions
        if not self.preferred:
            return self.of_plan
        if self.of_plan and random.random() < PLAN_SHARE:
            return self.of_plan
        return self.preferred


def _candidates(
    experiment: ServiceExperiment, left_out: dict[str, str], random: Random, *, elects: bool
) -> _Candidates:
    system = experiment.system.shuffled(random)
    plan = planned_steps(experiment.model_copy(update={"system": system}), elects=elects)
    if system.is_single_service:
        preferred = _of_single_service(system, plan, random, elects=elects)
    else:
        preferred = _of_application(system, plan, random)
    return _Candidates(plan, [step for step in preferred if not step.is_among(left_out)])


def _of_single_service(
    system: ServiceSystem, plan: list[PlannedStep], random: Random, *, elects: bool
) -> Iterator[PlannedStep]:
    nodes = system.node_names()
    if len(nodes) <= 1:
        return
    cluster = _Replicas(nodes, random, is_whole_system=True)
    yield from cluster.network_faults()
    yield from cluster.crashes()
    yield from cluster.combinations()
    yield from cluster.power_cuts(plan)
    if elects:
        yield from cluster.faults_of_leader()

    # Many published bugs need a change of leader or an action, so we prefer these steps of the plan too.
    yield from (step for step in plan if step.fault.awaits_leaders())
    actions = _actions_without_restart(plan, system)
    yield from actions
    yield from cluster.actions_in_partitions(actions)


def _of_application(system: ServiceSystem, plan: list[PlannedStep], random: Random) -> Iterator[PlannedStep]:
    yield from _restart_behind_link(plan, random)
    for name, replicas in system.replicas().items():
        service = system.services[name]
        if len(replicas) > 1 and not (service.stub or service.exclude):
            cluster = _Replicas(replicas, random, is_whole_system=False)
            yield from cluster.crashes()
            if has_peers(system, name):
                yield from cluster.network_faults()
                yield from cluster.combinations()


@dataclass(frozen=True)
class _Replicas:
    """The steps among two or more replicas. Where a step needs only some `nodes`, it takes the first ones."""

    nodes: list[str]
    random: Random
    is_whole_system: bool
    """If there are other services, a partition must spare their links."""

    def network_faults(self) -> Iterator[PlannedStep]:
        first, second, *rest = self.nodes
        yield PlannedStep("isolate-minority", self._isolation(), self._absence_s())
        yield PlannedStep("cut-one-way", self._one_way(first, second), self._noticed_s())
        if rest:
            yield PlannedStep("cut-link", Partition(shape="link", source=first, dest=second), self._noticed_s())
            yield PlannedStep("mute-node", self._one_way(first, [second, *rest]), self._noticed_s())
            yield PlannedStep("deafen-node", self._one_way([second, *rest], first), self._noticed_s())
        if self.is_whole_system and len(self.nodes) > 3:  # With three nodes, both shapes would equal "cut-link".
            yield PlannedStep("bridge", Partition(shape="bridge", target=first), self._noticed_s())
            yield PlannedStep("ring", Partition(shape="ring"), self._noticed_s())

        share = self.random.choice((0.02, 0.1, 0.3))
        yield PlannedStep("flaky-links", Reset(source=[*self.nodes], dest=[*self.nodes], probability=share), FAILOVER_S)
        yield self._delay(first, [second, *rest])

        # With a head start, a node that wakes up serves clients before it can hear of a new leader. A head start works
        # by isolating the node, which would cut its links to other services too.
        head_start_s = HEAD_START_S if self.is_whole_system else 0.0
        pause = Pause(target=[*self._minority()]).model_copy(update={"head_start": head_start_s})
        yield PlannedStep("pause-minority", pause, self._absence_s())

    def crashes(self) -> Iterator[PlannedStep]:
        yield self._restart("restart-node", self.nodes[0])
        yield PlannedStep("crash-minority", Crash(target=[*self._minority()]), self._absence_s())
        yield self._restart(RESTART_MAJORITY_STEP, [*self._majority()])
        yield self._restart(CRASH_ALL_STEP, [*self.nodes])

    def combinations(self) -> Iterator[PlannedStep]:
        """Yield pairs in which some nodes restart during a partition.

        A node that is cut off falls behind, so it must not become the leader. The nodes that restart can refuse to
        elect it only if they still remember their newer state.
        """
        for target in (self.nodes[-1:], self._majority(), self.nodes):
            restart = self._restart(RESTART_IN_PARTITION_STEP, [*target])
            yield PlannedStep("partition-for-restart", self._isolation(), self._noticed_s(), during=restart)
        first, second, *rest = self.nodes
        if rest:  # A node that forgets its vote in the restart may vote for both ends of the cut link.
            cut = Partition(shape="link", source=first, dest=second)
            restart = self._restart(RESTART_IN_PARTITION_STEP, [*rest])
            yield PlannedStep("partition-for-restart", cut, self._noticed_s(), during=restart)

    def actions_in_partitions(self, actions: Sequence[PlannedStep]) -> Iterator[PlannedStep]:
        """Yield two pairs for each action, both of which run the action during a partition.

        The first pair isolates the node that performs the action. The second pair isolates a neighbour, which
        therefore misses what the action does, such as a compaction.
        """
        for action in actions:
            target = action.fault.target
            neighbour = "follower" if target == "leader" else next(node for node in self.nodes if node != target)
            for side, isolated in (("target", target), ("neighbour", neighbour)):
                partition = Partition(shape="isolate", target=isolated)
                during = action._replace(name=f"{action.name}-in-partition")
                yield PlannedStep(f"isolate-{side}-of-{action.name}", partition, self._noticed_s(), during=during)

    def power_cuts(self, plan: Sequence[PlannedStep]) -> Iterator[PlannedStep]:
        """Yield variants of the default plan's power cuts, which hit only a minority or a majority of the nodes."""
        cut = Crash(target=[*self.random.choice((self._minority(), self._majority()))], disk=POWER_CUT)
        yield PlannedStep(POWER_CUT_STEP, cut, QUICK_S.draw(self.random))

        # The plan also has a pair that holds back the syncs of the disks and then cuts the power, to catch a node that
        # acknowledges a write too early. Keep the disk fault of that pair, and replace its power cut.
        for step in plan:
            if step.during and isinstance(step.fault, Disk):
                yield step._replace(during=step.during._replace(fault=cut))

    def faults_of_leader(self) -> Iterator[PlannedStep]:
        """Yield faults that pick their nodes by role. None of these faults requires that a new leader takes over."""
        yield self._restart("restart-leader", "leader")
        yield self._restart("restart-follower", "follower")
        yield PlannedStep("mute-leader", Partition(shape="one-way", source="leader"), self._noticed_s())
        yield PlannedStep("deafen-leader", Partition(shape="one-way", dest="leader"), self._noticed_s())
        if len(self.nodes) > 2:
            lag = Partition(shape="isolate", target="follower")
            restart = self._restart(RESTART_IN_PARTITION_STEP, "leader")
            yield PlannedStep("partition-for-restart", lag, self._noticed_s(), during=restart)
        if len(self.nodes) > 4:
            split = Partition(groups=[["leader", "follower"], ["rest"]])
            yield PlannedStep("isolate-leader-with-follower", split, self._noticed_s())

    def _minority(self) -> list[str]:
        """Return a minority of random size. Of two nodes, one counts as the minority."""
        largest = max(1, len(self.nodes) - majority(len(self.nodes)))
        return self.nodes[: self.random.randint(1, largest)]

    def _majority(self) -> list[str]:
        """Return the smallest majority. It shares no node with a `_minority`, unless there are only two nodes."""
        return self.nodes[-majority(len(self.nodes)) :]

    def _isolation(self) -> Partition:
        minority = self._minority()
        rest = self.nodes[len(minority) :]
        if self.is_whole_system:
            return Partition(groups=[[*minority], [*rest]])
        return Partition(shape="link", source=[*minority], dest=[*rest])

    def _one_way(self, source: str | list[TargetEntry], dest: str | list[TargetEntry]) -> Partition:
        return Partition(shape="one-way", source=source, dest=dest)

    def _delay(self, source: str, dest: list[TargetEntry]) -> PlannedStep:
        """Return a slow link. A short delay only reorders messages, and a long delay delivers them in a later term."""
        amount_s = round(MAX_DELAY_S * 10 ** self.random.uniform(-2, 0), 3)  # From 1% to 100%, on a log scale.
        return PlannedStep(
            "slow-node", Delay(source=source, dest=dest, amount=Range(amount_s, amount_s)), self._noticed_s()
        )

    def _restart(self, name: str, target: str | list[TargetEntry]) -> PlannedStep:
        return PlannedStep(name, Crash(target=target), QUICK_S.draw(self.random))

    def _noticed_s(self) -> float:
        return NOTICED_S.draw(self.random)

    def _absence_s(self) -> float:
        lengths = LAG_S if self.random.random() < LAG_SHARE else NOTICED_S
        return lengths.draw(self.random)


def _actions_without_restart(plan: Sequence[PlannedStep], system: ServiceSystem) -> list[PlannedStep]:
    """Return the plan's single actions, except upgrades: a correct node may refuse to start without its peers."""
    upgrades: set[str] = set()
    for service in system.services.values():
        upgrades |= {name for name, action in service.actions.items() if action.start}
    actions = (step for step in plan if not step.during)
    return [step for step in actions if isinstance(step.fault, Operator) and step.fault.command not in upgrades]


def _restart_behind_link(plan: Sequence[PlannedStep], random: Random) -> Iterator[PlannedStep]:
    """Yield pairs that combine each partition or delay of an application's plan with a quick crash from that plan."""
    crashes = [step for step in plan if isinstance(step.fault, Crash) and step.length_s <= QUICK_S.high]
    for step in plan:
        if crashes and isinstance(step.fault, Partition | Delay) and not (step.during or step.fault.is_failover()):
            yield step._replace(during=random.choice(crashes))


def _numbered(step: PlannedStep, number: int) -> PlannedStep:
    during = _numbered(step.during, number) if step.during else None
    return step._replace(name=f"{step.name}-{number}", during=during)
