"""Translates the Maelstrom options of `chaosctl test` into an experiment file.

Maelstrom is Jepsen's workbench for toy distributed systems. A user who has written a node for it can keep the command
line:

    chaosctl test -w broadcast --bin ./node.py --node-count 5 --nemesis partition

The result is ordinary TOML, which `--print` shows and which then runs like any other experiment. Most defaults are
Maelstrom's, and docs/reference/maelstrom.md lists the differences. nemeses.py makes the faults for `--nemesis`.
"""

from contextlib import suppress
from dataclasses import dataclass

from chaosctl.experiment.guarantees import DEFAULT_CHECKS
from chaosctl.experiment.nemeses import default_slot_s, schedule_faults, untimed_faults
from chaosctl.experiment.suggestions import unknown_name_text
from chaosctl.experiment.values import TomlTable, duration_text, parse_share, toml_assignments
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

LEVEL_BY_ELLE_NAME = {
    "PL-1": "read-uncommitted",
    "PL-2": "read-committed",
    "PL-2.99": "repeatable-read",
    "PL-SI": "snapshot-isolation",
    "PL-3": "serializable",
    "conflict-serializable": "serializable",
    "strong-session-PL-1": "strong-session-read-uncommitted",
    "strong-session-PL-2": "strong-session-read-committed",
    "strong-PL-1": "strong-read-uncommitted",
    "strong-PL-2": "strong-read-committed",
    "PL-SS": "strict-serializable",
    "strong-serializable": "strict-serializable",
}
"""The other names that Maelstrom's checker Elle has for our isolation levels, in its `elle.consistency-model`."""

MIN_CLIENT_TIMEOUT_S = 1.0

MIN_LATENCIES_PER_TIMEOUT = 10
"""An operation may need several round trips between the nodes."""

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
    """How long each fault lasts, and also the interval between two faults."""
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

    faults = untimed_faults(options.nemeses, len(options.nodes))
    timed_faults = schedule_faults(faults, _nemesis_interval_s(options), options.time_limit_s)
    sections += [_section("[[faults]]", fault) for fault in timed_faults]

    # Only the txn workloads have no fixed checks. As in Maelstrom, --consistency-models applies to them alone.
    checks = DEFAULT_CHECKS.get(_workload_kind(options), _isolation_levels(options))
    sections.append(_section("[expect]", {"verdict": "pass", "checks": checks}))
    if options.availability is not None:
        threshold = {"metric": "availability", "min": _parse_availability(options.availability)}
        sections.append(_section("[[expect.thresholds]]", threshold))
    return "\n\n".join("\n".join(lines) for lines in sections) + "\n"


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
        "sticky": True,  # As in Maelstrom.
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


def _isolation_levels(options: MaelstromOptions) -> list[str]:
    levels = (LEVEL_BY_ELLE_NAME.get(model, model) for model in options.consistency_models)
    return list(dict.fromkeys(levels))


def _rate(options: MaelstromOptions) -> float:
    return DEFAULT_RATE_PER_NODE * len(options.nodes) if options.rate is None else options.rate


def _burst_size(options: MaelstromOptions) -> int:
    """Return how many operations start together: one for each node, if the rate is high enough."""
    size_at_rate = max(1, round(_rate(options) / BURSTS_PER_SECOND))
    return min(size_at_rate, options.clients, len(options.nodes))


def _client_timeout_s(options: MaelstromOptions) -> float:
    """Return how long a client waits for an answer.

    A client whose request a fault has lost should try again before the next fault starts. So the timeout is as long as
    the interval between two faults, within the limits above. lin-kv always gets the lower limit.
    """
    minimum_s = max(MIN_LATENCIES_PER_TIMEOUT * options.latency_s, MIN_CLIENT_TIMEOUT_S)
    if options.workload == "lin-kv":
        return minimum_s
    interval_s = round(_nemesis_interval_s(options), 3)
    return min(MAX_CLIENT_TIMEOUT_S, max(minimum_s, interval_s))


def _nemesis_interval_s(options: MaelstromOptions) -> float:
    """Return how long each fault lasts, which is also the interval between two faults."""
    faults = untimed_faults(options.nemeses, len(options.nodes))
    return options.nemesis_interval_s or default_slot_s(len(faults), options.time_limit_s)


def _parse_availability(text: str) -> float:
    if text == "total":
        return 1.0
    with suppress(ValueError):
        share = float(str(parse_share(text)))
        if 0 <= share <= 1:
            return share
    raise BadInput(f'--availability: must be "total" or a ratio such as 0.95 or 95%, not {text}')
