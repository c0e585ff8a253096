"""Translates the Maelstrom options of `chaosctl test` into an experiment file.

Most defaults are Maelstrom's, and docs/maelstrom-node.md lists the differences. Unlike Maelstrom's random nemesis, each
fault gets a fixed window, so that every kind happens at least once. Only the lengths are random. The last fault lasts
until the workload ends, so that later traffic cannot accidentally repair what a node has missed.

A *nemesis* is Maelstrom's word for a kind of fault. With two faults, the time limit is divided like this:

    | gap | window of A | gap | window of B | gap | window of A | gap | window of B |
    |---------------- round 1 --------------|---------------- round 2 --------------|
"""

from dataclasses import dataclass
from math import ceil

from chaosctl.errors import BadInput
from chaosctl.experiment.service import CHECKS
from chaosctl.experiment.suggestions import unknown
from chaosctl.experiment.values import TomlTable, duration_text, parse_duration, toml_key, toml_text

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

OPTIONAL: dict[str, dict[str, TomlTable]] = {
    "lin-kv": {"cas": {"cas": 0.0}},
    "kafka": {key: {"commits": False} for key in ("commit_offsets", "list_committed_offsets")},
}
"""Operations that a program may lack, and the options of the workload that leave them out."""

ROUNDING_TOLERANCE = 1.0001
"""Lets windows that fill the time limit exactly fit in spite of floating-point error."""

NEMESES = ("pause", "kill", "partition")

MAX_INTERVAL_S = 10.0
"""The longest default window."""

MAX_TIMEOUT_S = 5.0
"""The longest client timeout, except for lin-kv."""

MIN_NODES_FOR_GROUPS = 3
"""With fewer nodes, a minority is empty, and there is no ring."""

LENGTH_FACTORS = (1.05, 1.3)
"""The range of a fault's random length, relative to its window."""

WITH_FINAL_READS = frozenset({"broadcast", "g-set", "g-counter", "pn-counter", "lin-kv", "bank", "kafka"})
"""Workloads that end with a read through every node. The others get a grace period instead."""

RATE_PER_NODE = 10.0
"""Default number of operations per second and node."""

BURSTS_PER_SECOND = 10.0
"""Operations start in bursts, because only concurrent operations can conflict."""

RESTART_SHARES = (0.0, 0.05, 0.15, 0.35)
"""Times of the quick restarts, as shares of the window. The gaps grow to suit clocks of any resolution."""

OUTAGE_SHARE = 0.55
"""Start of the long outage, as a share of the window."""

MAX_QUICK_RESTART_S = 0.1

MIN_KILL_GAP_S = 0.1
"""A node must be up before it can be killed again. Short windows use a sixth of their length instead."""


@dataclass(frozen=True)
class Options:
    """The options of `chaosctl test`. Durations are in seconds. Names are not yet validated."""

    workload: str
    command: list[str]
    nodes: list[str]
    time_limit: float
    rate: float | None
    latency: float
    distribution: str
    nemeses: list[str]
    interval: float | None
    clients: int
    availability: str | None
    settle: float | None
    recovery_timeout: float | None
    models: list[str]
    workload_options: TomlTable
    without: list[str]


def experiment_text(options: Options) -> str:
    """Return the experiment as TOML. Raises BadInput for invalid options."""
    if options.workload not in WORKLOADS:
        raise BadInput(f"--workload: {unknown('workload of Maelstrom', options.workload, WORKLOADS)}")
    parts: list[tuple[str, TomlTable]] = [
        ("", _top_level(options)),
        ("[system]", {"command": options.command, "nodes": options.nodes}),
        ("[network]", {"latency": _latency(options)}),
        ("[[network.links]]", {"from": "clients", "latency": {"distribution": "constant", "mean": "0s"}}),
        ("[[network.links]]", {"to": "clients", "latency": {"distribution": "constant", "mean": "0s"}}),
        ("[workload]", _workload(options)),
    ]
    if workload_options := _workload_options(options):
        parts.append(("[workload.options]", workload_options))
    parts += [("[[faults]]", fault) for fault in _faults(options)]
    parts.append(("[expect]", {"verdict": "pass", "checks": _checks(options)}))
    if options.availability is not None:
        threshold = {"metric": "availability", "min": _parse_availability(options.availability)}
        parts.append(("[[expect.thresholds]]", threshold))
    return "\n".join(_table(header, table) for header, table in parts)


