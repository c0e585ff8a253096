"""Translates the Maelstrom options of `chaosctl test` into an experiment file.

Maelstrom is Jepsen's workbench for toy distributed systems. A user who has written a node for it can keep the command
line:

    chaosctl test -w broadcast --bin ./node.py --node-count 5 --nemesis partition

The result is ordinary TOML, which `--print` shows and which then runs like any other experiment. Most defaults are
Maelstrom's, and docs/maelstrom-node.md lists the differences.

A *nemesis* is Maelstrom's word for a kind of fault: pause, kill or partition. Maelstrom applies them at random. Here,
each fault gets a fixed window, so that every kind happens at least once, and only the lengths are random. The time
limit is divided into *slots* of equal length. Each slot is either the *window* of a fault or a *gap* in which the
system can recover. With two faults:

    | gap | window of A | gap | window of B | gap | window of A | gap | window of B |
    |---------------- round 1 --------------|---------------- round 2 --------------|

The last fault lasts until the workload ends, so that later traffic cannot accidentally repair what a node has missed.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import ceil
from typing import NamedTuple

from chaosctl.experiment.services.workloads import DEFAULT_CHECKS
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.experiment.values import TomlTable, duration_text, parse_duration, parse_share, toml_assignments
from chaosctl.support.errors import BadInput

WORKLOADS = (
    "bank",
    "echo",
    "unique-ids",
    "broadcast",
    "g-set",
    "g-counter",
    "pn-counter",
    "kafka",
    "lin-kv",
    "txn-list-append",
    "txn-rw-register",
)
"""Maelstrom's workloads and a bank. Experiment files call them the same, except for lin-kv."""

OPTIONAL_OPERATIONS: dict[str, dict[str, TomlTable]] = {
    "lin-kv": {"cas": {"cas": 0.0}},
    "kafka": {"commit_offsets": {"commits": False}, "list_committed_offsets": {"commits": False}},
}
"""The operations that `--without` accepts for each workload, with the `[workload.options]` that turn them off."""

MIN_CLIENT_TIMEOUT_S = 1.0

MIN_LATENCIES_PER_TIMEOUT = 10

MAX_CLIENT_TIMEOUT_S = 5.0
"""Does not apply to lin-kv."""

WORKLOADS_WITH_FINAL_READS = frozenset({"broadcast", "g-set", "g-counter", "pn-counter", "lin-kv", "bank", "kafka"})
"""Workloads that end with a read through every node, after all faults have ended."""

DEFAULT_RATE_PER_NODE = 10.0
"""Operations per second."""

BURSTS_PER_SECOND = 10.0
"""Operations start in bursts, because only concurrent operations can conflict."""


@dataclass(frozen=True)
class MaelstromOptions:
    """The options of `chaosctl test`. Names are not yet validated, and None asks for the default."""

    workload: str
    command: list[str]
    nodes: list[str]
    time_limit_s: float
    rate: float | None
    latency_s: float
    distribution: str
    """The distribution of the latency."""
    nemeses: list[str]
    """The kinds of faults: "pause", "kill" or "partition"."""
    nemesis_interval_s: float | None
    """How long each fault lasts, and also the gap between two faults."""
    clients: int
    availability: str | None
    """The required share of successful operations, such as "0.95" or "total"."""
    settle_s: float | None
    """Idle time between the workload and the final reads."""
    recovery_timeout_s: float | None
    """How long chaosctl waits, after the faults, until every node serves again."""
    consistency_models: list[str]
    """The checks of a transactional workload."""
    workload_options: TomlTable
    omitted_operations: list[str]
    """The operations in `--without`, which clients must not send."""


