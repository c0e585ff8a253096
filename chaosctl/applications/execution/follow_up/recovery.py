"""Finds out whether the application works after a trial, and repairs it, so that no later trial gets the blame."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from chaosctl.applications.execution.follow_up.probes import Probes, needs_probes
from chaosctl.applications.execution.follow_up.silent_replicas import SilentReplicas
from chaosctl.applications.execution.futile_waits import FutileWaits
from chaosctl.applications.execution.harness import Harness, ObservedRun
from chaosctl.applications.records.trials import InDoubt, RecoveryResult, Trial
from chaosctl.runner.recovery import Recovery

STUCK = "stuck"
"""The key in `FutileWaits` which says that probes have failed for a whole wait, so later trials wait only briefly."""


class _LastFault(NamedTuple):
    trial: Trial
    end_ns: int


@dataclass
class RecoveryCheck:
    """Keeps one instance of the application healthy between its trials. `say` tells the user about a long wait."""

    harness: Harness
    replicas: SilentReplicas
    recovery: Recovery
    say: Callable[[str], None]
    is_unrecoverable: bool = False
    """Whether even a restart did not repair the application."""
    _last_fault: _LastFault | None = None
    """The fault of the latest trial. `note_restart` clears it, because the new programs have not met that fault."""
    _probe_run: ObservedRun | None = None

    async def renew_if_silenced(self) -> None:
        """Restart the programs if the last fault may have silenced a replica, which no probe would show."""
        fault = self._last_fault
        if fault and not await self.replicas.have_all_worked_since(fault.trial, fault.end_ns):
            await self.renew_programs()

    def begin_trial(self) -> None:
        self._last_fault = None
        self._probe_run = None

    def note_fault(self, trial: Trial) -> None:
        """Note that the fault of a trial has happened, and is now over."""
        self._last_fault = _LastFault(trial, self.harness.client.clock.now_ns())

    def note_restart(self) -> None:
        self._last_fault = None

    def take_probe_run(self) -> ObservedRun | None:
        """Return, only once, the probe that repeated this trial's request, if it passed and its changes were read."""
        run = self._probe_run
        self._probe_run = None
        return run

    async def after_trial(self, trial: Trial, futile_waits: FutileWaits, *, looks_wrong: bool) -> RecoveryResult:
        """End the trial's two-phase commits, and send probes unless the trial has shown that all programs work."""
        in_doubt = await self._end_branches(trial.in_doubt, futile_waits)
        may_be_stuck = needs_probes(trial, self.harness.reference, looks_wrong=looks_wrong or bool(in_doubt))
        if trial.not_injected_reason or not may_be_stuck:
            return RecoveryResult(in_doubt=in_doubt)
        probed = await self.probe(trial, futile_waits)
        # A probe may have met a dead connection, and left a branch of its own.
        return replace(probed, in_doubt=await self._end_branches(in_doubt, futile_waits))

    async def probe(self, trial: Trial | None, futile_waits: FutileWaits) -> RecoveryResult:
        """Probe what a trial has touched, or everything, and restart the programs if that keeps failing."""
        is_hasty = STUCK in futile_waits
        probes = Probes(self.harness, trial, self.say)
        outage, self._probe_run = await probes.wait_or_restart(self.recovery, is_hasty=is_hasty)
        if outage is None:
            return RecoveryResult()
        self.is_unrecoverable = not outage.did_restart_help
        futile_waits.add(STUCK)
        return RecoveryResult(outage=outage, is_cut_short=is_hasty)

    async def renew_programs(self) -> None:
        """Restart the programs. Wait until they work, and have done the jobs that the old ones held."""
        self.note_restart()
        await self.recovery.restart_programs()
        await self.probe(None, set())
        await Probes(self.harness, None, self.say).let_backlog_drain()

    async def _end_branches(self, known: InDoubt | None, futile_waits: FutileWaits) -> InDoubt | None:
        """Roll back the prepared branches of two-phase commits that the application does not end, and return them.

        If such branches are already `known`, the application has had its time, so we do not wait for it again.
        """
        branches = self.harness.branches
        in_doubt = known or await branches.wait(futile_waits)
        if not await branches.clean_up(in_doubt):  # MariaDB keeps a branch for its connection until that is closed.
            await self.recovery.restart_programs()
            self.is_unrecoverable |= not await branches.clean_up(in_doubt)
        return in_doubt