def seconds(option: str, text: str, unit: str) -> float:
    """Parse the value of `option` as a duration. A bare number is in `unit`. Raises BadInput."""
    has_unit = text.strip()[-1:].isalpha()
    try:
        return parse_duration(text if has_unit else text.strip() + unit)
    except ValueError as error:
        raise BadInput(f"{option}: {error}") from error


def _table(header: str, table: TomlTable) -> str:
    lines = [header] if header else []
    lines += [f"{toml_key(key)} = {toml_text(value)}" for key, value in table.items()]
    return "\n".join(lines) + "\n"


def _top_level(options: Options) -> TomlTable:
    table: TomlTable = {"name": f"test-{options.workload}", "duration": duration_text(options.time_limit)}
    if options.workload == "broadcast":
        table["highlight"] = ["messages-per-operation"]
    table["grace"] = duration_text(0 if options.workload in WITH_FINAL_READS else _timeout(options) + 1)
    if options.settle is not None:
        table["settle"] = duration_text(options.settle)
    if options.recovery_timeout is not None:
        table["recovery_timeout"] = duration_text(options.recovery_timeout)
    return table


def _latency(options: Options) -> TomlTable:
    mean = duration_text(options.latency)
    match options.distribution:
        case "uniform":
            return {"distribution": "uniform", "min": "0s", "max": duration_text(2 * options.latency)}
        case "constant" | "exponential":
            return {"distribution": options.distribution, "mean": mean}
        case other:
            problem = unknown("distribution", other, ("constant", "uniform", "exponential"))
            raise BadInput(f"--latency-dist: {problem}")


def _kind(options: Options) -> str:
    return "key-value" if options.workload == "lin-kv" else options.workload


def _workload(options: Options) -> TomlTable:
    table = {"kind": _kind(options), "clients": options.clients, "rate": _rate(options), "burst": _burst(options)}
    table["max_clients"] = options.clients  # Programs for Maelstrom rely on its --concurrency.
    table["timeout"] = duration_text(_timeout(options))
    if "kill" in options.nemeses:
        table["hang_up"] = True
    return table


def _workload_options(options: Options) -> TomlTable:
    table = dict(options.workload_options)
    if options.workload == "lin-kv":
        table["in_a_row"] = _burst(options)  # A whole burst goes to one key, so that its operations conflict.
    for operation in options.without:
        table |= _options_without(options.workload, operation)
    return table


def _options_without(workload: str, operation: str) -> TomlTable:
    """Return the workload options that disable an operation. Raises BadInput if it is not optional."""
    optional = OPTIONAL.get(workload, {})
    if not optional:
        raise BadInput(f"--without: clients of {workload} need all its operations.")
    if operation not in optional:
        raise BadInput(f"--without: {unknown('optional operation', operation, tuple(optional))}")
    return optional[operation]


def _rate(options: Options) -> float:
    return RATE_PER_NODE * len(options.nodes) if options.rate is None else options.rate


def _burst(options: Options) -> int:
    """Return how many operations start together: one for each node, if the rate is high enough."""
    at_this_rate = max(1, round(_rate(options) / BURSTS_PER_SECOND))
    return min(at_this_rate, options.clients, len(options.nodes))


def _timeout(options: Options) -> float:
    """Return the client timeout in seconds. It is short enough for a client to retry between two faults."""
    minimum = max(10 * options.latency, 1.0)
    if options.workload == "lin-kv":
        return minimum
    gap = round(_interval(options, _untimed_faults(options)), 3)
    return min(MAX_TIMEOUT_S, max(minimum, gap))


def _checks(options: Options) -> list[str]:
    return list(CHECKS.get(_kind(options), options.models))


def _faults(options: Options) -> list[TomlTable]:
    """Schedule the faults in turn, with equally long gaps, for as many rounds as fit.

    The last window ends with the workload.
    """
    faults = _untimed_faults(options)
    if not faults:
        return []
    interval = _interval(options, faults)
    slots = 2 * len(faults)  # Each fault has a gap and a window.
    round_s = slots * interval
    available_s = options.time_limit * ROUNDING_TOLERANCE
    if round_s > available_s:
        names = ", ".join(fault["name"] for fault in faults)
        raise BadInput(
            f"--nemesis-interval: {names} take {duration_text(interval)} each,"
            f" with pauses of the same length. Use --time-limit {round_s:g} or more."
        )

    slot_s = round(interval, 3)
    rounds = int(available_s / (round_s or 1))
    first_round_at_s = max(0.0, options.time_limit - rounds * slots * slot_s)

    tables: list[TomlTable] = []
    for number, fault in enumerate(faults):
        begin = round(first_round_at_s + (2 * number + 1) * slot_s, 3)
        window = _Window(begin, length=slot_s, every=duration_text(slots * slot_s))
        if fault["kind"] == "crash":
            tables += _timed_crashes(fault, window)
        else:
            tables.append(_timed_fault(fault, window))
    return tables