def experiment_text(options: MaelstromOptions) -> str:
    """Return the experiment as TOML. Raises BadInput for invalid options."""
    if options.workload not in WORKLOADS:
        raise BadInput(f"--workload: {unknown_name_text('workload of Maelstrom', options.workload, WORKLOADS)}")

    no_latency = {"distribution": "constant", "mean": "0s"}  # `--latency` applies only between nodes, not to clients.
    sections = [
        toml_assignments(_top_level_table(options)),
        _section("[system]", {"command": options.command, "nodes": options.nodes}),
        _section("[network]", {"latency": _latency_table(options)}),
        _section("[[network.links]]", {"from": "clients", "latency": no_latency}),
        _section("[[network.links]]", {"to": "clients", "latency": no_latency}),
        _section("[workload]", _workload_table(options)),
    ]
    if workload_options := _workload_options(options):
        sections.append(_section("[workload.options]", workload_options))

    faults = _untimed_faults(options.nemeses, len(options.nodes))
    timed_faults = _schedule_faults(faults, _nemesis_interval_s(options), options.time_limit_s)
    sections += [_section("[[faults]]", fault) for fault in timed_faults]

    # Only the txn workloads have no fixed checks. As in Maelstrom, --consistency-models applies to them alone.
    checks = DEFAULT_CHECKS.get(_workload_kind(options), options.consistency_models)
    sections.append(_section("[expect]", {"verdict": "pass", "checks": checks}))
    if options.availability is not None:
        threshold = {"metric": "availability", "min": _parse_availability(options.availability)}
        sections.append(_section("[[expect.thresholds]]", threshold))
    return "\n\n".join("\n".join(lines) for lines in sections) + "\n"


def parse_seconds(option: str, text: str, default_unit: str = "s") -> float:
    """Parse the value of `option` as a duration, which may be a bare number. Raises BadInput."""
    has_unit = text.strip()[-1:].isalpha()
    try:
        return parse_duration(text if has_unit else text.strip() + default_unit)
    except ValueError as error:
        raise BadInput(f"{option}: {error}") from error


# The tables of the file.


def _section(header: str, table: TomlTable) -> list[str]:
    return [header, *toml_assignments(table)]


def _top_level_table(options: MaelstromOptions) -> TomlTable:
    table: TomlTable = {"name": f"test-{options.workload}", "duration": duration_text(options.time_limit_s)}
    if options.workload == "broadcast":
        table["highlight"] = ["messages-per-operation"]
    table["grace"] = duration_text(_grace_s(options))
    if options.settle_s is not None:
        table["settle"] = duration_text(options.settle_s)
    if options.recovery_timeout_s is not None:
        table["recovery_timeout"] = duration_text(options.recovery_timeout_s)
    return table


def _grace_s(options: MaelstromOptions) -> float:
    """Return how long clients go on sending operations after the faults have ended."""
    if options.workload in WORKLOADS_WITH_FINAL_READS:
        return 0
    # A client may still wait for a whole timeout when the last fault ends. It then has a second for new operations.
    return _client_timeout_s(options) + 1


def _latency_table(options: MaelstromOptions) -> TomlTable:
    match options.distribution:
        case "uniform":  # From 0 to twice the latency, so that the latency is the mean.
            return {"distribution": "uniform", "min": "0s", "max": duration_text(2 * options.latency_s)}
        case "constant" | "exponential":
            return {"distribution": options.distribution, "mean": duration_text(options.latency_s)}
        case other:
            problem = unknown_name_text("distribution", other, ("constant", "uniform", "exponential"))
            raise BadInput(f"--latency-dist: {problem}")


def _workload_table(options: MaelstromOptions) -> TomlTable:
    table = {
        "kind": _workload_kind(options),
        "clients": options.clients,
        "rate": _rate(options),
        "burst": _burst_size(options),
        "max_clients": options.clients,  # Maelstrom never adds clients beyond --concurrency, and programs rely on that.
        "timeout": duration_text(_client_timeout_s(options)),
    }
    if "kill" in options.nemeses:
        table["hang_up"] = True  # Clients notice at once that their node was killed.
    return table


def _workload_kind(options: MaelstromOptions) -> str:
    return "key-value" if options.workload == "lin-kv" else options.workload


def _workload_options(options: MaelstromOptions) -> TomlTable:
    table = dict(options.workload_options)
    if options.workload == "lin-kv":
        table["in_a_row"] = _burst_size(options)  # A whole burst goes to one key, so that its operations conflict.
    for operation in options.omitted_operations:
        table |= _options_without(options.workload, operation)
    return table


def _options_without(workload: str, operation: str) -> TomlTable:
    """Return the workload options that disable an operation. Raises BadInput if it is not optional."""
    options_by_operation = OPTIONAL_OPERATIONS.get(workload)
    if options_by_operation is None:
        raise BadInput(f"--without: clients of {workload} need all its operations.")
    if operation not in options_by_operation:
        raise BadInput(f"--without: {unknown_name_text('optional operation', operation, tuple(options_by_operation))}")
    return options_by_operation[operation]


