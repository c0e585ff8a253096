"""The faults that a service gets if its file names none. They are ordinary faults, run `stepwise` (runner/steps.py).

The order matters. Lost and late answers come first: a request that a node repeats shows only while few operations are
indeterminate. Crashes come last, and all nodes restart twice, because a wrong recovery often damages the log for the
next one. The first node gets the most faults, because small services usually make it the primary.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from chaosctl.experiment.fault_validation import POWER_CUT
from chaosctl.experiment.values import TomlTable, duration_text

DEFAULT_RATE = 30
"""Operations per second."""

START_S = 1.5
"""Time before the first fault."""

CALM_S = 0.4
"""Time between the recovery from one fault and the start of the next."""

FAILOVER_S = 2.5
"""Most systems replace a silent node within this time. A shorter fault would not show what they do without it."""

RESET_S = 0.5
"""How long connections are reset."""

RESTART_S = 0.2
"""Downtime of a crash that tests recovery and not failover."""

MAX_DELAY_S = 5.0
"""Bounds a delay, so that a long client timeout does not make the run long."""

MAX_PARTITIONS = 3
"""The nodes are divided into this many groups, which are isolated in turn."""


class DefaultPlan(NamedTuple):
    """The generated `[[faults]]` tables, the duration that they need, and the reason for each omitted fault."""

    faults: list[TomlTable]
    duration_s: float
    left_out: dict[str, str]


class Step(NamedTuple):
    """A fault before it has a start time. `keys` are the other keys of its table."""

    name: str
    keys: TomlTable
    length_s: float
    priority: int
    """If not all faults fit into `duration`, those with the lowest numbers are kept."""


def default_plan(
    nodes: Sequence[str], timeout_s: float, promises: Collection[str], duration_s: float | None = None
) -> DefaultPlan:
    """Return the plan for these nodes. A long `duration_s` stretches it, and a short one leaves faults out.

    `timeout_s` is the timeout of the clients, and `promises` are the names in `expect.promise`.
    """
    late_s = delay_beyond(timeout_s)
    steps: list[Step] = []
    if len(nodes) > 1:
        steps += _network_faults(list(nodes), late_s)
    pause = {"kind": "pause", "target": nodes[0]}
    steps.append(Step(f"pause-{nodes[0]}", pause, max(FAILOVER_S, late_s), priority=4))
    steps += _crashes(nodes, promises)
    return fit_steps(steps, _inapplicable_faults(nodes, promises), duration_s)


def delay_beyond(timeout_s: float) -> float:
    """Return a delay in seconds after which clients have timed out, but at most MAX_DELAY_S."""
    return min(timeout_s + 0.5, MAX_DELAY_S)


def fit_steps(steps: list[Step], left_out: dict[str, str], duration_s: float | None) -> DefaultPlan:
    """Give each step its time. Those that do not fit into `duration_s` move to `left_out`."""
    needed_s = START_S
    for step in sorted(steps, key=lambda step: step.priority):
        if duration_s is None or round(needed_s + step.length_s + CALM_S, 3) <= duration_s:
            needed_s += step.length_s + CALM_S
        else:
            steps.remove(step)
            left_out[step.name] = "`duration` is too short. Remove it to run the whole plan"

    if duration_s:
        return DefaultPlan(_schedule(steps, stretch=duration_s / needed_s), duration_s, left_out)
    return DefaultPlan(_schedule(steps, stretch=1), round(needed_s, 3), left_out)


def _inapplicable_faults(nodes: Sequence[str], promises: Collection[str]) -> dict[str, str]:
    """Return the faults that make no sense for this service, each with the reason."""
    reasons: dict[str, str] = {}
    if len(nodes) == 1:
        reasons |= dict.fromkeys(("reset", "delay", "partition"), "there is only one node")
    if "no-durability" in promises:
        reasons |= dict.fromkeys(("crash", "power-cut"), 'the file says promise = "no-durability"')
    elif "no-fsync" in promises:
        reasons["power-cut"] = 'the file says promise = "no-fsync"'
    return reasons


def _schedule(steps: Sequence[Step], stretch: float) -> list[TomlTable]:
    """Return the steps as consecutive fault tables, with all times multiplied by `stretch`."""
    faults = []
    at_s = START_S
    for step in steps:
        times = {"at": _rounded_duration(stretch * at_s), "duration": _rounded_duration(stretch * step.length_s)}
        faults.append({"name": step.name, **step.keys, **times})
        at_s += step.length_s + CALM_S
    return faults


def _network_faults(nodes: list[str], late_s: float) -> Iterator[Step]:
    """Yield resets and delays in each direction, then partitions. After `late_s`, clients have timed out."""
    first, *others = nodes
    yield from _one_way_faults(first, {"from": [first], "to": others}, late_s, priority=2)
    yield from _one_way_faults("others", {"from": others, "to": nodes}, late_s, priority=6)
    # Every node is on the smaller side once, and so the leader is too.
    groups = [nodes[offset::MAX_PARTITIONS] for offset in range(MAX_PARTITIONS)]
    yield _partition(groups[0], FAILOVER_S + 1, priority=1)
    if len(nodes) > 2:
        for group in groups[1:]:
            yield _partition(group, FAILOVER_S, priority=5)


def _one_way_faults(sender: str, direction: TomlTable, late_s: float, *, priority: int) -> Iterator[Step]:
    """Disturb one direction only: a request arrives and takes effect, but its answer is lost or late."""
    delay = {"kind": "delay", "amount": _rounded_duration(late_s)}
    yield Step(f"reset-from-{sender}", {"kind": "reset"} | direction, RESET_S, priority)
    yield Step(f"delay-from-{sender}", delay | direction, late_s, priority)


def _partition(group: list[str], length_s: float, *, priority: int) -> Step:
    label = "-".join(group[:3])
    return Step(f"isolate-{label}", {"kind": "partition", "groups": [group, ["rest"]]}, length_s, priority)


def _crashes(nodes: Sequence[str], promises: Collection[str]) -> Iterator[Step]:
    if "no-durability" in promises:
        return
    yield Step(f"crash-{nodes[0]}", {"kind": "crash", "target": nodes[0]}, FAILOVER_S / 2, priority=3)
    if len(nodes) > 1:
        yield Step(f"crash-{nodes[-1]}", {"kind": "crash", "target": nodes[-1]}, RESTART_S, priority=6)
    crash_all = {"kind": "crash", "target": "all"}
    yield Step("crash-all", crash_all, RESTART_S, priority=0)
    if "no-fsync" in promises:
        yield Step("crash-all-again", crash_all, RESTART_S, priority=0)
    else:
        yield Step("power-cut", crash_all | {"disk": POWER_CUT}, RESTART_S, priority=0)


def _rounded_duration(seconds: float) -> str:
    return duration_text(round(seconds, 3))
