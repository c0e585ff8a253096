"""Builds the parts of a run from its plan, and hands them to a `Conductor`.

The parts are built from the inside out: first the system under test, then the clients and faults that act on it.
Messages flow in a circle, from clients through the router to nodes and back. The references that close this circle
cannot be constructor arguments, so `_connect` sets them last.
"""

from functools import partial

from chaosctl.analysis.history.event_types.runner import MalformedAnswer
from chaosctl.analysis.history.files.recorder import Recorder
from chaosctl.analysis.history.records import FaultRow, Operation
from chaosctl.faults.network.network import Network
from chaosctl.faults.schedule import Schedule
from chaosctl.node.seeds import LazyRandom, random_stream
from chaosctl.runner.application.application import Application
from chaosctl.runner.application.queries import Queries
from chaosctl.runner.cluster.commands import Commands
from chaosctl.runner.cluster.launch import make_launch_config
from chaosctl.runner.cluster.listener import NodeListener
from chaosctl.runner.cluster.maelstrom_services import create_services
from chaosctl.runner.cluster.members import Members
from chaosctl.runner.cluster.router import Router
from chaosctl.runner.cluster.servers import Servers
from chaosctl.runner.cluster.system_control import SystemControl
from chaosctl.runner.conductor import Conductor
from chaosctl.runner.drivers.steps import Steps
from chaosctl.runner.drivers.trial_client import TrialClient
from chaosctl.runner.drivers.trials import Trials
from chaosctl.runner.health import Health
from chaosctl.runner.plan import Plan
from chaosctl.runner.recording.clock import RunClock
from chaosctl.runner.recording.journal import Journal
from chaosctl.runner.recording.lateness import Lateness
from chaosctl.runner.recording.run_folder import RunFolder
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.recovery_timer import RecoveryTimer
from chaosctl.runner.runtimes.runtime import Runtime
from chaosctl.runner.subjects.preflight import Preflight
from chaosctl.runner.workloads.clients import Clients
from chaosctl.runner.workloads.script import Script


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
    control = _make_system(plan, runtime, journal, folder, origin_ns)
    conductor = _make_conductor(plan, control, journal, why_no_power_cut)
    _connect(conductor, runtime)
    return conductor


def _make_system(
    plan: Plan, runtime: Runtime, journal: Journal, folder: RunFolder | None, origin_ns: int
) -> SystemControl:
    """Build the nodes, their servers and the network between them."""
    servers = Servers(plan.subject.backend_servers(folder.path) if folder else [], runtime, journal)
    launch_config = make_launch_config(
        plan,
        folder.data_directory if folder else lambda _node: "",
        origin_ns=origin_ns,
        slowdown=runtime.slowdown,
        databases=servers.addresses(),
        broker=servers.broker_address(),
    )
    members = Members(plan.subject.nodes, launch_config, runtime, journal)

    network = Network(plan.experiment.network, plan.subject.placement, random_stream(plan.seed, "network"))
    maelstrom_services = create_services(LazyRandom(plan.seed, "services"))
    has_adapters = plan.experiment.system.has_services
    router = Router(runtime, network, members, journal, maelstrom_services, has_adapters=has_adapters)
    if plan.experiment.is_application:
        from chaosctl.runner.application.traffic import Traffic  # noqa: PLC0415 - only applications need the decoders.

        router.traffic = Traffic(plan.experiment.system, journal, router.new_message_id)
    return SystemControl(plan, RunClock(runtime, journal), members, servers, router, Commands(journal))