def _rate(options: MaelstromOptions) -> float:
    return DEFAULT_RATE_PER_NODE * len(options.nodes) if options.rate is None else options.rate


def _burst_size(options: MaelstromOptions) -> int:
    """Return how many operations start together: one for each node, if the rate is high enough."""
    size_at_rate = max(1, round(_rate(options) / BURSTS_PER_SECOND))
    return min(size_at_rate, options.clients, len(options.nodes))


def _client_timeout_s(options: MaelstromOptions) -> float:
    """Return how long a client waits for an answer.

    A client whose request a fault has lost should try again before the next fault starts. So the timeout is as long as
    the gap between two faults, within the limits above. lin-kv always gets the lower limit.
    """
    minimum_s = max(MIN_LATENCIES_PER_TIMEOUT * options.latency_s, MIN_CLIENT_TIMEOUT_S)
    if options.workload == "lin-kv":
        return minimum_s
    gap_s = round(_nemesis_interval_s(options), 3)
    return min(MAX_CLIENT_TIMEOUT_S, max(minimum_s, gap_s))


def _nemesis_interval_s(options: MaelstromOptions) -> float:
    """Return how long each fault lasts, which is also the gap between two faults."""
    faults = _untimed_faults(options.nemeses, len(options.nodes))
    return options.nemesis_interval_s or _default_slot_s(len(faults), options.time_limit_s)


def _parse_availability(text: str) -> float:
    if text == "total":
        return 1.0
    with suppress(ValueError):
        share = float(str(parse_share(text)))
        if 0 <= share <= 1:
            return share
    raise BadInput(f'--availability: must be "total" or a share such as 0.95 or 95%, not {text}')


# The faults of the nemeses, and their windows.

NEMESES = ("pause", "kill", "partition")
"""In the order in which their faults happen."""

SLOTS_PER_FAULT = 2
"""A gap and a window."""

MAX_DEFAULT_SLOT_S = 10.0
"""The longest slot without `--nemesis-interval`. A longer time limit gets more rounds instead."""

ROUNDING_TOLERANCE = 1.0001
"""Lets windows that fill the time limit exactly fit in spite of floating-point error."""

MIN_NODES_FOR_GROUPS = 3
"""With fewer nodes, a minority is empty, and there is no ring."""

OVERRUN_FACTORS = (1.05, 1.3)
"""The range of a fault's random length, relative to its window.

Both factors are above 1, so a fault reaches a little into the next gap. The last fault is thus still active when the
workload ends.
"""


class _Window(NamedTuple):
    """The time of one fault, which recurs in each round."""

    start_s: float
    length_s: float
    period_s: float


def _untimed_faults(nemeses: Sequence[str], node_count: int) -> list[TomlTable]:
    """Return the faults of these nemeses in the order of NEMESES. Raises BadInput for an unknown name."""
    for name in nemeses:
        if name not in NEMESES:
            raise BadInput(f"--nemesis: {unknown_name_text('nemesis', name, NEMESES)}")

    faults = []
    for nemesis in NEMESES:
        if nemesis in nemeses:
            faults += _faults_of(nemesis, node_count)
    return faults


def _default_slot_s(fault_count: int, time_limit_s: float) -> float:
    """Return the longest slot with which a whole number of rounds fills the time limit."""
    if fault_count == 0:
        return MAX_DEFAULT_SLOT_S
    slots_per_round = SLOTS_PER_FAULT * fault_count
    rounds = max(1, ceil(time_limit_s / (slots_per_round * MAX_DEFAULT_SLOT_S)))
    return time_limit_s / (slots_per_round * rounds)


def _schedule_faults(faults: list[TomlTable], slot_s: float, time_limit_s: float) -> list[TomlTable]:
    """Give each fault its window, for as many rounds as fit. Raises BadInput if not even one round does."""
    slots_per_round = SLOTS_PER_FAULT * len(faults)
    round_s = slots_per_round * slot_s
    available_s = time_limit_s * ROUNDING_TOLERANCE
    if round_s > available_s:
        names = ", ".join(fault["name"] for fault in faults)
        raise BadInput(
            f"--nemesis-interval: {names} take {duration_text(slot_s)} each,"
            f" with pauses of the same length. Use --time-limit {round_s:g} or more."
        )

    rounds = int(available_s / round_s) if round_s else 0  # The loader rejects a time limit of 0.
    slot_s = round(slot_s, 3)  # Whole milliseconds keep the file readable.
    # Spare time comes first, so that the last window ends with the workload.
    first_round_at_s = max(0.0, time_limit_s - rounds * slots_per_round * slot_s)

    tables: list[TomlTable] = []
    for index, fault in enumerate(faults):
        slots_before = SLOTS_PER_FAULT * index + 1  # Those of the earlier faults, and this fault's own gap.
        start_s = round(first_round_at_s + slots_before * slot_s, 3)
        window = _Window(start_s, length_s=slot_s, period_s=slots_per_round * slot_s)
        if fault["kind"] == "crash":
            tables += _timed_crashes(fault, window)
        else:
            tables.append(_timed_fault(fault, window))
    return tables


