"""The phases of a run, the same on real processes and in simulation.

`run.conduct` calls them in order, and `assembly.py` builds the collaborators. The conductor only acts and records.
The verdict is derived from the recording afterwards.

    start -> workload with faults -> grace period -> wait for reads -> settle -> final reads -> wait for writes

In the *grace period* the workload runs without faults. While the system *settles* it gets no requests, so replicas can
catch up. The *final reads* then show what it has kept.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from chaosctl import progress
from chaosctl.errors import RunError
from chaosctl.faults.schedule import Schedule
from chaosctl.node.seeds import stream
from chaosctl.runner.application import Application
from chaosctl.runner.clock import RunClock
from chaosctl.runner.commands import Commands
from chaosctl.runner.journal import Journal
from chaosctl.runner.lateness import Lateness
from chaosctl.runner.listener import NodeListener
from chaosctl.runner.members import Members
from chaosctl.runner.plan import Plan
from chaosctl.runner.preflight import Preflight
from chaosctl.runner.recovery import Recovery
from chaosctl.runner.recovery_timer import RecoveryTimer
from chaosctl.runner.router import Router
from chaosctl.runner.script import Script
from chaosctl.runner.servers import Servers
from chaosctl.runner.steps import Steps
from chaosctl.runner.trials import Search, Trials
from chaosctl.workloads.clients import Clients

FLUSH_INTERVAL_NS = 100_000_000
"""Bounds how much of the recording is lost if chaosctl is killed."""

GOSSIP_ROUNDS = 3
"""Rounds of gossip in which a missed update should reach a node through other nodes."""

MAX_SETTLE_NS = 10_000_000_000
"""Maelstrom's settle time. Nodes that gossip more slowly need `settle` in the experiment file."""

MAX_QUOTED_CHARS = 60
"""How much of a malformed line is quoted if the system does not start."""

MAX_NAMES_SHOWN = 3


@dataclass(kw_only=True)
class Conductor:
    """Drives the nodes, clients and faults of one run."""

    plan: Plan
    clock: RunClock
    journal: Journal
    members: Members
    servers: Servers
    router: Router
    listener: NodeListener
    clients: Clients
    script: Script
    schedule: Schedule
    commands: Commands
    recovery: Recovery
    recovery_timer: RecoveryTimer
    lateness: Lateness
    preflight: Preflight | None
    """Only for a service."""
    application: Application | None
    """Only with `[expect.effects]`."""
    steps: Steps | None
    """Only for a stepwise run."""
    trials: Trials | None
    """Only if each fault hits one request. It replaces `steps`."""

    load_end_ns: int = 0
    """When the faults ended; 0 until then."""
    ended_ns: int = 0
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
            if not self.members.is_any_up() or (system.has_services and self.members.not_ready):
                raise RunError(self._why_not_ready())
        if self.application is not None:
            await self.application.preflight()
        if self.preflight is not None:
            await self.preflight.run(stream(self.plan.seed, "trial"))
        self.journal.begin()
        self.lateness.begin()
        self._flush_periodically()

    async def run_load_and_faults(self, search: Search = Trials.run_file) -> None:
        """Start the workload, and return when all faults have ended. The workload keeps running."""
        self.schedule.begin()
        self.script.begin()
        self.listener.begin()
        self.clients.begin()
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
        """Let the workload run without faults, then stop it. A node that restarts slowly gets a second period."""
        grace_ns = round(self.plan.grace * 1e9)
        await self.clock.sleep(grace_ns)
        if grace_ns and self.members.is_any_starting():
            await self._wait_for_restarts()
            await self.clock.sleep(grace_ns)
        self.ended_ns = self.clock.now_ns()
        self.clients.end_load()
        await self._wait_for_restarts()
        await self.clock.wait_while(lambda: not self.clients.is_quiet)

    async def wait_for_reads(self) -> None:
        """Extend the grace period until reads succeed again."""
        start_ns = self.clock.now_ns()
        if not self.plan.experiment.workload.script:  # The history of a script contains only its steps.
            await self.recovery_timer.run(self.recovery.wait_for_reads)
        if self.clock.now_ns() > start_ns:
            self.ended_ns = self.clock.now_ns()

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
        invoked = self.clients.tally.invoked
        await self.recovery_timer.run(self.recovery.wait)
        service = self.plan.experiment.system.service
        if service and service.endpoints and self.clients.tally.invoked > invoked:
            await self.recovery.read_finally(0)  # The service outlives the run: leave no lock and no message in it.
        self.members.report_still_starting()

    def close(self) -> None:
        """End any active faults and flush the recording. Must be called however the run ends."""
        if self.journal.zero_ns is not None and not self.load_end_ns:
            self._end_faults()
        self.commands.finish()
        self.lateness.record_delays(self.router.count)
        self.lateness.record_lag(self.clients.tally)
        if self.journal.zero_ns is None:
            self.journal.begin()  # Writes the buffered rows of a system that did not start.
        self._is_closed = True
        self.journal.recorder.flush()

    def _report_unused_servers(self) -> None:
        for name in self.plan.experiment.system.servers():
            if name not in self.router.network.connected:
                why = f"No program connected to {name}, so its faults tested nothing. Pass its address, or remove it."
                self.journal.reached_past_network(name, why)

    def _end_faults(self) -> None:
        self.members.disarm()  # First, so that a node that restarts now does not crash at an armed point.
        self.load_end_ns = min(self.clock.now_ns(), self.plan.faults_end_ns)
        self.schedule.end_load()

    async def _wait_for_restarts(self) -> None:
        await self.clock.wait_while(self.members.is_any_starting, timeout_ns=self.members.init_timeout_ns)

    def _settle_ns(self) -> int:
        """Return the idle time before the final reads. For the user's nodes it grows with their gossip interval."""
        settle_ns = round(self.plan.settle * 1e9)
        if self.plan.pattern is not None or not self.plan.workload.settle:
            return settle_ns
        return max(settle_ns, min(GOSSIP_ROUNDS * self.router.longest_silence_ns, MAX_SETTLE_NS))

    def _flush_periodically(self) -> None:
        if not self._is_closed:
            self.journal.recorder.flush()
            planned_s = self.plan.experiment.duration + self.plan.grace
            progress.advance(f"{self.clock.now_ns() / 1e9:.0f} of {planned_s:.0f} s")
            self.clock.call_at(self.clock.now_ns() + FLUSH_INTERVAL_NS, self._flush_periodically)

    def _why_not_ready(self) -> str:
        by_reason: dict[str, list[str]] = {}
        for node in self.members.names:
            if node in self.members.not_ready:
                reason = self.members.not_ready[node] + self._stdout_hint(node)
                by_reason.setdefault(reason, []).append(node)
        reasons = (f"{_abbreviate(nodes)} {reason}" for reason, nodes in by_reason.items())
        return "the system did not start: " + "; ".join(reasons)

    def _stdout_hint(self, node: str) -> str:
        malformed = self.journal.first_malformed_lines.get(node)
        if malformed is None:
            return ""
        line = malformed.line[:MAX_QUOTED_CHARS]
        advice = malformed.why if line.startswith("{") else "write log lines to stderr"
        return f", and wrote {line!r} to stdout, which is not a message: {advice}"


def _abbreviate(names: Sequence[str]) -> str:
    """Return a list such as "n1, n2, n3 and 4 more"."""
    more = len(names) - MAX_NAMES_SHOWN
    shown = ", ".join(names[:MAX_NAMES_SHOWN])
    return f"{shown} and {more} more" if more > 0 else shown
