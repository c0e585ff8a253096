"""A `Plan` is an experiment resolved for one run: with its seed, pattern, role placement, workload and defaults.

The experiment holds what the file says. Defaults that depend on the pattern or the network are derived here, so that
the runner, the checks and the reports use the same values.

The system under test is a *pattern* (an algorithm written for chaosctl), the user's command, or one or more services.
Several properties give the lengths of a run's phases:

    | workload with faults | workload without faults | no requests | final reads of the data |
      experiment.duration    grace_s                   settle_s
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

from chaosctl.analysis.verdict.machine import SCRIPT_ORDER_KEY
from chaosctl.experiment.latency import typical_s
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.placement import NodesByRole, find_serving_nodes, place_roles
from chaosctl.experiment.timeouts import Timeouts
from chaosctl.experiment.validation.faults import POWER_CUT
from chaosctl.faults.targets import target_names
from chaosctl.node.pattern import Backend, BrokerSync, Pattern, server_of
from chaosctl.runner.workloads.application import ApplicationWorkload
from chaosctl.runner.workloads.workload import Workload
from chaosctl.services.servers.system import DEFAULT_FAILURE_TIMEOUT_S, LEADER_EVENTS, System, load_system
from chaosctl.support.errors import BadInput, Diagnostic
from chaosctl.support.units import to_ns
from chaosctl.support.user_code import is_user_file

MAX_SCRIPT_STALL_S = 0.005
"""The longest stall of a process that a scripted workload tolerates. A longer one could reorder its messages."""

DEFAULT_GRACE_S = 2.0
"""The default `grace` for any system other than a pattern, whose recovery time chaosctl does not know."""

DEFAULT_RECOVERY_TIMEOUT_S = 30.0
"""The default `recovery_timeout` for the user's nodes."""

RECOVERY_MARGIN = 3
"""A pattern's default `recovery_timeout` is this multiple of its recovery time."""

MIN_RECOVERY_TRIES = 8
"""The default `recovery_timeout` spans at least this many client timeouts."""

NEVER_NS = 2**62
"""A time that no run reaches."""


class TimeLimit(NamedTuple):
    """A time that delays must stay below, and its key in the experiment file ("" if chaosctl assumes the time)."""

    seconds: float
    key: str


@dataclass(frozen=True)
class Plan:
    """Everything that one run needs. The workload has state, so use each plan only once."""

    experiment: Experiment
    seed: int
    pattern: Pattern | None
    """None for a command or a service."""
    placement: NodesByRole
    serving_nodes: tuple[str, ...]
    """The nodes that clients talk to."""
    workload: Workload

    # The system under test.

    @property
    def nodes(self) -> tuple[str, ...]:
        return tuple(self.experiment.system.node_names())

    @property
    def system_class(self) -> type[System] | None:
        """The class that `service.kind` names, if any."""
        service = self.experiment.system.service
        return load_system(service.kind) if service is not None and service.kind else None

    @property
    def leader_events(self) -> tuple[str | None, str | None]:
        """The names of the events that start and end a leader's term. Both are None if leaders are unknown."""
        if self.pattern is not None:
            return self.pattern.leader_event, self.pattern.stepped_down_event
        system = self.experiment.system
        has_leader = self.system_class.has_leader() if self.system_class else system.has_leader_request
        return LEADER_EVENTS if has_leader else (None, None)

    @property
    def databases(self) -> dict[str, Backend]:
        """The kind of database server of each node that has one."""
        return self.pattern.servers(self.experiment.system.options, self.placement) if self.pattern else {}

    @property
    def broker_sync(self) -> BrokerSync | None:
        """The sync policy of the message broker, or None without a broker."""
        return self.pattern.broker(self.experiment.system.options) if self.pattern else None

    @property
    def server_kinds(self) -> list[str]:
        """The kinds of backend servers that the run starts."""
        kinds: set[str] = set(self.databases.values())
        if self.broker_sync:
            kinds.add("redis")
        return sorted(kinds)

    @property
    def servers_with_disk_faults(self) -> frozenset[str]:
        disk_faults = [fault for fault in self.experiment.faults if fault.kind == "disk"]
        targets = {name for fault in disk_faults for name in target_names(fault.target)}
        return frozenset(server_of(node) for node in self.databases) & targets

    @property
    def loses_power(self) -> bool:
        """Whether a fault cuts the power of a service."""
        has_power_cut = any(getattr(fault, "disk", None) == POWER_CUT for fault in self.experiment.faults)
        return has_power_cut and self.experiment.system.has_services

    # The phases of the run.

    @property
    def faults_end_ns(self) -> int:
        """The run time at which all faults end.

        A *stepwise* run waits for the system to recover after each fault, so it has no such time in advance.
        """
        return NEVER_NS if self.experiment.stepwise else to_ns(self.experiment.duration)

    @property
    def grace_s(self) -> float:
        """How long the workload continues after the last fault."""
        if self.experiment.grace is not None:
            return self.experiment.grace
        return self.pattern_recovery_s or DEFAULT_GRACE_S

    @property
    def recovery_timeout_s(self) -> float:
        """How long chaosctl waits at most for the system to recover."""
        if self.experiment.recovery_timeout is not None:
            return self.experiment.recovery_timeout
        # An attempt that gets no answer takes a whole client timeout, so leave time for several attempts.
        default_s = RECOVERY_MARGIN * self.pattern_recovery_s if self.pattern else DEFAULT_RECOVERY_TIMEOUT_S
        return max(default_s, MIN_RECOVERY_TRIES * self.experiment.workload.timeout)

    @property
    def pattern_recovery_s(self) -> float:
        """How long a pattern may need to recover from its last fault. Unknown for other systems, and therefore 0."""
        return self.pattern.grace + self.timeouts.extra_recovery_s if self.pattern else 0.0

    @property
    def settle_s(self) -> float:
        """The idle time between the grace period and the final reads."""
        if self.experiment.settle is not None:
            return self.experiment.settle
        return self.pattern_settle_s if self.pattern else self.workload.settle

    @property
    def pattern_settle_s(self) -> float:
        """How long the pattern needs to finish its background work; 0 if it has none."""
        if self.pattern is None:
            return 0.0
        settle_s = self.pattern.settle
        if settle_s is None and is_user_file(self.experiment.system.pattern):
            # The user's own pattern does not say how long it needs. It may replicate in the background, and then its
            # last writes would look lost without a wait. So we take the longer of the two times that we know.
            settle_s = max(self.pattern.grace, self.workload.settle)
        return settle_s + self.timeouts.extra_recovery_s if settle_s else 0.0

    # How fast the machine must be.

    @cached_property
    def timeouts(self) -> Timeouts:
        """The options that are times, with the defaults for this network."""
        return Timeouts(self.experiment, self.pattern)

    @property
    def shortest_timeout(self) -> TimeLimit:
        """The shortest timeout of any client or node."""
        timeouts = [TimeLimit(self.experiment.workload.timeout, "workload.timeout")]
        if not self.can_run_slower:
            # An external program has timeouts that the file does not show, so we assume a typical one.
            assumed_s = self.system_class.failure_timeout_s if self.system_class else DEFAULT_FAILURE_TIMEOUT_S
            return min([*timeouts, TimeLimit(assumed_s, "")])
        timeouts += [
            TimeLimit(length, f"system.options.{name}") for name, length in self.timeouts.seconds_by_option.items()
        ]
        return min(timeout for timeout in timeouts if timeout.seconds > 0)

    @property
    def max_harmless_stall(self) -> TimeLimit:
        """How long a process may lack a CPU before that can change the outcome."""
        if self.can_run_slower and self.experiment.workload.script:
            return min(self.shortest_timeout, TimeLimit(MAX_SCRIPT_STALL_S, SCRIPT_ORDER_KEY))
        return self.shortest_timeout

    @property
    def latency_s(self) -> float:
        """The mean latency of links; at least 1 ms, which timers on real processes need."""
        return typical_s(self.experiment.network.latency)

    @property
    def can_run_slower(self) -> bool:
        """Whether slow motion is possible. External programs always keep real time."""
        return self.pattern is not None and not self.server_kinds

    # The checks.

    @property
    def check_names(self) -> tuple[str, ...]:
        return select_checks(self.experiment, self.pattern)