def _faults_of(nemesis: str, node_count: int) -> list[TomlTable]:
    """Return the faults of a nemesis. "kill" also kills all nodes, so that no node's recovery goes untested."""
    if nemesis == "kill":
        return [
            {"name": "all-killed", "kind": "crash", "target": "all"},
            {"name": "one-killed", "kind": "crash", "target": "random"},
        ]
    if nemesis == "pause":
        return [{"name": "pause", "kind": "pause", "target": "random"}]

    isolation = {"name": "one-alone", "kind": "partition", "shape": "isolate", "target": "random"}
    if node_count < MIN_NODES_FOR_GROUPS:
        return [isolation]
    return [
        {"name": "halves", "kind": "partition", "groups": [["minority"], ["rest"]]},
        {"name": "majorities-ring", "kind": "partition", "shape": "ring"},
        isolation,
    ]


def _timed_fault(fault: TomlTable, window: _Window) -> TomlTable:
    """Return the fault with a random length that covers at least its window."""
    return fault | {
        "at": duration_text(window.start_s),
        "every": duration_text(window.period_s),
        "duration": _slightly_longer_than(window.length_s),
    }


def _slightly_longer_than(length_s: float) -> TomlTable:
    low, high = OVERRUN_FACTORS
    return _random_range(low * length_s, high * length_s)


def _random_range(low_s: float, high_s: float) -> TomlTable:
    return {"random": [duration_text(round(low_s, 3)), duration_text(round(high_s, 3))]}


# The window of a crash holds several kills.

QUICK_RESTART_POSITIONS = (0.0, 0.05, 0.15, 0.35)
"""Times of the quick restarts, as shares of the window.

A node that builds IDs from its start time repeats them if it starts twice within one tick of its clock. We do not know
how coarse that clock is, so the times between the restarts differ.
"""

OUTAGE_POSITION = 0.55
"""Start of the long outage, as a share of the window."""

MAX_QUICK_DOWNTIME_S = 0.1

MIN_KILL_SPACING_S = 0.1
"""The least time between two kills, because a node must be up before it can be killed again."""


def _timed_crashes(fault: TomlTable, window: _Window) -> list[TomlTable]:
    """Fill a window with several quick restarts and one long outage.

    Quick restarts expose IDs that are derived from the start time. The outage exposes senders that stop retrying.
    In a window of 10 s, the quick restarts come after 0, 0.5, 1.5 and 3.5 s, and the outage starts after 5.5 s.
    """

    def crash_at(offset_s: float, downtime: TomlTable) -> TomlTable:
        at = duration_text(round(window.start_s + offset_s, 3))
        return fault | {"every": duration_text(window.period_s), "at": at, "restart_after": downtime}

    # A short window must hold all five kills too. At a sixth of its length apart, they leave a third for the outage.
    min_spacing_s = min(MIN_KILL_SPACING_S, window.length_s / 6)
    # The first two kills are the closest. A node is down for at most half of that time, and has the rest to start.
    first_spacing_s = QUICK_RESTART_POSITIONS[1] * window.length_s
    short_downtime = _random_range(0.0, min(MAX_QUICK_DOWNTIME_S, first_spacing_s / 2))

    crashes = []
    for index, position in enumerate(QUICK_RESTART_POSITIONS):
        restart = crash_at(max(position * window.length_s, index * min_spacing_s), short_downtime)
        restart["name"] = f"{fault['name']}-restarted-{index + 1}"
        crashes.append(restart)

    outage_at_s = max(OUTAGE_POSITION * window.length_s, len(QUICK_RESTART_POSITIONS) * min_spacing_s)
    crashes.append(crash_at(outage_at_s, _slightly_longer_than(window.length_s - outage_at_s)))
    return crashes
