"""From an experiment to what one run needs: the pattern's classes and placement, the workload, what is declared."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cached_property

from msgspec.structs import asdict

from chaosctl.errors import BadInput, Diagnostic
from chaosctl.experiment.fault_validation import POWER_CUT
from chaosctl.experiment.latency import typical_s
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.timeouts import Timeouts
from chaosctl.faults.targets import words_of
from chaosctl.history.recording import RunInfo
from chaosctl.node.host import Settings
from chaosctl.node.pattern import Backend, BrokerSync, Options, Pattern, server_of
from chaosctl.runner.members import LaunchConfig
from chaosctl.systems.system import DEFAULT_FAILURE_TIMEOUT_S, LEADER_EVENTS, System, load_system
from chaosctl.verdict.machine import SCRIPT
from chaosctl.workloads.workload import Workload

SCRIPT_STEP = 0.005
"""Seconds. The steps of a script rely on the order of messages, which a few delays of this length change."""

COMMAND_GRACE = 2.0
"""Seconds of grace for a user's own nodes where the file does not say."""

RECOVERY_TIMEOUT_S, RECOVERY_MARGIN, MIN_RECOVERY_TRIES = 30.0, 3, 8
"""The default `recovery_timeout`: for your own nodes, in recovery times of a pattern, and in timeouts of a client."""

EVENTS_OF_A_LINK = 3_000
"""Simulated events per second that a link between two nodes may cause: three messages per millisecond."""

EVENTS_OF_A_REQUEST = 50
"""Simulated events per node that a request may cause; the patterns need up to 15."""

FASTEST_ANSWER = 0.005
"""Seconds that a client waits for an answer at least, where no rate says how many requests there are."""

NO_DATABASES: Mapping[str, str] = {}


