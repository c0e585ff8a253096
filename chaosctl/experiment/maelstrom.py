"""The experiment that a Maelstrom command line stands for: `chaosctl test` writes it as a file would have it.

Options are Maelstrom's (its core.clj), and most defaults (docs/your-system.md lists the differences). The window of
a fault is laid out beforehand, not drawn, so that each kind happens at least once: nothing passes because chance had
left a fault out. How long it holds there is drawn from the run's seed: nothing passes because all outages were equally
long. The last fault holds until the workload ends, and no operation follows but the final reads: what a node has missed
then, no later message repairs by chance.
"""

from dataclasses import dataclass
from math import ceil
from typing import Any

from chaosctl.errors import BadInput
from chaosctl.experiment.service import CHECKS
from chaosctl.experiment.suggestions import unknown
from chaosctl.experiment.values import duration_text, parse_duration, toml_key, toml_text

Tables = dict[str, Any]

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

OPTIONAL: dict[str, dict[str, Tables]] = {
    "lin-kv": {"cas": {"cas": 0.0}},
    "kafka": {key: {"commits": False} for key in ("commit_offsets", "list_committed_offsets")},
}
"""Operations that a program may lack, and the options of the workload that leave them out."""

NEMESES = ("pause", "kill", "partition")
LONGEST_INTERVAL = 10.0
LONGEST_TIMEOUT = 5.0
FEWEST_FOR_GROUPS = 3
"""With fewer nodes, a minority is empty, and there is no ring."""

HELD_SHARES = (1.05, 1.3)
"""A fault holds a bit longer than its window, drawn from between these shares of it."""

FINALLY_READ = frozenset({"broadcast", "g-set", "g-counter", "pn-counter", "lin-kv", "bank", "kafka"})
"""Workloads that end with a read through every node. The others go on for a while after the last fault."""

RATE_PER_NODE = 10.0
"""Operations per second and node where the command line does not say."""

BURSTS = 10.0
"""Operations start together in so many groups per second, or one by one at lower rates: conflicts need company."""

RESTART_SHARES = (0.0, 0.05, 0.15, 0.35)
"""Where in its window a node is killed and started again at once: at growing distances, for clocks coarse and fine."""

ABSENT_FROM = 0.55
"""From here on in that window it is away."""

SOON = 0.1
"""At once: so many seconds later at most."""

APART = 0.1
"""So many seconds are between two kills, or a sixth of a shorter window: what is not yet up again can't be killed."""


@dataclass(frozen=True)
class Options:
    """What the command line said; durations in seconds, words as they were written."""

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
    workload_options: Tables
    without: list[str]


def experiment_text(options: Options) -> str:
    """Return the experiment file; raises BadInput for options that no file could mean."""
    if options.workload not in WORKLOADS:
        raise BadInput(f"--workload: {unknown('workload of Maelstrom', options.workload, WORKLOADS)}")
    run = {"name": f"test-{options.workload}", "duration": duration_text(options.time_limit)}
    if options.workload == "broadcast":
        run["description"] = "Look at messages-per-operation."
    run["grace"] = duration_text(0 if options.workload in FINALLY_READ else _timeout(options) + 1)
    if options.settle is not None:
        run["settle"] = duration_text(options.settle)
    if options.recovery_timeout is not None:
        run["recovery_timeout"] = duration_text(options.recovery_timeout)
    parts: list[tuple[str, Tables]] = [
        ("", run),
        ("[system]", {"command": options.command, "nodes": options.nodes}),
        ("[network]", {"latency": _latency(options)}),
        ("[[network.links]]", {"from": "clients", "latency": {"distribution": "constant", "mean": "0s"}}),
        ("[[network.links]]", {"to": "clients", "latency": {"distribution": "constant", "mean": "0s"}}),
        ("[workload]", _workload(options)),
    ]
    of_workload = options.workload_options | ({"in_a_row": _burst(options)} if options.workload == "lin-kv" else {})
    for operation in options.without:
        of_workload |= _left_out(options.workload, operation)
    if of_workload:
        parts.append(("[workload.options]", of_workload))
    parts += [("[[faults]]", fault) for fault in _faults(options)]
    parts.append(("[expect]", {"verdict": "pass", "checks": _checks(options)}))
    if options.availability is not None:
        parts.append(("[[expect.thresholds]]", {"metric": "availability", "min": _share(options.availability)}))
    return "\n".join(_table(header, table) for header, table in parts)


def seconds(option: str, text: str, unit: str) -> float:
    """Return a duration: with its own unit, or a bare number in Maelstrom's; raises BadInput."""
    try:
        return parse_duration(text if text.strip()[-1:].isalpha() else text.strip() + unit)
    except ValueError as error:
        raise BadInput(f"{option}: {error}") from error


def _table(header: str, table: Tables) -> str:
    lines = [f"{toml_key(key)} = {toml_text(value)}" for key, value in table.items()]
    return "\n".join(([header] if header else []) + lines) + "\n"


def _latency(options: Options) -> Tables:
    mean = duration_text(options.latency)
    match options.distribution:
        case "uniform":
            return {"distribution": "uniform", "min": "0s", "max": duration_text(2 * options.latency)}
        case "constant" | "exponential":
            return {"distribution": options.distribution, "mean": mean}
        case other:
            known = unknown("distribution", other, ("constant", "uniform", "exponential"))
            raise BadInput(f"--latency-dist: {known}")


def _kind(options: Options) -> str:
    return "key-value" if options.workload == "lin-kv" else options.workload


