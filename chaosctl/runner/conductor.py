"""The phases of a run, the same on real processes and in simulation.

`run.conduct` calls the phases in this order:

    start                 start the servers and nodes; the moment at which they are ready is *time 0*
    run_load_and_faults   clients send the workload while faults begin and end
    run_grace_period      the *grace period*: the workload goes on without faults, so that the system can recover
    wait_for_reads        if reads still fail, wait until they succeed
    send_final_reads      the system *settles*: it gets no requests, so that its replicas can catch up.
                          Then clients send the *final reads*, which show what data the system has kept.
    wait_for_writes       wait until all other operations succeed again

While it waits, the runner sends *probes*: extra operations that test whether the system serves again.

The conductor only acts and records. The verdict is derived from the recording afterwards.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from chaosctl.faults.schedule import Schedule
from chaosctl.node.seeds import random_stream
from chaosctl.runner.application.application import Application
from chaosctl.runner.cluster.commands import Commands
from chaosctl.runner.cluster.listener import NodeListener
from chaosctl.runner.cluster.members import Members
from chaosctl.runner.cluster.router import Router
from chaosctl.runner.cluster.servers import Servers
from chaosctl.runner.drivers.steps import Steps
from chaosctl.runner.drivers.trials import Search, Trials
from chaosctl.runner.plan import Plan
from chaosctl.runner.recording.clock import RunClock
from chaosctl.runner.recording.journal import Journal
from chaosctl.runner.recording.lateness import Lateness
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.recovery_timer import RecoveryTimer
from chaosctl.runner.subjects.preflight import Preflight
from chaosctl.runner.workloads.clients import Clients
from chaosctl.runner.workloads.script import Script
from chaosctl.support import progress
from chaosctl.support.errors import RunError
from chaosctl.support.units import NS_PER_MS, NS_PER_S, to_ns

FLUSH_INTERVAL_NS = 100 * NS_PER_MS
"""Bounds how much of the recording is lost if chaosctl is killed."""

GOSSIP_ROUNDS = 3
"""Rounds of gossip that an update may need to reach a node through other nodes."""

MAX_SETTLE_NS = 10 * NS_PER_S
"""Maelstrom's settle time. Nodes that gossip more slowly need `settle` in the experiment file."""

MAX_QUOTED_CHARS = 60
"""How much of a malformed line is quoted if the system does not start."""

MAX_NAMES_SHOWN = 3
"""How many nodes with the same start error are named. The message only counts the others."""


