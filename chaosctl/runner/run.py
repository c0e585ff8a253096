"""A whole run: prepare the folder, conduct the plan over a runtime, judge what was recorded, write it all down."""

import gc
import os
import platform
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from functools import cache
from glob import glob
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
import trio

from chaosctl import __version__
from chaosctl.backends.launch import load_server
from chaosctl.errors import BadInput, ExitCode, Missing, RunError, cannot_write, explained
from chaosctl.experiment.dump import dump
from chaosctl.experiment.service import mechanism
from chaosctl.history import folder
from chaosctl.history.recorder import Recorder
from chaosctl.history.recording import Recording, RunInfo
from chaosctl.history.records import Event
from chaosctl.linux.power_cut import disks
from chaosctl.linux.small_disk import enter_namespace
from chaosctl.metrics import measure_all
from chaosctl.node.host import ArmedPoint
from chaosctl.node.messages import RUNNER
from chaosctl.node.points import EVERY_POINT
from chaosctl.runner.conductor import Conductor
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.servers import Servers
from chaosctl.runtimes.delays import MANY_NODES, MAX_AUTO_SLOWDOWN, choose_slowdown
from chaosctl.runtimes.runtime import Launch
from chaosctl.verdict.decide import RunVerdict, judge
from chaosctl.verdict.liveness import time_needed_s
from chaosctl.verdict.machine import slowdown_needed

if TYPE_CHECKING:
    from chaosctl.linux.packets import Packets
    from chaosctl.linux.tcp_proxy import TcpProxy

# Which code made a run: a digest of chaosctl's own source, by which replays and sweeps know that it has changed.


PACKAGE = Path(__file__).resolve().parent.parent


@cache
def source_digest() -> str:
    """Return sixteen hex digits that change with any module of chaosctl."""
    digest = blake2b(digest_size=8)
    for name in sorted(glob("**/*.py", root_dir=PACKAGE, recursive=True)):  # Each run does this: pathlib takes longer.
        with open(f"{PACKAGE}/{name}", "rb", buffering=0) as file:
            content = file.read()
        digest.update(f"{name} {len(content)}\n".encode() + content)
    return digest.hexdigest()


# A run's folder as the runner fills it: what was run, run.json from the first moment on, what was found.


class Ending(msgspec.Struct):
    """How far a run came, kept outside of it so that an interrupt does not lose it. Times are run times (ns).

    `stderr` is what simulated nodes wrote there; real ones write to their file themselves.
    """

    load_end_ns: int = 0
    end_ns: int = 0
    problems: dict[str, dict[str, int]] = msgspec.field(default_factory=dict)
    stderr: dict[str, str] = msgspec.field(default_factory=dict)
    complete: bool = False
    interrupted: bool = False


class RunFolder:
    """The folder of one run, made anew below `results`; raises RunError where it can't be written.

    run.json is there from the start, marked incomplete: a run that is killed leaves what it saw, and can be read.
    """

    def __init__(self, plan: Plan, results: Path, runtime: str, slowdown: float = 1.0) -> None:
        self._plan, self._runtime, self._slowdown = plan, runtime, slowdown
        self._tested = {"system": plan.described.version()} if plan.described else {}
        started = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        self.folder = folder.create(results, plan.experiment.name, plan.seed, started)
        try:
            (self.folder / folder.EXPERIMENT).write_text(dump(plan.experiment), encoding="utf-8")
            for node in plan.nodes:
                Path(self.data_directory(node)).mkdir(parents=True)
        except OSError as error:
            raise cannot_write(self.folder, error) from error
        self.write_ending(Ending())

    def data_directory(self, node: str) -> str:
        """Return where a node's data lies, as an absolute path: a node's process runs in a folder of its own."""
        return str((self.folder / "nodes" / node / "data").absolute())

    def declared(self, ending: Ending) -> RunInfo:
        """Return what checks and metrics may know of this run."""
        is_simulated = self._runtime == "simulation"
        return self._plan.declared(ending.load_end_ns, ending.end_ns, is_simulated=is_simulated)

    def write_ending(self, ending: Ending) -> None:
        """Write run.json: what this run is, and how far it came."""
        declared = self.declared(ending)
        content = {
            "format": folder.FORMAT,
            "experiment": self._plan.experiment.name,
            "seed": self._plan.seed,
            "runtime": self._runtime,
            "slowdown": self._slowdown,
            "mechanism": mechanism(self._plan.experiment),
            "complete": ending.complete,
            "interrupted": ending.interrupted,
            "declared": msgspec.to_builtins(declared),
            "problems": ending.problems,
            "versions": {
                "chaosctl": __version__,
                "source": source_digest(),
                "python": platform.python_version(),
                "trio": trio.__version__,
                **self._tested,
            },
            "machine": {
                "system": platform.system(),
                "machine": platform.machine(),
                "implementation": sys.implementation.name,
            },
        }
        folder.write_json(self.folder / folder.RUN, content)
        for node, text in ending.stderr.items():
            (self.folder / "nodes" / node / "stderr.log").write_text(text, encoding="utf-8")

    def write_findings(self, metrics: dict[str, Any], verdict: RunVerdict) -> None:
        """Write metrics.json and verdict.json."""
        folder.write_json(self.folder / folder.METRICS, metrics)
        folder.write_json(self.folder / folder.VERDICT, verdict)