def _workload(options: Options) -> Tables:
    table = {"kind": _kind(options), "clients": options.clients, "rate": _rate(options), "burst": _burst(options)}
    table["max_clients"] = options.clients  # Programs for Maelstrom rely on its --concurrency.
    table["timeout"] = duration_text(_timeout(options))
    return table | ({"hang_up": True} if "kill" in options.nemeses else {})


def _left_out(workload: str, operation: str) -> Tables:
    """Return the options with which clients do not send an operation; raises BadInput where they must."""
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
    return min(options.clients, len(options.nodes), max(1, round(_rate(options) / BURSTS)))


def _timeout(options: Options) -> float:
    """Return Maelstrom's timeout, or less: who waits for what one fault lost must ask again before the next one."""
    least = max(10 * options.latency, 1.0)
    if options.workload == "lin-kv":
        return least
    return min(LONGEST_TIMEOUT, max(least, round(_interval(options, _kinds(options)), 3)))


def _checks(options: Options) -> list[str]:
    return list(CHECKS.get(_kind(options), options.models))


def _faults(options: Options) -> list[Tables]:
    """Return the faults, one window after another, each again after all the others while there is time.

    The last window ends with the workload.
    """
    faults = _kinds(options)
    round_trips, interval = 2 * len(faults), _interval(options, faults)
    if round_trips * interval > options.time_limit * 1.0001:
        raise BadInput(
            f"--nemesis-interval: {', '.join(fault['name'] for fault in faults)} take {duration_text(interval)} each,"
            f" with pauses of the same length. Use --time-limit {round_trips * interval:g} or more."
        )
    step = round(interval, 3)
    rounds = int(options.time_limit * 1.0001 / (round_trips * interval or 1))
    begin = max(0.0, options.time_limit - rounds * round_trips * step)
    tables: list[Tables] = []
    for number, fault in enumerate(faults):
        place = _Place(round(begin + (2 * number + 1) * step, 3), step, duration_text(round_trips * step))
        tables += _killed(fault, place) if fault["kind"] == "crash" else [_held(fault, place)]
    return tables


def _kinds(options: Options) -> list[Tables]:
    """Return the faults in their order, without their times; the last one hits a single node."""
    if wrong := [name for name in options.nemeses if name not in NEMESES]:
        raise BadInput(f"--nemesis: {unknown('nemesis', wrong[0], NEMESES)}")
    wanted = [nemesis for nemesis in NEMESES if nemesis in options.nemeses]
    return [fault for nemesis in wanted for fault in _of_kind(nemesis, len(options.nodes))]


def _interval(options: Options, faults: list[Tables]) -> float:
    """Return how long a fault's window is, and the gap before the next one; seconds."""
    if options.interval or not faults:
        return options.interval or LONGEST_INTERVAL
    rounds = ceil(options.time_limit / (2 * len(faults) * LONGEST_INTERVAL))
    return options.time_limit / (2 * len(faults) * rounds)


@dataclass(frozen=True)
class _Place:
    """Where in the run a fault's window is: it begins there, lasts a `step`, and comes again; seconds."""

    begin: float
    step: float
    every: str


def _held(fault: Tables, place: _Place) -> Tables:
    """Return a fault that holds for its window at least, how much longer is drawn from the run's seed."""
    lengths = _drawn(*(share * place.step for share in HELD_SHARES))
    return fault | {"at": duration_text(place.begin), "every": place.every, "duration": lengths}


def _killed(fault: Tables, place: _Place) -> list[Tables]:
    """Return quick restarts, at growing distances, and one long absence: each is what some node can't stand.

    Who begins anew in the same second, or ten, as before repeats the ids that hold that time; who is away for long
    misses what others gave up to send.
    """
    apart = min(APART, place.step / 6)
    kills = [max(share * place.step, number * apart) for number, share in enumerate((*RESTART_SHARES, ABSENT_FROM))]
    begins = [duration_text(round(place.begin + kill, 3)) for kill in kills]
    soon = _drawn(0.0, min(SOON, RESTART_SHARES[1] * place.step / 2))
    restarts = [
        {"name": f"{fault['name']}-restarted-{number}", "at": at, "restart_after": soon}
        for number, at in enumerate(begins[:-1], 1)
    ]
    rest = place.step - kills[-1]
    absence = {"at": begins[-1], "restart_after": _drawn(*(share * rest for share in HELD_SHARES))}
    return [fault | {"every": place.every} | table for table in [*restarts, absence]]


def _drawn(low: float, high: float) -> Tables:
    return {"random": [duration_text(round(low, 3)), duration_text(round(high, 3))]}


def _of_kind(nemesis: str, nodes: int) -> list[Tables]:
    """Return a nemesis's faults; all nodes are killed too, else a mistake of the one that was not hit passes."""
    if nemesis == "kill":
        every: Tables = {"name": "all-killed", "kind": "crash", "target": "all"}
        return [every, {"name": "one-killed", "kind": "crash", "target": "random"}]
    if nemesis == "pause":
        return [{"name": "pause", "kind": "pause", "target": "random"}]
    one = {"name": "one-alone", "kind": "partition", "shape": "isolate", "target": "random"}
    if nodes < FEWEST_FOR_GROUPS:
        return [one]
    halves: Tables = {"name": "halves", "kind": "partition", "groups": [["minority"], ["rest"]]}
    return [halves, {"name": "majorities-ring", "kind": "partition", "shape": "ring"}, one]


def _share(text: str) -> float:
    if text == "total":
        return 1.0
    try:
        share = float(text)
    except ValueError:
        share = -1.0
    if not 0 <= share <= 1:
        raise BadInput(f'--availability: must be "total" or a share from 0 to 1, not {text}')
    return share
