"""The faults that a service gets if its file names none.

They are ordinary `[[faults]]` that run `stepwise`: the service must recover from each one before the next one starts.
The *plan* is this list of faults, each with its start time. For three nodes it takes about 35 seconds:

1. Connection resets and delays between the nodes, which make answers get lost or come late.
2. Partitions that isolate each node in turn. Then all connections between the nodes are left half-open.
3. A pause of each node in turn. An old leader wakes up beside a new one, and finds fresh requests waiting.
4. Crashes of single nodes, a crash of all nodes, and a power cut, which also loses the data that was not synced.

The order matters. A node whose answer is lost may repeat the request, so that an operation takes effect twice. A check
can prove that only while few operations are indeterminate. Such operations could explain the extra effect, and
every fault adds more of them. So resets and delays come first.

Crashes come last, and all nodes restart twice. A wrong recovery often damages the log, and only the next recovery shows
the damage. The first node gets the most faults, because small services usually make it the primary.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from chaosctl.experiment.model import POWER_CUT
from chaosctl.experiment.values import TomlTable, duration_text

DEFAULT_RATE = 30
"""Operations per second."""

FIRST_FAULT_AT_S = 1.5

GAP_S = 0.4
"""Time between the recovery from one fault and the start of the next."""

FAILOVER_S = 2.5
"""Most systems replace a silent node within this time. A shorter fault would not show what they do without it."""

HEAD_START_S = 0.3
"""How long a node that was paused serves its clients before it can reach the other nodes."""

RESET_LENGTH_S = 0.5
"""How long connections are reset."""

QUICK_RESTART_S = 0.2
"""Downtime of a crash that tests recovery and not failover."""

MAX_DELAY_S = 5.0
"""Bounds a delay, so that a long client timeout does not make the run long."""

DELAY_MARGIN_S = 0.5
"""By how much a delay exceeds the timeout of the clients."""

PARTITION_GROUP_COUNT = 3
"""The nodes are divided into this many groups, which are isolated and paused in turn."""

MAX_NODES_IN_NAME = 3
"""A fault is named after its first nodes, as in "isolate-n1-n4-n7"."""

NEEDS_STREAMS = 'it needs network = "streams"'


class DefaultPlan(NamedTuple):
    """The generated `[[faults]]` tables, and the duration that they need."""

    faults: list[TomlTable]
    duration_s: float
    left_out: dict[str, str]
    """The reason for each omitted fault, by its name or kind."""


class UnscheduledFault(NamedTuple):
    """A fault before it has a start time."""

    name: str
    settings: TomlTable
    """Its `[[faults]]` table without the name and the times."""
    length_s: float
    rank: int
    """If not all faults fit into `duration`, rank 0 is kept first, then rank 1, and so on."""


def default_plan(
    nodes: Sequence[str], timeout_s: float, promises: Collection[str], duration_s: float | None, *, is_on_packets: bool
) -> DefaultPlan:
    """Return the plan for these nodes. A long `duration_s` stretches it, and a short one leaves faults out.

    `timeout_s` is the timeout of the clients. `promises` are the names in `expect.promise`, by which a service says
    that it guarantees less. With "no-fsync", for example, a power cut may lose data, so the plan has none.
    """
    delay_s = delay_beyond(timeout_s)
    planned_faults: list[UnscheduledFault] = []
    left_out = _inapplicable_faults(nodes, promises)
    if len(nodes) > 1:
        planned_faults += _network_faults(list(nodes), delay_s)
        if is_on_packets:
            left_out["half-open"] = NEEDS_STREAMS
        else:
            planned_faults.append(half_open(list(nodes), list(nodes)))
    first_group, *other_groups = _minorities(nodes)
    planned_faults.append(_pause(first_group, max(FAILOVER_S, delay_s), rank=4))
    planned_faults += [_pause(group, FAILOVER_S, rank=7) for group in other_groups]
    planned_faults += _crash_faults(nodes, promises)
    return fit_to_duration(planned_faults, left_out, duration_s)


def half_open(callers: list[str], callees: list[str]) -> UnscheduledFault:
    """Return the fault that makes the callees forget their connections. The recovery shows its harm."""
    return UnscheduledFault("half-open", {"kind": "half-open", "from": callers, "to": callees}, QUICK_RESTART_S, rank=5)


def delay_beyond(timeout_s: float) -> float:
    """Return a delay in seconds after which clients have timed out, but at most MAX_DELAY_S."""
    return min(timeout_s + DELAY_MARGIN_S, MAX_DELAY_S)


def fit_to_duration(faults: list[UnscheduledFault], left_out: dict[str, str], duration_s: float | None) -> DefaultPlan:
    """Give each fault its time. Those that do not fit into `duration_s` are left out, in addition to `left_out`.

    The ranks only decide which faults stay. Those that stay run in the order of `faults`, and their times are
    stretched until they fill `duration_s`. Without a `duration_s`, all faults stay and none is stretched.
    """
    planned_faults = list(faults)
    left_out = dict(left_out)
    needed_s = FIRST_FAULT_AT_S
    for fault in sorted(faults, key=lambda fault: fault.rank):
        if duration_s is None or round(needed_s + fault.length_s + GAP_S, 3) <= duration_s:
            needed_s += fault.length_s + GAP_S
        else:
            planned_faults.remove(fault)
            left_out[fault.name] = "`duration` is too short. Remove it to run the whole plan"

    if duration_s:
        return DefaultPlan(_schedule(planned_faults, stretch=duration_s / needed_s), duration_s, left_out)
    return DefaultPlan(_schedule(planned_faults, stretch=1), round(needed_s, 3), left_out)


def _inapplicable_faults(nodes: Sequence[str], promises: Collection[str]) -> dict[str, str]:
    """Return the faults that make no sense for this service, each with the reason."""
    reasons: dict[str, str] = {}
    if len(nodes) == 1:
        reasons |= dict.fromkeys(("reset", "delay", "partition", "half-open"), "there is only one node")
    if "no-durability" in promises:
        reasons |= dict.fromkeys(("crash", "power-cut"), 'the file says promise = "no-durability"')
    elif "no-fsync" in promises:
        reasons["power-cut"] = 'the file says promise = "no-fsync"'
    return reasons


def _schedule(planned_faults: Sequence[UnscheduledFault], stretch: float) -> list[TomlTable]:
    """Return the faults as consecutive `[[faults]]` tables, with all times multiplied by `stretch`."""
    tables = []
    at_s = FIRST_FAULT_AT_S
    for fault in planned_faults:
        times = {
            "at": _rounded_duration_text(stretch * at_s),
            "duration": _rounded_duration_text(stretch * fault.length_s),
        }
        tables.append({"name": fault.name, **fault.settings, **times})
        at_s += fault.length_s + GAP_S
    return tables


def _network_faults(nodes: list[str], delay_s: float) -> Iterator[UnscheduledFault]:
    """Yield resets and delays in each direction, then partitions. After `delay_s`, clients have timed out."""
    first, *others = nodes
    yield from _one_way_faults(first, {"from": [first], "to": others}, delay_s, rank=2)
    yield from _one_way_faults("others", {"from": others, "to": nodes}, delay_s, rank=6)

    first_group, *other_groups = _minorities(nodes)
    yield _partition(first_group, FAILOVER_S + 1, rank=1)
    for group in other_groups:
        yield _partition(group, FAILOVER_S, rank=5)


def _minorities(nodes: Sequence[str]) -> list[list[str]]:
    """Return groups to take away in turn. We do not know which node leads, but it is in one of them.

    Five nodes form the groups [n1, n4], [n2, n5] and [n3]. Of two nodes, neither can replace the other.
    """
    if len(nodes) < PARTITION_GROUP_COUNT:
        return [[nodes[0]]]
    return [list(nodes[offset::PARTITION_GROUP_COUNT]) for offset in range(PARTITION_GROUP_COUNT)]


def _one_way_faults(sender: str, direction: TomlTable, delay_s: float, *, rank: int) -> Iterator[UnscheduledFault]:
    """Disturb one direction only: a request arrives and takes effect, but its answer is lost or late."""
    delay = {"kind": "delay", "amount": _rounded_duration_text(delay_s)}
    yield UnscheduledFault(f"reset-from-{sender}", {"kind": "reset"} | direction, RESET_LENGTH_S, rank)
    yield UnscheduledFault(f"delay-from-{sender}", delay | direction, delay_s, rank)


def _partition(group: list[str], length_s: float, *, rank: int) -> UnscheduledFault:
    label = "-".join(group[:MAX_NODES_IN_NAME])
    return UnscheduledFault(f"isolate-{label}", {"kind": "partition", "groups": [group, ["rest"]]}, length_s, rank)


def _pause(group: list[str], length_s: float, *, rank: int) -> UnscheduledFault:
    label = "-".join(group[:MAX_NODES_IN_NAME])
    pause = {"kind": "pause", "target": group, "head_start": duration_text(HEAD_START_S)}
    return UnscheduledFault(f"pause-{label}", pause, length_s + HEAD_START_S, rank)


def _crash_faults(nodes: Sequence[str], promises: Collection[str]) -> Iterator[UnscheduledFault]:
    """Yield crashes of the first node, of the last node, and twice of all nodes, as far as the promises allow."""
    if "no-durability" in promises:
        return
    yield UnscheduledFault(f"crash-{nodes[0]}", {"kind": "crash", "target": nodes[0]}, FAILOVER_S / 2, rank=3)
    if len(nodes) > 1:
        yield UnscheduledFault(f"crash-{nodes[-1]}", {"kind": "crash", "target": nodes[-1]}, QUICK_RESTART_S, rank=6)

    crash_all = {"kind": "crash", "target": "all"}
    yield UnscheduledFault("crash-all", crash_all, QUICK_RESTART_S, rank=0)
    if "no-fsync" in promises:
        yield UnscheduledFault("crash-all-again", crash_all, QUICK_RESTART_S, rank=0)
    else:
        yield UnscheduledFault("power-cut", crash_all | {"disk": POWER_CUT}, QUICK_RESTART_S, rank=0)


def _rounded_duration_text(seconds: float) -> str:
    return duration_text(round(seconds, 3))