Watcher = Callable[[Conductor], Any]
"""An async function that shows a run while it goes on, and is cancelled at its end."""


SELDOM = 100_000
"""While a run in memory goes on, cycles are looked for after so many new objects, and not after 700."""

NO_LONGER_READ = {"CHAOSCTL_POSTGRES_DSN", "CHAOSCTL_MARIADB_DSN"}
"""They named servers that runs used in place of their own."""

LAST_WORDS, LONGEST_WORD = 5, 300
"""So many lines of a node's stderr are shown where a run breaks, and so much of each."""

MAX_EXTENSIONS = 3
"""How often a search extends a suspected run. A system that still works on a finding needs more than one."""


class RunResult(msgspec.Struct, frozen=True):
    """A run that came to its end: where it lies (None: nowhere), what it saw, and what that amounts to."""

    folder: Path | None
    plan: Plan
    recording: Recording
    metrics: dict[str, Any]
    verdict: RunVerdict
    interrupted: bool = False

    @property
    def exit_code(self) -> ExitCode:
        """What the process says of this run."""
        return ExitCode.INTERRUPTED if self.interrupted else ExitCode(self.verdict.exit_code)


def run_slow_enough(
    plan: Plan, results: Path, watch: Watcher | None = None, tell: Callable[[str], object] = lambda _line: None
) -> RunResult:
    """Run a plan on real processes, slower where the machine is so busy that its delays would change the run.

    Where it becomes too busy during the run, and that therefore proves nothing, the run is repeated once. `tell` takes
    what a user should know of this.
    """
    if not plan.can_run_slower:
        return run_on_processes(plan, results, watch)
    nodes = len(plan.nodes)
    slowdown = choose_slowdown(plan.shortest_delay[0], plan.latency, nodes)
    if slowdown > 1:
        why = "This machine is busy" if nodes <= MANY_NODES else f"{nodes} nodes share this machine"
        tell(f"{why}: running {slowdown:g} times slower.")
    finished = run_on_processes(plan, results, watch, slowdown)
    needed = (
        min(MAX_AUTO_SLOWDOWN, slowdown_needed(finished.recording)) if finished.exit_code == ExitCode.UNKNOWN else 0
    )
    if needed <= slowdown:
        return finished
    tell(f"This machine became busy during the run: repeating it {needed:g} times slower.")
    again = run_on_processes(plan, results, watch, needed)
    if finished.verdict.has_suspected_check and again.verdict.verdict == "pass":
        tell("The repetition passed, but it cannot clear what a check found in the first run.")
        return finished
    return again


def simulate_to_verdict(plan: Plan, results: Path | None, *, messages_wanted: bool = True) -> RunResult:
    """Simulate a plan. If it ends too early for a suspected finding, clear or confirm that in a longer run.

    The seed makes it the same run. The metrics are those of the first one, so that they compare with other seeds.
    """
    first = last = run_in_simulation(plan, results, messages_wanted=messages_wanted)
    for _ in range(MAX_EXTENSIONS):
        if longer := extended(last.plan, last.verdict):
            last = run_in_simulation(longer, results, messages_wanted=messages_wanted)
    return msgspec.structs.replace(last, metrics=first.metrics)


