"""Builds the parts of a run and connects them.

Messages flow in a circle, from clients through the router to nodes and back. The references that close this circle
cannot be constructor arguments, so `_connect` sets them last.
"""

from functools import partial

from chaosctl.faults.schedule import Schedule
from chaosctl.history.event_types.runner import MalformedAnswer
from chaosctl.history.recorder import Recorder
from chaosctl.history.records import FaultRow, Operation
from chaosctl.network.network import Network
from chaosctl.node.seeds import LazyRandom, stream
from chaosctl.runner.application import Application
from chaosctl.runner.clock import RunClock
from chaosctl.runner.commands import Commands
from chaosctl.runner.conductor import Conductor
from chaosctl.runner.health import Health
from chaosctl.runner.journal import Journal
from chaosctl.runner.lateness import Lateness
from chaosctl.runner.listener import NodeListener
from chaosctl.runner.maelstrom_services import services
from chaosctl.runner.members import Members
from chaosctl.runner.plan import Plan
from chaosctl.runner.preflight import Preflight
from chaosctl.runner.queries import Queries
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.recovery_timer import RecoveryTimer
from chaosctl.runner.requests import Requests
from chaosctl.runner.router import Router
from chaosctl.runner.run_folder import RunFolder
from chaosctl.runner.script import Script
from chaosctl.runner.servers import Servers, plan_servers
from chaosctl.runner.steps import Steps
from chaosctl.runner.system_control import SystemControl
from chaosctl.runner.trials import Trials
from chaosctl.runtimes.runtime import Runtime
from chaosctl.workloads.clients import Clients


def assemble(
    plan: Plan,
    runtime: Runtime,
    recorder: Recorder,
    folder: RunFolder | None = None,
    *,
    origin_ns: int = 0,
    why_no_power_cut: str = "",
) -> Conductor:
    """Return a conductor that is ready to start.

    Only real processes need the last three arguments: the folder for their data, the origin of their shared clock,
    and the reason if this machine cannot cut the power of a disk.
    """
    journal = Journal(runtime, recorder)
    clock = RunClock(runtime, journal)
    servers = Servers(plan_servers(plan, folder.path) if folder else [], runtime, journal)
    launch = plan.launch_config(
        folder.data_directory if folder else lambda _node: "",
        origin_ns=origin_ns,
        slowdown=runtime.slowdown,
        databases=servers.addresses(),
        broker=servers.broker_address(),
    )
    members = Members(plan.nodes, launch, runtime, journal)
    network = Network(plan.experiment.network, plan.placement, stream(plan.seed, "network"))
    router = Router(runtime, network, members, journal)
    if plan.experiment.is_application:
        from chaosctl.runner.traffic import Traffic  # noqa: PLC0415 - only applications need the decoders.

        router.traffic = Traffic(plan.experiment.system, journal, router.next_id)
    control = SystemControl(plan, clock, members, servers, router, Commands(journal))
    conductor = _make_conductor(plan, control, journal, why_no_power_cut)
    _connect(conductor, runtime)
    return conductor