def _untimed_faults(options: Options) -> list[TomlTable]:
    """Return the faults in order, without times. The last one affects a single node."""
    if invalid := [name for name in options.nemeses if name not in NEMESES]:
        raise BadInput(f"--nemesis: {unknown('nemesis', invalid[0], NEMESES)}")
    wanted = [nemesis for nemesis in NEMESES if nemesis in options.nemeses]
    return [fault for nemesis in wanted for fault in _nemesis_faults(nemesis, len(options.nodes))]


def _interval(options: Options, faults: list[TomlTable]) -> float:
    """Return the length in seconds of a window, and of the gap between two windows."""
    if options.interval or not faults:
        return options.interval or MAX_INTERVAL_S
    rounds = ceil(options.time_limit / (2 * len(faults) * MAX_INTERVAL_S))
    return options.time_limit / (2 * len(faults) * rounds)


@dataclass(frozen=True)
class _Window:
    """A fault's recurring window: it starts at `begin` seconds, lasts `length` seconds, and has the period `every`."""

    begin: float
    length: float
    every: str


def _timed_fault(fault: TomlTable, window: _Window) -> TomlTable:
    """Return the fault with a random length that covers at least its window."""
    lengths = _somewhat_longer_than(window.length)
    return fault | {"at": duration_text(window.begin), "every": window.every, "duration": lengths}


def _timed_crashes(fault: TomlTable, window: _Window) -> list[TomlTable]:
    """Fill a window with several quick restarts and one long outage.

    Quick restarts expose IDs that are derived from the start time. The outage exposes senders that stop retrying.
    """

    def crash_at(offset_s: float, downtime: TomlTable) -> TomlTable:
        at = duration_text(round(window.begin + offset_s, 3))
        return fault | {"every": window.every, "at": at, "restart_after": downtime}

    min_gap_s = min(MIN_KILL_GAP_S, window.length / 6)
    shortest_gap_s = RESTART_SHARES[1] * window.length
    short_downtime = _random_range(0.0, min(MAX_QUICK_RESTART_S, shortest_gap_s / 2))

    crashes = []
    for number, share in enumerate(RESTART_SHARES):
        restart = crash_at(max(share * window.length, number * min_gap_s), short_downtime)
        restart["name"] = f"{fault['name']}-restarted-{number + 1}"
        crashes.append(restart)

    outage_at_s = max(OUTAGE_SHARE * window.length, len(RESTART_SHARES) * min_gap_s)
    crashes.append(crash_at(outage_at_s, _somewhat_longer_than(window.length - outage_at_s)))
    return crashes


def _somewhat_longer_than(length_s: float) -> TomlTable:
    low, high = LENGTH_FACTORS
    return _random_range(low * length_s, high * length_s)


def _random_range(low: float, high: float) -> TomlTable:
    return {"random": [duration_text(round(low, 3)), duration_text(round(high, 3))]}


def _nemesis_faults(nemesis: str, nodes: int) -> list[TomlTable]:
    """Return the faults of a nemesis. "kill" also kills all nodes, so that no node's recovery goes untested."""
    if nemesis == "kill":
        return [
            {"name": "all-killed", "kind": "crash", "target": "all"},
            {"name": "one-killed", "kind": "crash", "target": "random"},
        ]
    if nemesis == "pause":
        return [{"name": "pause", "kind": "pause", "target": "random"}]
    isolation = {"name": "one-alone", "kind": "partition", "shape": "isolate", "target": "random"}
    if nodes < MIN_NODES_FOR_GROUPS:
        return [isolation]
    halves: TomlTable = {"name": "halves", "kind": "partition", "groups": [["minority"], ["rest"]]}
    return [halves, {"name": "majorities-ring", "kind": "partition", "shape": "ring"}, isolation]


def _parse_availability(text: str) -> float:
    if text == "total":
        return 1.0
    try:
        share = float(text)
    except ValueError:
        share = -1.0
    if not 0 <= share <= 1:
        raise BadInput(f'--availability: must be "total" or a share from 0 to 1, not {text}')
    return share
