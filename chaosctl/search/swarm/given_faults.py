"""Varies the faults that an experiment has, for one seed of a swarm.

Most bugs need few faults, but these must fit together. So the draws are biased:

- A seed keeps only a few of the faults.
- They often begin soon after one another, and hit the same node.
- A repeated fault often begins again just after it has ended, while the system recovers.
- A crash often comes at a point, such as the one between a sync and a reply.
- A link fault often hits every message of one type or node.

The faults are drawn from one random stream. If you add, remove or reorder a draw, every seed gets other faults.
"""

from collections.abc import Iterator, Sequence
from random import Random

from chaosctl.experiment.fault_table import EACH, FaultTable, When
from chaosctl.experiment.model import Experiment, means_clients
from chaosctl.experiment.values import Range
from chaosctl.faults.link_faults import Delay, LinkFault
from chaosctl.faults.node_faults import Crash, Operator
from chaosctl.node.points import EVERY_POINT
from chaosctl.runner.subjects import subject_of

FieldChanges = dict[str, object]
"""New values for the fields of a fault, by field name."""


# All faults with a random target may hit the same node.
P_SAME_NODE = 0.5

# A link fault may affect every message of one type or node, instead of a share of all messages.
P_NARROW = 0.5


def vary_faults(experiment: Experiment, random: Random, *, moves_crashes: bool = True) -> Iterator[FaultTable]:
    """Yield some of the experiment's faults, each with a new strength, target and start.

    Without `moves_crashes`, crashes stay as they are, so that no more nodes are down at once than in the file.
    """
    faults = _choose_faults(experiment.faults, random)
    chosen_names = {fault.name or fault.kind for fault in faults}
    start_times = _StartTimes(experiment, random)
    message_names = subject_of(experiment).message_types()
    target = "random"  # The keyword with which each fault chooses its own node when it starts.
    if random.random() < P_SAME_NODE:
        target = random.choice(experiment.system.node_names())

    for fault in faults:
        if isinstance(fault, Crash) and not moves_crashes and fault.after in (None, *chosen_names):
            yield fault
            continue
        changes = _draw_strength(fault, random)

        if fault.target == "random":
            changes["target"] = target
        if isinstance(fault, LinkFault) and not is_active_from_start(fault) and random.random() < P_NARROW:
            changes |= _draw_scope(fault, target, message_names, random)

        if fault.target == EACH:
            # A rolling restart must reach its last node before the run ends, so nothing may make it slower or later.
            changes |= {"every": fault.every, "after": None}
        elif _needs_start_time(fault, chosen_names):
            changes |= {"after": None, "at": fault.at or Range(0.0, 0.0)}
            changes |= _draw_start(fault, experiment, start_times, random)

        yield fault.model_copy(update=changes)


def is_active_from_start(fault: FaultTable) -> bool:
    return fault.at is None and fault.after is None and fault.when is None


# Which faults a seed keeps.


# Each seed picks one of these as its probability of keeping a fault. Faults without a start time always stay.
KEEP_PROBABILITIES = (0.15, 0.3, 0.5)

# Operator commands, such as promoting a standby, are kept more often. They ask the system to do something, and a seed
# without them would not test that.
P_KEEP_OPERATOR = 0.75


def _choose_faults(faults: Sequence[FaultTable], random: Random) -> list[FaultTable]:
    """Return the faults that a seed keeps, in the order of the file. At least one optional fault stays."""
    p_keep_fault = random.choice(KEEP_PROBABILITIES)
    optional = [fault for fault in faults if not is_active_from_start(fault)]
    chosen = []
    for fault in optional:
        p_keep = P_KEEP_OPERATOR if isinstance(fault, Operator) else p_keep_fault
        if random.random() < p_keep:
            chosen.append(fault)
    if optional and not chosen:
        chosen.append(random.choice(optional))
    return [fault for fault in faults if is_active_from_start(fault) or fault in chosen]


# When they start.


# Faults start between the file's first fault and this share of the workload's duration.
MAX_START_SHARE = 0.8

# A fault may start shortly after a moment that all faults of the seed share.
P_CLUSTERED = 0.5
MEAN_CLUSTER_OFFSET_S = 0.05

# A crash may wait for one of its node's next points, such as the one between a sync and a reply.
P_CRASH_AT_POINT = 0.5
MAX_POINTS_AHEAD = 20


class _StartTimes:
    """When the faults of one seed begin."""

    def __init__(self, experiment: Experiment, random: Random) -> None:
        starts_s = (fault.at.low for fault in experiment.faults if fault.at and fault.after is None)
        first_s = min(starts_s, default=0.0)
        self._window = Range(first_s, max(first_s, MAX_START_SHARE * experiment.duration))
        self._random = random
        self._shared_moment = self._window.draw(random)

    def draw(self) -> Range:
        """Draw a start time, either shortly after the shared moment or anywhere in the window."""
        start_s = self._window.draw(self._random)
        clustered_s = self._shared_moment + self._random.expovariate(1 / MEAN_CLUSTER_OFFSET_S)
        if self._random.random() < P_CLUSTERED and clustered_s <= self._window.high:
            start_s = clustered_s
        return Range(start_s, start_s)