def _make_conductor(plan: Plan, control: SystemControl, journal: Journal, why_no_power_cut: str) -> Conductor:
    """Add the clients and the faults to a system."""
    experiment = plan.experiment
    clock = control.clock
    members = control.members

    wire = _ClientWire(clock, control.router, journal)
    clients = Clients(experiment.workload, plan.workload, plan.served, wire, plan.seed)
    script = Script(experiment.workload.script, plan.workload, control, clients)
    finish_operations = partial(_finish_operations, clock, clients)
    application = None
    if experiment.expect.effects:
        queries = Queries(plan, members, clock)
        application = Application(plan, queries, clients, journal, clock, finish_operations)
        clients.on_outcome.append(application.saw_outcome)
    elif experiment.system.has_services:
        wire.preflight = Preflight(experiment.system, plan.workload, clients, finish_operations)

    health = Health(plan.workload, all_serve=plan.pattern is not None or application is not None)
    recovery = Recovery(health, clients, plan.workload, stream(plan.seed, "recovery"), clock.now_ns, finish_operations)
    timer = RecoveryTimer(plan.recovery_timeout, members, journal)

    timed_faults = [] if experiment.stepwise else experiment.faults
    schedule = Schedule(timed_faults, control, partial(_record_fault, plan, journal, health), plan.faults_end_ns)
    steps = Steps(plan, schedule, recovery, timer, members, journal, clock, application, why_no_power_cut)
    lateness = Lateness(plan, journal.runtime, journal)
    trials = None
    if application and experiment.has_trials:
        trials = _make_trials(application, control, schedule)

    return Conductor(
        plan=plan,
        clock=clock,
        journal=journal,
        members=members,
        servers=control.backend_servers,
        router=control.router,
        listener=NodeListener(journal, members, schedule, script, lateness),
        clients=clients,
        script=script,
        schedule=schedule,
        commands=control.commands,
        recovery=recovery,
        recovery_timer=timer,
        lateness=lateness,
        preflight=wire.preflight,
        application=application,
        steps=steps if experiment.stepwise else None,
        trials=trials,
    )


def _make_trials(application: Application, control: SystemControl, schedule: Schedule) -> Trials:
    plan = application.plan
    clients = application.clients
    traffic = control.router.traffic
    assert traffic is not None, "the messages of an application have labels"
    requests = Requests(plan, application, clients, control.members, control.clock)
    clients.on_outcome.append(requests.saw_outcome)
    traffic.observers.append(requests.saw_message)
    return Trials(plan, application, requests, schedule, application.journal, control.clock)


def _connect(conductor: Conductor, runtime: Runtime) -> None:
    router = conductor.router
    router.clients = conductor.clients
    router.has_adapters = conductor.plan.experiment.system.has_services
    router.services = services(LazyRandom(conductor.plan.seed, "services"))
    router.listener = conductor.listener
    if router.traffic is not None:
        router.traffic.observers.append(conductor.listener.saw_labelled)
    conductor.clients.on_outcome.append(conductor.recovery.health.saw_outcome)
    conductor.members.on_start = conductor.schedule.saw_start
    runtime.on_line = router.node_wrote
    runtime.on_problem = router.node_garbled
    runtime.on_exit = partial(_handle_exit, conductor)


def _handle_exit(conductor: Conductor, name: str, incarnation: int, status: int) -> None:
    owner = conductor.servers if name in conductor.servers.names else conductor.members
    owner.exited(name, incarnation, status)
    if status or not conductor.plan.experiment.system.has_services:  # An adapter that exits with 0 has answered all.
        conductor.clients.node_died(name)


def _record_fault(plan: Plan, journal: Journal, health: Health, row: FaultRow) -> None:
    journal.fault(row)
    if (row.kind, row.phase) == ("crash", "applied") and plan.experiment.system.has_services:
        plan.workload.preserve()
    if row.phase in ("applied", "healed"):
        health.saw_fault(row.time)


async def _finish_operations(clock: RunClock, clients: Clients, pause_ns: int = 0) -> None:
    """Pause, then wait until all operations have ended. Their timeouts bound the wait."""
    if pause_ns:
        await clock.sleep(pause_ns)
    await clock.wait_while(lambda: not clients.is_quiet)


class _ClientWire:
    """Implements `workloads.clients.Wire`."""

    def __init__(self, clock: RunClock, router: Router, journal: Journal) -> None:
        self.now_ns = clock.now_ns
        self.call_at = clock.call_at
        self.send = router.client_sent
        self.preflight: Preflight | None = None
        self._journal = journal

    def operation(self, row: Operation) -> None:
        self._journal.operation(row)
        if self.preflight is not None and row.type != "invoke":
            self.preflight.saw_outcome(row)
        if row.error and row.error[0] == "malformed":
            self._journal.event(MalformedAnswer, node=row.node, f=row.f, why=str(row.error[1]))