def extended(plan: Plan, verdict: RunVerdict) -> Plan | None:
    """Return the plan with enough time for its suspected findings; None if more time would decide nothing."""
    more_time = time_needed_s(verdict.checks.values())
    if not (verdict.is_suspected and more_time):
        return None
    experiment = plan.experiment.model_copy(update={key: float(seconds) for key, seconds in more_time.items()})
    return make_plan(experiment, plan.seed, plan.pattern, lambda _name: type(plan.workload))  # Workloads have state.


def run_on_processes(plan: Plan, results: Path, watch: Watcher | None = None, slowdown: float = 1.0) -> RunResult:
    """Run a plan on real processes into a new folder below `results`; raises RunError where it can't be done.

    All time of the run passes slower than real time by the factor `slowdown`; what is recorded is in the run's time.
    """
    from chaosctl.runtimes.processes import Processes  # noqa: PLC0415 - simulation runs without it.
    from chaosctl.runtimes.supervisor import Supervisor, remove_data  # noqa: PLC0415

    _check_machine(plan)
    kept = RunFolder(plan, results, "processes", slowdown)
    recorder = Recorder.to_folder(kept.folder)
    ending = Ending()
    interrupts = _Interrupts(ending)
    temporary = plan.nodes if plan.experiment.system.service else ()  # A service may write hundreds of MB in each run.

    async def main() -> None:
        with interrupts.running():
            async with Processes(supervisor, plan.seed, slowdown) as runtime:
                servers = Servers(plan.servers, kept.folder, runtime, plan.broker, plan.small_disks)
                blueprint = plan.blueprint(
                    kept.data_directory,
                    origin_ns=runtime.origin_ns,
                    slowdown=slowdown,
                    databases=servers.addresses(),
                    broker=servers.broker_address(),
                )
                conductor = Conductor(plan, blueprint, runtime, recorder, servers)
                conductor.why_no_power_cut = why_no_power_cut
                async with trio.open_nursery() as nursery:
                    if carrier is not None:
                        network, report = conductor.router.network, conductor.journal.reached_past_network
                        nursery.start_soon(carrier.carry, network, runtime, runtime.roots, report)
                    await _conduct(conductor, ending, watch)
                    nursery.cancel_scope.cancel()

    try:
        with _saved(kept, recorder, ending):
            with (
                interrupts,
                _disks(plan, kept) as why_no_power_cut,
                _connected(plan, kept) as carrier,
                Supervisor(kept.folder, temporary) as supervisor,
            ):
                trio.run(main, strict_exception_groups=True)
            return _finish(plan, kept, recorder, ending)
    finally:
        remove_data(kept.folder, temporary)


def _check_machine(plan: Plan) -> None:
    """Raise an error if this machine lacks the servers or the permissions that a plan needs."""
    for variable in NO_LONGER_READ & os.environ.keys() if plan.servers else ():
        raise BadInput(f"{variable} is no longer supported: chaosctl starts database servers of its own. Unset it.")
    for kind in plan.server_kinds:
        if missing := load_server(kind).missing():
            raise Missing(f"{plan.experiment.name}: unknown, not run: {kind} is not installed. Run: {missing}")
    if plan.small_disks and (refused := enter_namespace()):
        raise Missing(f"{plan.experiment.name}: unknown, not run: {refused}")


@contextmanager
def _connected(plan: Plan, kept: RunFolder) -> Iterator["TcpProxy | Packets | None"]:
    """Connect the nodes of a service, and write how each is started; None for other systems."""
    service = plan.experiment.system.service
    if service is None:
        yield None
        return
    from chaosctl.adapter.instructions import numbers_of, write_instructions  # noqa: PLC0415 - only services need these.
    from chaosctl.linux.packets import Packets  # noqa: PLC0415
    from chaosctl.linux.tcp_proxy import TcpProxy  # noqa: PLC0415

    numbers = numbers_of(service)
    if mechanism(plan.experiment) == "packets":
        capture = str((kept.folder / "packets.pcapng").absolute()) if service.capture else ""
        carrier: TcpProxy | Packets = Packets(plan.nodes, numbers, plan.experiment.network, plan.seed, capture)
    else:
        carrier = TcpProxy(
            plan.nodes, numbers, is_private=bool(service.kind and plan.described and plan.described.is_private)
        )
    with carrier:
        data = {node: Path(kept.data_directory(node)) for node in plan.nodes}
        write_instructions(service, plan.experiment.workload.timeout, carrier, data)
        yield carrier


