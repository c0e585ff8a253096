"""Finds out whether the application works after a trial, and repairs it, so that no later trial gets the blame."""

from collections.abc import Callable
from dataclasses import dataclass

from msgspec.structs import replace

from chaosctl.applications.execution.harness import Harness, ObservedRun
from chaosctl.applications.execution.probes import Probes, needs_probes
from chaosctl.applications.execution.replicas import Replicas
from chaosctl.applications.records.trials import InDoubt, RecoveryResult, Trial
from chaosctl.runner.recovery import Recovery

STUCK = "stuck"
"""Among the known causes: an outage has had the whole time."""


@dataclass
class RecoveryCheck:
    """Keeps one instance of the application healthy between its trials. `say` tells the user about a long wait."""

    harness: Harness
    replicas: Replicas
    recovery: Recovery
    say: Callable[[str], None]
    is_broken: bool = False
    """Whether even a restart did not repair the application."""
    last_fault: tuple[Trial, int] | None = None
    """The last trial whose fault has happened since a restart, and when that fault ended."""
    probe_run: ObservedRun | None = None
    """The `run` of the last probes after the current trial."""

    async def before_trial(self) -> None:
        """Restart the programs if the last fault may have silenced a replica, which no probe would show."""
        if self.last_fault and not await self.replicas.work_after(*self.last_fault):
            await self.renew_programs()
        self.last_fault = self.probe_run = None

    async def after_trial(self, trial: Trial, known_causes: set[str], *, looks_wrong: bool) -> RecoveryResult:
        """End the trial's two-phase commits, and send probes unless the trial has shown that all programs work."""
        in_doubt = await self._end_branches(trial.in_doubt, known_causes)
        may_be_stuck = needs_probes(trial, self.harness.reference, looks_wrong=looks_wrong or bool(in_doubt))
        if trial.not_injected_reason or not may_be_stuck:
            return RecoveryResult(in_doubt=in_doubt)
        probed = await self.probe(trial, known_causes)
        # A probe may have met a dead connection, and left a branch of its own.
        return replace(probed, in_doubt=await self._end_branches(in_doubt, known_causes))

    async def probe(self, trial: Trial | None, known_causes: set[str]) -> RecoveryResult:
        """Probe what a trial has touched, or everything, and restart the programs if that keeps failing."""
        is_hasty = STUCK in known_causes
        probes = Probes(self.harness, trial, self.say)
        outage = await probes.find_outage(self.recovery, is_hasty=is_hasty)
        self.probe_run = probes.run
        if outage is None:
            return RecoveryResult()
        self.is_broken = not outage.did_restart_help
        known_causes.add(STUCK)
        return RecoveryResult(outage=outage, is_cut_short=is_hasty)

    async def renew_programs(self) -> None:
        """Restart the programs. Wait until they work, and have done the jobs that the old ones held."""
        self.last_fault = None
        await self.recovery.restart_programs()
        await self.probe(None, set())
        await Probes(self.harness, None, self.say).let_backlog_drain()

    async def _end_branches(self, known: InDoubt | None, known_causes: set[str]) -> InDoubt | None:
        """Leave no prepared branch to the next trial, and return those that the application did not end."""
        branches = self.harness.branches
        in_doubt = known or await branches.wait(known_causes)
        if not await branches.clean_up(in_doubt):  # MariaDB keeps a branch for its connection until that is closed.
            await self.recovery.restart_programs()
            self.is_broken |= not await branches.clean_up(in_doubt)
        return in_doubt