@dataclass(frozen=True)
class Plan:
    """All that one run needs. `pattern` is None for a user's command; `served` are the nodes that clients talk to."""

    experiment: Experiment
    seed: int
    pattern: Pattern | None
    placement: dict[str, tuple[str, ...]]
    served: tuple[str, ...]
    workload: Workload

    @property
    def nodes(self) -> tuple[str, ...]:
        """The node names in order."""
        return tuple(self.experiment.system.node_names())

    @property
    def settle(self) -> float:
        """Seconds without load between the grace and the final reads: the file's, the pattern's or the workload's."""
        if self.experiment.settle is not None:
            return self.experiment.settle
        if self.pattern is not None:
            return self.pattern.settle and self.pattern.settle + self.longer
        return self.workload.settle

    @property
    def grace(self) -> float:
        """Seconds with load after the last fault: the file's, or what the system needs."""
        if self.experiment.grace is not None:
            return self.experiment.grace
        return self.recovery or COMMAND_GRACE

    @property
    def recovery(self) -> float:
        """Seconds that the system may need to serve again after its last fault; 0 for your own nodes: nobody knows."""
        return self.pattern.grace + self.longer if self.pattern else 0.0

    @property
    def recovery_timeout(self) -> float:
        """Seconds that chaosctl waits at most for the system to serve again: the file's, or far more than it needs."""
        if self.experiment.recovery_timeout is not None:
            return self.experiment.recovery_timeout
        usual = RECOVERY_MARGIN * self.recovery if self.pattern else RECOVERY_TIMEOUT_S
        return max(usual, MIN_RECOVERY_TRIES * self.experiment.workload.timeout)

    @property
    def longer(self) -> float:
        """Seconds that the system may need longer than usual, by its own timeouts, its network and its disks."""
        return self.timeouts.extra_recovery_s

    @cached_property
    def timeouts(self) -> Timeouts:
        """The options that are times, with the defaults for this network."""
        return Timeouts(self.experiment, self.pattern)

    @property
    def check_names(self) -> tuple[str, ...]:
        """The checks of this run."""
        return check_names(self.experiment, self.pattern)

    @property
    def described(self) -> type[System] | None:
        """The description of the system, for a `service.kind`."""
        service = self.experiment.system.service
        return load_system(service.kind) if service is not None and service.kind else None

    @property
    def leader_events(self) -> tuple[str | None, str | None]:
        """The events that make a leader and end its term; None where there is no leader, or chaosctl cannot know it."""
        if self.pattern is not None:
            return self.pattern.leader_event, self.pattern.stepped_down_event
        service = self.experiment.system.service
        has_leader = self.described.has_leader() if self.described else service and service.leader
        return LEADER_EVENTS if has_leader else (None, None)

    @property
    def servers(self) -> dict[str, Backend]:
        """Which nodes have a database server of their own, and of which kind."""
        return self.pattern.servers(self.experiment.system.options, self.placement) if self.pattern else {}

    @property
    def broker(self) -> BrokerSync | None:
        """When the message broker has messages on disk; None where there is none."""
        return self.pattern.broker(self.experiment.system.options) if self.pattern else None

    @property
    def server_kinds(self) -> list[str]:
        """The kinds of servers beneath the pattern."""
        return sorted({*self.servers.values(), *(["redis"] if self.broker else [])})

    @property
    def can_run_slower(self) -> bool:
        """Whether every process of the run keeps the run's time: foreign programs keep real time."""
        return self.pattern is not None and not self.server_kinds

    @property
    def shortest_timeout(self) -> tuple[float, str]:
        """The shortest time (s) that a process of this run waits for anything, and its key in the experiment file.

        Delays of that length change the run. The key is empty where chaosctl assumes the time.
        """
        waits: list[tuple[float, str]] = [(self.experiment.workload.timeout, "workload.timeout")]
        if not self.can_run_slower:
            return min(
                [*waits, (self.described.failure_timeout_s if self.described else DEFAULT_FAILURE_TIMEOUT_S, "")]
            )
        waits += [(length, f"system.options.{name}") for name, length in self.timeouts.lengths.items()]
        return min(wait for wait in waits if wait[0] > 0)

    @property
    def shortest_delay(self) -> tuple[float, str]:
        """The shortest delay (s) of a process that can change this run, and the key in the experiment file."""
        is_scripted = self.can_run_slower and self.experiment.workload.script
        return min([self.shortest_timeout, *([(SCRIPT_STEP, SCRIPT)] if is_scripted else [])])

    @property
    def latency(self) -> float:
        """The mean latency of links in seconds; at least 1 ms, which timers on real processes need."""
        return typical_s(self.experiment.network.latency)

    @property
    def events_per_s(self) -> int:
        """How many events per second a simulation of this run may have on average; with more its nodes run away."""
        workload = self.experiment.workload
        requests = (
            workload.rate if workload.rate is not None else workload.client_count(len(self.served)) / FASTEST_ANSWER
        )
        nodes = len(self.nodes)
        return min(10**9, round(nodes * (nodes * EVENTS_OF_A_LINK + EVENTS_OF_A_REQUEST * requests)))

    @property
    def small_disks(self) -> frozenset[str]:
        """Return the servers whose disks a fault is to fill."""
        aims = [words_of(fault.target) for fault in self.experiment.faults if fault.kind == "disk"]
        return frozenset(server_of(node) for node in self.servers) & {word for aim in aims for word in aim}

    @property
    def loses_power(self) -> bool:
        """Whether a fault cuts the power of a service."""
        cuts = any(getattr(fault, "disk", None) == POWER_CUT for fault in self.experiment.faults)
        return cuts and self.experiment.system.service is not None

    def blueprint(
        self,
        directory: Callable[[str], str],
        *,
        origin_ns: int,
        slowdown: float = 1.0,
        databases: Mapping[str, str] = NO_DATABASES,
        broker: str = "",
    ) -> LaunchConfig:
        """Return how every node of this run is launched; `databases` and `broker` say where their servers are."""
        system = self.experiment.system
        settings = Settings(
            pattern=system.pattern or "",
            placement={role: list(hosts) for role, hosts in self.placement.items()} or None,
            options=self.timeouts.options,
            broken=system.broken,
            seed=self.seed,
            origin_ns=origin_ns,
            slowdown=slowdown,
            events=True,
            disk_sync=self.experiment.disk.sync,
            broker=broker,
        )
        return LaunchConfig(
            command=self._command(),
            settings=settings,
            directory=directory,
            databases=databases,
            leader_event=self.leader_events[0],
            stepped_down_event=self.leader_events[1],
            restarts_by_itself=system.on_exit == "restart",
            start_timeout_ns=round(system.service.start_timeout * 1e9) if system.service else 0,
            leaves_group=system.service is not None,
            greeting=self.workload.greeting,
        )

    def _command(self) -> tuple[str, ...] | None:
        """Return the argv of every node; None for a built-in pattern."""
        system = self.experiment.system
        if system.service is not None:
            from chaosctl.adapter.adapter import command  # noqa: PLC0415 - only services need it.

            return command()
        return tuple(system.command) if system.command else None

    def declared(self, load_end_ns: int, end_ns: int, *, is_simulated: bool) -> RunInfo:
        """Return what checks and figures may know of the experiment, with when load and grace really ended."""
        system, workload = self.experiment.system, self.experiment.workload
        pattern = self.pattern
        elect, decide = self._quorums()
        options = self._options
        return RunInfo(
            experiment=self.experiment.name,
            nodes=self.nodes,
            pattern=system.pattern or "",
            placement=self.placement,
            options=asdict(options) if options else dict(system.options),
            workload=workload.kind or (pattern.workloads[0] if pattern else ""),
            workload_options=asdict(self.workload.options),
            quorum=decide,
            leader_event=self.leader_events[0],
            stepped_down_event=self.leader_events[1],
            timeout=workload.timeout,
            grace=self.grace,
            settle_needed_ns=round((pattern.settle + self.longer) * 1e9) if pattern and pattern.settle else 0,
            load_end_ns=load_end_ns,
            end_ns=end_ns,
            tolerates_exits=system.on_exit == "restart",
            is_lossy=bool(self.experiment.network.loss) or any(link.loss for link in self.experiment.network.links),
            is_service=self.experiment.system.service is not None,
            is_stepwise=self.experiment.stepwise,
            promises=self.experiment.expect.promises,
            election_messages=pattern.election_messages if pattern else (),
            election_quorum=elect,
            members=self._members(),
            lingers=options.lingers() if options else 0.0,
            is_closed_loop=workload.rate is None and not workload.script,
            states=dict(pattern.states) if pattern else {},
            is_simulated=is_simulated,
            recovery=self.recovery,
            extra_recovery_s=self.longer,
            short_timeouts=self.timeouts.too_short,
            timeout_advice=self.timeouts.advice,
            round_trip_s=self.timeouts.round_trip_s,
        )

    def _quorums(self) -> tuple[int | None, int | None]:
        """Return how many members elect and how many decide, as the file has it; None where there is no such thing."""
        if self.pattern is None or self._options is None or self.pattern.quorum is None:
            return None, None
        return self._options.quorums(self.pattern.quorum(len(self._members())))

    def _members(self) -> tuple[str, ...]:
        """Return the nodes of which a quorum is a part."""
        role = self.pattern.quorum_role if self.pattern else None
        return self.placement[role] if role else self.nodes

    @cached_property
    def _options(self) -> Options | None:
        """The pattern's options, defaults included; None for a user's command."""
        return self.pattern.options(**self.timeouts.options) if self.pattern else None


