"""Brings an application back to a working state between two *trials*, which are faults that each hit one request.

To test the application, this module sends a round of *probes*: a new request of each operation to each replica. The
application works if all probes of one round are answered and have their *effects*, such as a row in a table. If that
does not happen in time, the outage is recorded, and the user's programs are restarted so that the next trial can run.

Short waits are multiples of `TrialClient.wait_limit_ns`, a time that is far longer than a healthy request takes.
"""

from dataclasses import dataclass

from msgspec.structs import replace

from chaosctl.analysis.history.event_types.runner import NotRecovered
from chaosctl.analysis.history.records import UnservedOperation
from chaosctl.faults.node_faults import Crash
from chaosctl.faults.schedule import Schedule
from chaosctl.runner.drivers.trial_client import TrialClient
from chaosctl.runner.plan import Plan
from chaosctl.runner.recording.clock import RunClock
from chaosctl.runner.recording.journal import Journal
from chaosctl.runner.workloads.clients import BACKOFF_NS
from chaosctl.runner.workloads.workload import Invocation

RESTART_AFTER = "10ms"
"""How long a program stays down after a trial has killed it."""


MISSING_EFFECTS = UnservedOperation("The application", "new requests completely", "their effects stayed away.")
"""Reads in a report as: The application did not serve new requests completely."""


@dataclass
class TrialRecovery:
    """Probes and restarts the application."""

    plan: Plan
    client: TrialClient
    schedule: Schedule
    journal: Journal
    clock: RunClock
    timeout_ns: int
    """How long the application may take to recover by itself."""

    has_been_stuck: bool = False
    """Whether the application has ever failed to recover by itself."""
    is_broken: bool = False
    """Whether even a restart did not repair the application."""

    async def recover(self) -> list[UnservedOperation]:
        """Wait until the application works again. If it does not, restart it, and return what did not work."""
        timeout_ns = self.timeout_ns
        if self.has_been_stuck:
            # The first outage had the full timeout, and has already decided the verdict. One bug often causes dozens
            # of further outages, so a full wait for each would only make the run slow.
            timeout_ns = min(timeout_ns, 2 * self.client.wait_limit_ns)
        since_ns = self.clock.now_ns()
        unserved = await self.probe(timeout_ns)
        if not unserved:
            return []

        until_ns = self.clock.now_ns()
        did_restart_help = await self.restart_programs()
        if did_restart_help:
            # Effects may be missing only because a queue retries slowly, which is no bug. A restart would not speed
            # that up, so here a program was really stuck. `is_required` lets the check blame the application.
            unserved = [replace(failure, is_required=True) for failure in unserved]
        if not self.has_been_stuck:
            self.journal.event(
                NotRecovered, since_ns=since_ns, until_ns=until_ns, timeout_ns=timeout_ns, unserved=unserved
            )
        self.has_been_stuck = True
        return unserved

    async def restart_programs(self) -> bool:
        """Restart the user's programs, but no server or stub. Return whether the application worked soon after.

        If it did not, it gets the full timeout too, and `is_broken` says whether it failed even then.
        """
        services = self.plan.experiment.system.services
        programs = [name for name in self.plan.subject.placement if not (services[name].kind or services[name].stub)]
        # Workers, which have no `ready` test, come last. They resume their work at once, and a service that is still
        # down would be a new fault for that work.
        listening_programs = [name for name in programs if services[name].ready]
        workers = [name for name in programs if not services[name].ready]
        await self._restart(listening_programs)
        await self._restart(workers)

        unserved = await self.probe(4 * self.client.wait_limit_ns)
        if unserved:
            self.is_broken = bool(await self.probe(self.timeout_ns))
        return not unserved

    async def _restart(self, services: list[str]) -> None:
        """Kill these services, and wait until they listen again."""
        if not services:
            return
        self.schedule.add(Crash.model_validate({"name": "restart", "target": services, "restart_after": RESTART_AFTER}))
        await self.clock.wait_while(self.schedule.is_busy)
        await self.client.wait_for_restarts()

    async def probe(self, timeout_ns: int) -> list[UnservedOperation]:
        """Send rounds of new requests until one round has succeeded and has its effects. Return what still fails."""
        deadline_ns = self.clock.now_ns() + timeout_ns
        wait_ns = self.client.wait_limit_ns
        answered_rounds: list[list[str]] = []  # The request IDs of each round. An earlier round may complete late.

        def is_any_round_complete() -> bool:
            return any(self.client.are_complete(keys) for keys in answered_rounds)

        while True:
            operations = self.plan.experiment.system.operations()
            probes = [request for operation in operations for request in self.client.new_requests(operation)]
            unserved = await self._send_probes(probes)
            if unserved:
                await self.clock.sleep(BACKOFF_NS)
            else:
                answered_rounds.append([probe.value for probe in probes])
                if await self.client.read_until(is_any_round_complete, wait_ns):
                    return []
                unserved = [MISSING_EFFECTS]
                # Each round adds work for workers that are already behind, so wait twice as long before the next.
                wait_ns = min(2 * wait_ns, deadline_ns - self.clock.now_ns())
            if self.clock.now_ns() >= deadline_ns:
                return unserved

    async def _send_probes(self, probes: list[Invocation]) -> list[UnservedOperation]:
        """Return the probes whose first attempt failed. A retry at another replica would hide a dead one."""
        unserved = []
        for probe in probes:
            first_attempt = await self.client.send(probe)
            if not first_attempt.is_answer:
                error = ": ".join(str(part) for part in first_attempt.error or ())
                unserved.append(UnservedOperation(probe.node or "", probe.f, error, is_required=True))
        return unserved
