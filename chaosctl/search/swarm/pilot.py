"""The *pilot*: one simulation before a swarm, which shows how fast a protocol reacts and which steps it has.

A fault must outlast the protocol's timeouts, but these may be constants in its code. So the pilot isolates the leader,
and measures how long the others take to replace it. That time is the protocol's *pace*. If no node takes over, the pace
is the median of the timeouts in the pattern's options.

A protocol takes many of its steps only to recover. So the pilot ends with lost messages, a crash and a manual failover.
"""

from collections.abc import Iterator
from functools import lru_cache
from itertools import permutations
from statistics import median
from typing import NamedTuple

from chaosctl.analysis.facts.consensus.leadership import terms_of
from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.experiment.load import load
from chaosctl.experiment.values import TomlTable, toml_text
from chaosctl.node.messages import RUNNER
from chaosctl.recording.recording import Recording
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.runner.search_runs import record_in_memory
from chaosctl.runner.subjects import subject_of
from chaosctl.runner.subjects.subject import Subject
from chaosctl.support.units import NS_PER_S

DEFAULT_PACE_S = 0.15
"""The pace that we assume if no node took over, and the pattern has no suitable timeout among its options."""

MIN_PACE_S = 0.05

PARTITIONS = 3
LOSS = 0.3

MAX_RATE = 10
MAX_REQUESTS_PER_PARTITION = 20
"""Limits the pilot's load. A slow protocol has long partitions, so it gets fewer requests per second."""


class Pilot(NamedTuple):
    """What the pilot has shown."""

    pace_s: float
    """How long the protocol takes to act on a fault."""
    is_pace_measured: bool
    """Whether the pace comes from failovers in the pilot, and not from timeouts or the default."""
    points: dict[str, int]
    """How often the nodes together passed each point."""
    events: list[str]
    """The names of the events that the nodes have reported."""
    messages: list[str]
    """The types of the protocol's messages that one node has sent to another, and not only to a role beside it."""


@lru_cache(maxsize=64)
def pilot_of(experiment_toml: str) -> Pilot:
    """Simulate the system of an experiment with a few faults. Raises RunError if it does not start."""
    subject = subject_of(load(experiment_toml, catalogue()))
    recovery_ms = round(1000 * subject.default_grace_s)
    partitions_end_ms = PARTITIONS * 3 * recovery_ms // 2
    faults = [_partitions(subject, recovery_ms), *_other_faults(subject, partitions_end_ms, recovery_ms)]
    settings = {
        "faults": faults if len(subject.nodes) > 1 else [],
        "duration": f"{partitions_end_ms + recovery_ms}ms",
        "grace": "0s",
        "workload.rate": min(MAX_RATE, MAX_REQUESTS_PER_PARTITION / subject.default_grace_s),
        "workload.stages": [],
        "expect": {},
        "highlight": [],
    }
    overrides = [f"{key}={toml_text(value)}" for key, value in settings.items()]
    plan = make_plan(load(experiment_toml, catalogue(), overrides=overrides), seed=0)
    recording = record_in_memory(plan, messages_wanted=True)

    default_s = DEFAULT_PACE_S * subject.timeouts.factor
    failovers_s = _failovers_s(recording)
    # A recovery fits into the grace period, so a timeout that outlasts that period cannot be what sets its pace.
    timeouts_s = [each for each in subject.timeouts.timeouts_s if each < subject.default_grace_s]
    pace_s = median(failovers_s or timeouts_s or [default_s])
    events = sorted({row.event for row in recording.events if row.role != RUNNER})
    points = dict(sorted(plan.subject.passed_points().items()))
    crossed = _types_between_nodes(recording)
    return Pilot(
        pace_s=max(MIN_PACE_S, pace_s),
        is_pace_measured=bool(failovers_s),
        points=points,
        events=events,
        messages=[name for name in subject.message_types() if name in crossed],
    )


def _partitions(subject: Subject, recovery_ms: int) -> TomlTable:
    """Return a fault that isolates the leader again and again.

    Each partition lasts as long as the pattern needs to recover. Before it, the network is healthy for half as long.
    So if a recovery takes 2 s, the partitions last from 1 to 3 s, from 4 to 6 s, and from 7 to 9 s.
    """
    leader_event, _ = subject.leader_events()
    target = "leader" if leader_event else "random"
    times = {"at": f"{recovery_ms // 2}ms", "every": f"{3 * recovery_ms // 2}ms", "duration": f"{recovery_ms}ms"}
    return {"kind": "partition", "shape": "isolate", "target": target, "count": PARTITIONS, **times}


def _other_faults(subject: Subject, start_ms: int, length_ms: int) -> Iterator[TomlTable]:
    """Yield faults that make the protocol use its messages for recovery."""
    assert subject.pattern is not None, "only a pattern is simulated"
    start, middle = f"{start_ms}ms", f"{start_ms + length_ms // 2}ms"
    yield {"kind": "loss", "from": "all", "to": "all", "probability": LOSS, "at": start}
    yield {"kind": "crash", "target": subject.nodes[0], "at": middle, "restart_after": "1ms"}
    for command, role in subject.pattern.handover_roles().items():
        if subject.placement.get(role):  # The role is optional.
            yield {"kind": "operator", "command": command, "target": list(subject.placement[role]), "at": start}


def _types_between_nodes(recording: Recording) -> set[str]:
    links = set(permutations(recording.info.nodes, 2))
    return {row.type for row in recording.messages() if (row.process, row.dest) in links}


def _failovers_s(recording: Recording) -> list[float]:
    """Return how long it took until a node became the leader, for each partition during which that happened."""
    times_s = []
    partitions = [fault for fault in Phases.of(recording).faults if fault.row.cuts]
    for fault in partitions:
        starts_ns = [term.start_ns for term in terms_of(recording) if fault.start_ns < term.start_ns < fault.end_ns]
        if starts_ns:
            times_s.append((min(starts_ns) - fault.start_ns) / NS_PER_S)
    return times_s