@contextmanager
def _disks(plan: Plan, kept: RunFolder) -> Iterator[str]:
    """Give the nodes disks that can lose power, if needed. A stepwise run does without them, and gets the reason."""
    with ExitStack() as stack:
        why_not = enter_namespace() if plan.loses_power and os.geteuid() == 0 else ""
        try:
            if plan.loses_power and not why_not:
                stack.enter_context(disks(Path(kept.data_directory(node)) for node in plan.nodes))
        except Missing as missing:
            why_not = str(missing)
        if why_not and not plan.experiment.stepwise:
            raise Missing(why_not)
        yield why_not


@contextmanager
def _saved(kept: RunFolder, recorder: Recorder, ending: Ending) -> Iterator[None]:
    """Whatever ends the run: what was seen until then stays readable, and the error says where it is."""
    try:
        with explained(folder=kept.folder):
            yield
    except RunError as error:
        with suppress(RunError):  # Where the disk is full, that has been said already.
            recorder.close()
            kept.write_ending(ending)
        raise RunError("\n".join([str(error), *_last_words(kept, ending)])) from error


def _last_words(kept: RunFolder, ending: Ending) -> list[str]:
    """Return what the nodes that ended or did not answer said last on stderr, and where the rest of it is."""
    words = []
    for node in [node for node, problems in ending.problems.items() if problems.keys() & {"died", "no-init-ok"}]:
        said = folder.last_lines(Path(kept.data_directory(node)).parent / "stderr.log")
        words += [f"{node}: {plain_line}" for plain_line in map(_printable, said[-LAST_WORDS:])]
    return [*words, f"the incomplete run is in {kept.folder}"]


def _printable(line: str) -> str:
    """Return a node's line as a terminal can show it without obeying it."""
    return "".join(sign if sign.isprintable() else repr(sign)[1:-1] for sign in line[:LONGEST_WORD])


def run_in_simulation(
    plan: Plan, results: Path | None, *, messages_wanted: bool = True, recorder: Recorder | None = None
) -> RunResult:
    """Run a plan under virtual time, into a new folder or (None) in memory alone, there with a recorder of yours."""
    if results is None:
        _forget_the_last_run()
        recorder = recorder or Recorder.in_memory(messages_wanted=messages_wanted)
        return _finish(plan, None, recorder, _simulate(plan, recorder, Ending()))
    kept = RunFolder(plan, results, "simulation")
    recorder = Recorder.to_folder(kept.folder, messages_wanted=messages_wanted)
    ending = Ending()
    with _saved(kept, recorder, ending):
        return _finish(plan, kept, recorder, _simulate(plan, recorder, ending, is_interruptible=True))


def judge_in_simulation(
    plan: Plan, *, messages_wanted: bool, points_told: bool = False
) -> tuple[Recording, RunVerdict]:
    """Run a plan under virtual time in memory and judge it; figures are measured only where a threshold asks for one.

    For runs by the thousand. `points_told`: every named point that a node passes is an event, `point_reached`.
    """
    _forget_the_last_run()
    recorder = Recorder.in_memory(messages_wanted=messages_wanted)
    ending = _simulate(plan, recorder, Ending(), points_told=points_told)
    recording = recorder.recording(plan.declared(ending.load_end_ns, ending.end_ns, is_simulated=True))
    recording.complete = ending.complete
    expect = plan.experiment.expect
    metrics = measure_all(recording) if expect.thresholds else {}
    return recording, judge(recording, expect, plan.check_names, metrics)


def _forget_the_last_run() -> None:
    """Free what a process's run before this one left in cycles, some 1,000 objects.

    Hardly a young object lives still, so that this is quick, and memory that is used again at once is still in the
    processor's cache: runs by the thousand take a tenth less time than where cycles are looked for now and then.
    """
    gc.collect(0)
    gc.set_threshold(SELDOM, *gc.get_threshold()[1:])