@dataclass(kw_only=True)
class Conductor:
    """Drives the nodes, clients and faults of one run."""

    plan: Plan
    clock: RunClock
    journal: Journal
    lateness: Lateness

    # The system under test.
    members: Members
    servers: Servers
    router: Router
    listener: NodeListener

    # The workload.
    clients: Clients
    script: Script
    recovery: Recovery
    recovery_timer: RecoveryTimer
    preflight: Preflight | None
    """Tries the operations of a service before the run."""
    application: Application | None
    """Watches what requests cause, if the file has `[expect.effects]`. It replaces the preflight and the final reads.
    """

    # The faults.
    schedule: Schedule
    commands: Commands
    steps: Steps | None
    """Only for a stepwise run, which waits for recovery after each fault."""
    trials: Trials | None
    """Only for a run in which each fault hits a single request. It is then used instead of `steps`."""

    load_end_ns: int = 0
    """When the faults ended; 0 until then."""
    grace_end_ns: int = 0
    """When the grace period ended; 0 until then."""
    _is_closed: bool = False

    async def start(self) -> None:
        """Start servers and nodes, and set time 0 when they are ready.

        Raises RunError if no node starts, or if any node of a service does not. Otherwise the run continues
        without the missing nodes.
        """
        await self.servers.start_all()
        system = self.plan.experiment.system
        for nodes in system.start_order():
            if not nodes:
                continue
            await self.members.start_all(nodes)
            if not self.members.is_any_up() or (system.has_services and self.members.start_failures):
                raise RunError(self._why_not_ready())

        if self.application is not None:
            await self.application.preflight()
        if self.preflight is not None:
            await self.preflight.run(random_stream(self.plan.seed, "trial"))

        self.journal.begin()
        self.lateness.begin()
        self._flush_periodically()

    async def run_load_and_faults(self, search: Search = Trials.run_file) -> None:
        """Start the workload, and return when all faults have ended. The workload keeps running.

        `search` chooses the faults if the run consists of trials (see `trials.py`). By default it takes those of the
        file.
        """
        self.schedule.begin()
        self.script.begin()
        self.listener.begin()
        self.clients.start_load()

        if self.trials is not None:
            await self.trials.warm_up()
            await search(self.trials)
        elif self.steps is not None:
            await self.steps.run()
        else:
            await self.clock.sleep_until(self.plan.faults_end_ns)

        self._end_faults()
        await self.clock.wait_while(self.commands.are_ending)

    async def run_grace_period(self) -> None:
        """Let the workload run without faults, then stop it.

        A node that is still starting at the end has had no time to recover. So the period begins again once it is up.
        """
        grace_ns = to_ns(self.plan.grace_s)
        await self.clock.sleep(grace_ns)
        if grace_ns and self.members.is_any_starting():
            await self._wait_for_restarts()
            await self.clock.sleep(grace_ns)

        self.grace_end_ns = self.clock.now_ns()
        self.clients.end_load()
        await self._wait_for_restarts()
        await self.clock.wait_while(lambda: not self.clients.is_idle)

    async def wait_for_reads(self) -> None:
        """Extend the grace period until reads succeed again."""
        start_ns = self.clock.now_ns()
        # A script lists the exact operations of the history, so the runner must not add probes to it.
        if not self.plan.experiment.workload.script:
            await self.recovery_timer.run(self.recovery.wait_for_reads)
        if self.clock.now_ns() > start_ns:
            self.grace_end_ns = self.clock.now_ns()

    async def send_final_reads(self) -> None:
        """Let the system settle, then send the last operations of the history."""
        if self.application is not None:
            await self.application.read_finally()
        else:
            await self.clock.sleep(self._settle_ns())
            await self.recovery_timer.run(self.recovery.read_finally)
        self._report_unused_servers()
        self.journal.close_history()

    async def wait_for_writes(self) -> None:
        """Wait until all other operations succeed again, and report the nodes that never came back."""
        invoked_before = self.clients.tally.invoked
        await self.recovery_timer.run(self.recovery.wait_for_all)
        has_probed = self.clients.tally.invoked > invoked_before

        if has_probed and any(service.endpoints for service in self.plan.experiment.system.services.values()):
            # chaosctl did not start this service, so it outlives the run, and the probes may have left locks or
            # messages in it. The final reads release those locks and drain those messages.
            await self.recovery.read_finally(timeout_ns=0)
        self.members.report_still_starting()

    def close(self) -> None:
        """End any active faults and flush the recording. Must be called however the run ends."""
        if self.journal.has_begun and not self.load_end_ns:
            self._end_faults()
        self.commands.finish()
        self.lateness.record_delays(self.router.message_count)
        self.lateness.record_lag(self.clients.tally)
        if not self.journal.has_begun:
            self.journal.begin()  # Writes the buffered rows of a system that did not start.
        self._is_closed = True
        self.journal.recorder.flush()

    def _report_unused_servers(self) -> None:
        """Record a problem for each database or broker that no program reached through chaosctl's network."""
        for name in self.plan.experiment.system.servers():
            if name not in self.router.network.connected_nodes:
                why = f"No program connected to {name}, so its faults tested nothing. Pass its address, or remove it."
                self.journal.reached_past_network(name, why)

    def _end_faults(self) -> None:
        # Some faults wait for a node to reach a certain point in its code. Cancel them first, because ending the
        # other faults restarts nodes, which would otherwise crash at such a point after the last fault.
        self.members.disarm()
        self.load_end_ns = min(self.clock.now_ns(), self.plan.faults_end_ns)
        self.schedule.end_load()

    async def _wait_for_restarts(self) -> None:
        await self.clock.wait_while(self.members.is_any_starting, timeout_ns=self.members.init_timeout_ns)

    def _settle_ns(self) -> int:
        """Return the idle time before the final reads.

        chaosctl does not know how often the user's nodes gossip, so it takes the longest pause that it saw between a
        node's messages. If that is 2 s, the nodes get at least 3 rounds of 2 s.
        """
        settle_ns = to_ns(self.plan.settle_s)
        may_gossip_slowly = self.members.is_external and self.plan.workload.settle
        if not may_gossip_slowly:
            return settle_ns
        gossip_ns = min(GOSSIP_ROUNDS * self.router.longest_silence_ns, MAX_SETTLE_NS)
        return max(settle_ns, gossip_ns)

    def _flush_periodically(self) -> None:
        """Write the buffered rows and update the progress display, now and after each interval until `close`."""
        if not self._is_closed:
            self.journal.recorder.flush()
            planned_s = self.plan.experiment.duration + self.plan.grace_s
            progress.advance(f"{self.clock.now_ns() / NS_PER_S:.0f} of {planned_s:.0f} s")
            self.clock.call_at(self.clock.now_ns() + FLUSH_INTERVAL_NS, self._flush_periodically)

    def _why_not_ready(self) -> str:
        """Return the error message for a failed start, which names each reason once."""
        nodes_by_reason: dict[str, list[str]] = {}
        for node in self.members.names:
            if node in self.members.start_failures:
                reason = self.members.start_failures[node] + self._stdout_hint(node)
                nodes_by_reason.setdefault(reason, []).append(node)
        reasons = (f"{_abbreviate(nodes)} {reason}" for reason, nodes in nodes_by_reason.items())
        return "the system did not start: " + "; ".join(reasons)

    def _stdout_hint(self, node: str) -> str:
        """Return a clause about the first invalid line that a node wrote before time 0, or "" if it wrote none."""
        malformed = self.journal.first_malformed_lines.get(node)
        if malformed is None:
            return ""
        line = malformed.line[:MAX_QUOTED_CHARS]
        advice = malformed.why if line.startswith("{") else "write log lines to stderr"
        return f", and wrote {line!r} to stdout, which is not a message: {advice}"


def _abbreviate(names: Sequence[str]) -> str:
    """Return a list such as "n1, n2, n3 and 4 more"."""
    hidden_count = len(names) - MAX_NAMES_SHOWN
    shown = ", ".join(names[:MAX_NAMES_SHOWN])
    return f"{shown} and {hidden_count} more" if hidden_count > 0 else shown