def _make_conductor(plan: Plan, control: SystemControl, journal: Journal, why_no_power_cut: str) -> Conductor:
    """Add the clients and the faults to a system."""
    experiment = plan.experiment
    clock = control.clock
    members = control.members

    wire = _ClientWire(clock, control.router, journal)
    clients = Clients(experiment.workload, plan.workload, plan.subject.serving_nodes, wire, plan.seed)
    script = Script(experiment.workload.script, plan.workload, control, clients)
    finish_operations = partial(_finish_operations, clock, clients)
    application = None
    if experiment.expect.effects:  # An application is judged by what its requests cause, and has its own preflight.
        queries = Queries(plan, members, clock)
        application = Application(plan, queries, clients, journal, clock, finish_operations)
        clients.on_outcome.append(application.saw_outcome)
    elif experiment.system.has_services:
        wire.preflight = Preflight(experiment.system, plan.workload, clients, finish_operations)

    # Only a service or the user's command may have followers that leave operations to their leader.
    health = Health(plan.workload, every_node_serves=bool(experiment.system.pattern) or application is not None)
    recovery_random = random_stream(plan.seed, "recovery")
    recovery = Recovery(health, clients, plan.workload, recovery_random, clock.now_ns, finish_operations)
    timer = RecoveryTimer(plan.recovery_timeout_s, members, journal)

    # A stepwise run waits for recovery after each fault, so `Steps` adds its faults to the schedule one at a time.
    timed_faults = [] if experiment.stepwise else experiment.faults
    schedule = Schedule(timed_faults, control, partial(_record_fault, plan, journal, health), plan.faults_end_ns)
    steps = Steps(plan, schedule, clients, recovery, timer, members, journal, clock, application, why_no_power_cut)
    trials = _make_trials(application, control, schedule) if application and experiment.has_trials else None
    lateness = Lateness(plan, journal.runtime, journal)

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
    """Build the part that runs trials: faults that each hit one request to an application."""
    plan = application.plan
    clients = application.clients
    traffic = control.router.traffic
    assert traffic is not None, "the messages of an application have labels"
    client = TrialClient(plan, application, clients, control.members, control.clock)
    clients.on_outcome.append(client.saw_outcome)
    traffic.observers.append(client.saw_message)
    return Trials(plan, application, client, schedule, application.journal, control.clock)


def _connect(conductor: Conductor, runtime: Runtime) -> None:
    """Set the callbacks that lead from the runtime back to the parts that were built after it."""
    router = conductor.router
    router.connect(conductor.clients, conductor.listener)
    if router.traffic is not None:
        router.traffic.observers.append(conductor.listener.saw_labelled)
    conductor.clients.on_outcome.append(conductor.recovery.health.saw_outcome)
    conductor.members.on_start = conductor.schedule.saw_start
    runtime.on_line = router.route_node_line
    runtime.on_problem = router.report_garbled_output
    runtime.on_exit = partial(_handle_exit, conductor)


def _handle_exit(conductor: Conductor, name: str, incarnation: int, status: int) -> None:
    """Tell the owner of a process that it has exited, and tell the clients that were waiting for its answers."""
    owner = conductor.servers if name in conductor.servers.names else conductor.members
    owner.saw_exit(name, incarnation, status)
    # The node of a service is an adapter process of chaosctl. Status 0 means that it has ended in an orderly way.
    has_answered_all = status == 0 and conductor.plan.experiment.system.has_services
    if not has_answered_all:
        conductor.clients.node_crashed(name)


def _record_fault(plan: Plan, journal: Journal, health: Health, row: FaultRow) -> None:
    """Record a step of a fault, and tell the parts that depend on it."""
    journal.fault(row)
    if (row.kind, row.phase) == ("crash", "applied") and plan.experiment.system.has_services:
        plan.workload.set_data_aside()  # Stop writing some keys, so that new writes cannot hide what the crash lost.
    if row.phase in ("applied", "healed"):
        health.saw_fault(row.time)


async def _finish_operations(clock: RunClock, clients: Clients, pause_ns: int = 0) -> None:
    """Pause, then wait until all operations have ended. Their timeouts bound the wait."""
    if pause_ns:
        await clock.sleep(pause_ns)
    await clock.wait_while(lambda: not clients.is_idle)


class _ClientWire:
    """Gives the clients their clock, the router and the journal. Implements `ClientHost`."""

    def __init__(self, clock: RunClock, router: Router, journal: Journal) -> None:
        self.now_ns = clock.now_ns
        self.call_at = clock.call_at
        self.send = router.route_request
        self.preflight: Preflight | None = None
        self._journal = journal

    def operation(self, row: Operation) -> None:
        self._journal.operation(row)
        if self.preflight is not None and row.type != "invoke":
            self.preflight.saw_outcome(row)
        if row.error and row.error[0] == "malformed":
            self._journal.event(MalformedAnswer, node=row.node, f=row.f, why=str(row.error[1]))