def check_names(experiment: Experiment, pattern: Pattern | None) -> tuple[str, ...]:
    """Return what is checked: what the pattern always carries, what the file adds, and that your own nodes answer."""
    expect = experiment.expect
    if pattern is None:
        is_judged = expect.checks or expect.violates or expect.thresholds
        return tuple(dict.fromkeys([*expect.checks, *expect.violates, *(["answers", "progress"] if is_judged else [])]))
    always = (*pattern.checks, "durable-answers", "progress")
    return tuple(dict.fromkeys([*always, *expect.checks, *expect.violates]))


def make_plan(
    experiment: Experiment,
    seed: int,
    pattern: Pattern | None,
    workload: Callable[[str], type[Workload]],
) -> Plan:
    """Return the plan for a checked experiment; `workload` finds the class for a name.

    Raises BadInput for what the loader can't know: a scripted value that the workload has no use for.
    """
    nodes = experiment.system.node_names()
    hosts = pattern.place(nodes, experiment.system.roles) if pattern else experiment.system.roles
    placement = {role: tuple(names) for role, names in hosts.items()}
    served = placement[pattern.serving_role] if pattern and pattern.serving_role else tuple(nodes)
    kind = experiment.workload.kind or (pattern.workloads[0] if pattern else "")
    chosen = workload(kind)
    has = pattern.options(**experiment.system.options) if pattern else None
    follows = {name: getattr(has, name) for name in chosen.Options.of_pattern} if has else {}
    made = chosen(chosen.Options(**(follows | experiment.workload.options)), served, placement)
    _check_script(experiment, made)
    return Plan(
        experiment=experiment,
        seed=seed,
        pattern=pattern,
        placement=placement,
        served=served,
        workload=made,
    )


def _check_script(experiment: Experiment, workload: Workload) -> None:
    diagnostics = []
    for number, step in enumerate(experiment.workload.script):
        try:
            workload.scripted(step.f, step.value)
        except ValueError as error:
            diagnostics.append(Diagnostic(experiment.name, 0, 0, f"workload.script[{number}].value", str(error)))
    if diagnostics:
        raise BadInput(diagnostics)