def _needs_start_time(fault: FaultTable, chosen_names: set[str]) -> bool:
    """Return whether a fault starts at a time, or waits for the end of a fault that this seed has dropped."""
    if fault.after is None:
        return fault.at is not None
    return fault.after not in chosen_names


def _draw_start(fault: FaultTable, experiment: Experiment, start_times: _StartTimes, random: Random) -> FieldChanges:
    """Return the field changes for a random start. A fault that waits for a specific message, event or point has none.

    `EVERY_POINT` matches any point. With `nth=7`, the fault hits at the seventh point that the node passes after `at`.
    """
    if fault.when is not None and fault.when.failpoint != EVERY_POINT:
        return {}
    changes: FieldChanges = {"at": start_times.draw()}
    can_crash_at_point = isinstance(fault, Crash) and subject_of(experiment).has_points
    if fault.when is not None or (can_crash_at_point and random.random() < P_CRASH_AT_POINT):
        changes["when"] = When(failpoint=EVERY_POINT, nth=random.randint(1, MAX_POINTS_AHEAD))
    return changes


# How strong they are.


# Durations are scaled up or down by at most this factor, to fall on both sides of the system's timeouts.
MAX_TIME_FACTOR = 4.0

# Other numbers, such as probabilities, are only scaled down, so that they stay valid.
MAX_WEAKENING_FACTOR = 2.0

# A repeated fault may start again shortly after its previous occurrence ends.
P_REPEAT_AFTER_END = 0.5
MEAN_REPEAT_INTERVAL_S = 0.1


def _draw_strength(fault: FaultTable, random: Random) -> FieldChanges:
    """Return random new values for a fault's durations and other numbers, by field name."""
    changes: FieldChanges = {}
    for name, value in fault:
        if isinstance(value, Range) and name != "at":
            length = value.draw(random) * MAX_TIME_FACTOR ** random.uniform(-1, 1)
            changes[name] = Range(length, length)
        elif isinstance(value, float):
            changes[name] = value * MAX_WEAKENING_FACTOR ** random.uniform(-1, 0)

    for key, _problem in fault.model_copy(update=changes).contradictions():  # Such as a time that has no effect here.
        changes.pop(key, None)

    length = fault.model_copy(update=changes).length()
    if fault.every is not None and length is not None and random.random() < P_REPEAT_AFTER_END:
        every = length.low + random.expovariate(1 / MEAN_REPEAT_INTERVAL_S)
        changes["every"] = Range(every, every)
    return changes


# Which messages a narrowed link fault hits.


# The longest delay of a narrowed fault: from a few round trips to more than most timeouts.
NARROW_DELAY_S = Range(0.01, 0.6)


def _draw_scope(fault: LinkFault, node: str, message_names: Sequence[str], random: Random) -> FieldChanges:
    """Return the field changes that aim a fault at one message type, one node, or both."""
    is_aimed_by_file = fault.selects_messages or fault.target is not None or fault.port is not None
    if is_aimed_by_file:
        return {}
    changes: FieldChanges = {}
    affects_clients = any(means_clients(word) for word in (fault.source, fault.dest) if isinstance(word, str))

    scope = random.choice(("type", "node", "both"))
    if scope in ("type", "both") and message_names and not affects_clients:
        changes["message"] = random.choice(message_names)
    if scope in ("node", "both"):
        changes |= _draw_link_end(fault, node, random)

    # Few messages are left, so the fault hits all of them.
    if "probability" in type(fault).model_fields:
        changes["probability"] = 1.0
    # Delays of clients' messages stay as the file has them. A client gives up after its timeout, and nodes may ignore
    # what comes later.
    is_timed = isinstance(fault, Delay) and (fault.latency is not None or fault.amount is not None)
    if is_timed and not affects_clients:
        # Log-uniform, so that each order of magnitude is equally likely.
        longest_s = NARROW_DELAY_S.low * (NARROW_DELAY_S.high / NARROW_DELAY_S.low) ** random.random()
        changes |= {"latency": None, "amount": Range(0.0, longest_s)}
    return changes


def _draw_link_end(fault: LinkFault, node: str, random: Random) -> FieldChanges:
    """Make `node` the fault's only receiver or its only sender. An end that the file restricts stays as it is."""
    open_ends = [key for key, end in (("dest", fault.dest), ("source", fault.source)) if end in (None, "all")]
    if not open_ends:
        return {}
    if len(open_ends) == 1:
        return {open_ends[0]: node}
    return {"dest": node} if random.random() < 0.5 else {"source": node}