def _simulate(
    plan: Plan, recorder: Recorder, ending: Ending, *, points_told: bool = False, is_interruptible: bool = False
) -> Ending:
    """Run a plan under virtual time, and return the ending with how far it came."""
    from chaosctl.node.node import Node  # noqa: PLC0415 - processes run without these four.
    from chaosctl.runtimes.simulated_node import SimulatedHost  # noqa: PLC0415
    from chaosctl.runtimes.simulation import Simulation, run_simulated  # noqa: PLC0415
    from chaosctl.runtimes.virtual_clock import LimitReached  # noqa: PLC0415

    interrupts = _Interrupts(ending) if is_interruptible else None

    async def main(runtime: Simulation) -> None:
        conductor = Conductor(plan, plan.blueprint(_no_directory, origin_ns=0), runtime, recorder)
        for node in plan.nodes if points_told else ():
            conductor.members.arm(node, ArmedPoint(EVERY_POINT, 0, "tell"))
        try:
            with interrupts.running() if interrupts else nullcontext():
                await _conduct(conductor, ending, None)
        finally:
            ending.stderr = {node: runtime.stderr(node) for node in plan.nodes}

    def start(launch: Launch, host: SimulatedHost) -> Node:
        assert plan.pattern is not None, "simulation refuses commands before it asks for a node"
        return Node(host, plan.pattern, launch.settings)

    try:
        with interrupts or nullcontext():
            run_simulated(plan.seed, main, start, plan.events_per_s, lambda: ending.interrupted)
    except LimitReached as limit:
        why = {"why": str(limit)}
        recorder.event(Event(time=ending.end_ns, node=RUNNER, event="limit-reached", role=RUNNER, fields=why))
    return ending


async def _conduct(conductor: Conductor, ending: Ending, watch: Watcher | None) -> None:
    try:
        async with trio.open_nursery() as nursery:
            if watch is not None:
                nursery.start_soon(watch, conductor)
            await conductor.conduct()
            ending.complete = True
            nursery.cancel_scope.cancel()
    finally:
        ending.load_end_ns = conductor.load_end_ns
        ending.end_ns = conductor.ended_ns or conductor.journal.now_ns()
        for (node, problem), count in sorted(conductor.journal.problems.items()):
            ending.problems.setdefault(node, {})[problem] = count


class _Interrupts:
    """Ends a run in order on Ctrl-C and SIGTERM; while that ends, an impatient second one changes nothing.

    Entered in the main thread around the whole of `trio.run`, whose own code no signal may come into: not before its
    first task stands, nor while its last is tidied up. What `running` surrounds inside it is what ends. A simulation
    gets no task of its own for this: it would draw from the scheduler's chance.
    """

    def __init__(self, ending: Ending) -> None:
        self._ending = ending
        self._scope = trio.CancelScope()
        self._token: trio.lowlevel.TrioToken | None = None

    def __enter__(self) -> None:
        self._previous = {number: signal.signal(number, self._stop) for number in (signal.SIGINT, signal.SIGTERM)}

    def __exit__(self, *_error: object) -> None:
        for number, handler in self._previous.items():
            signal.signal(number, handler)

    @contextmanager
    def running(self) -> Iterator[None]:
        """What is done inside ends at the first signal, also one that came before it began."""
        self._token = trio.lowlevel.current_trio_token()
        try:
            with self._scope:
                yield
        finally:
            self._token = None

    def _stop(self, _number: int, _frame: object) -> None:
        self._ending.interrupted = True
        if self._token is None:
            self._scope.cancel()
        else:
            self._token.run_sync_soon(self._scope.cancel)


def _no_directory(_node: str) -> str:
    """Return nothing: a simulated disk is memory."""
    return ""


def _finish(plan: Plan, kept: RunFolder | None, recorder: Recorder, ending: Ending) -> RunResult:
    if kept is not None:
        kept.write_ending(ending)
    recorder.close()
    declared = kept.declared(ending) if kept else plan.declared(ending.load_end_ns, ending.end_ns, is_simulated=True)
    recording = recorder.recording(declared)
    recording.complete = ending.complete
    metrics = measure_all(recording)
    verdict = judge(recording, plan.experiment.expect, plan.check_names, metrics)
    if kept is not None:
        kept.write_findings(metrics, verdict)
    return RunResult(kept.folder if kept else None, plan, recording, metrics, verdict, interrupted=ending.interrupted)