def select_checks(experiment: Experiment, pattern: Pattern | None) -> tuple[str, ...]:
    """Return the checks of a run without duplicates: those that the file names, and those that it gets anyway.

    A pattern always gets its own checks. Any other system gets "answers" and "progress" only if the file expects
    something, so a file without expectations has no checks at all.
    """
    expect = experiment.expect
    names = [*expect.checks, *expect.violates]
    if expect.effects:
        names.insert(0, "effects")
    if pattern is not None:
        names = [*pattern.checks, "durable-answers", "progress", *names]
    elif names or expect.thresholds:
        names += ["answers", "progress"]
    return tuple(dict.fromkeys(names))


def make_plan(
    experiment: Experiment,
    seed: int,
    pattern: Pattern | None,
    load_workload: Callable[[str], type[Workload]],
) -> Plan:
    """Return the plan for a validated experiment. `load_workload` looks up a workload class by name.

    Raises BadInput if the workload rejects a scripted value, which the loader cannot check.
    """
    experiment.code.activate()
    system = experiment.system
    placement = place_roles(experiment, pattern)
    serving_nodes = find_serving_nodes(experiment, pattern)

    workload_class = load_workload(workload_kind(experiment, pattern))
    options = _inherited_options(experiment, pattern, workload_class) | experiment.workload.options
    workload = workload_class(workload_class.Options(**options), serving_nodes, placement)
    if isinstance(workload, ApplicationWorkload):
        workload.declare(system.all_services())
    _check_script(experiment, workload)
    return Plan(experiment, seed, pattern, placement, serving_nodes, workload)


def workload_kind(experiment: Experiment, pattern: Pattern | None) -> str:
    """Return the name of the workload: the one in the file, or else the pattern's first."""
    default = pattern.workloads[0] if pattern and pattern.workloads else ""
    return experiment.workload.kind or default


def _inherited_options(experiment: Experiment, pattern: Pattern | None, workload: type[Workload]) -> dict[str, Any]:
    """Return the options that a workload takes from the pattern, such as the number of accounts."""
    if pattern is None:
        return {}
    options = pattern.options(**experiment.system.options)
    return {name: getattr(options, name) for name in workload.Options.inherited_from_pattern}


def _check_script(experiment: Experiment, workload: Workload) -> None:
    diagnostics = []
    for number, step in enumerate(experiment.workload.script):
        try:
            workload.scripted(step.f, step.value)
        except ValueError as error:
            diagnostics.append(
                Diagnostic(experiment.name, line=0, column=0, path=f"workload.script[{number}].value", what=str(error))
            )
    if diagnostics:
        raise BadInput(diagnostics)
