"""What a trial does to one node, and how that becomes the faults of a stepwise experiment.

This chain crashes n1, and crashes it again when its recovery has truncated the log:

    CrashChain("n1", crashes=(ANY_MOMENT, PlannedCrash("recovery.truncate log:post")))

A recovery may damage a log in a way that only the next start shows, and a compaction in a later trial could repair it
first. So a trial with a torn write ends with one more crash, for a *second start*, and so does the last trial of a run.

`deployment/point_step.py` runs such faults.
"""

from collections.abc import Sequence
from typing import NamedTuple

from chaosctl.experiment.fault_table import POWER_CUT, When
from chaosctl.faults.fault import Fault
from chaosctl.faults.node_faults import Crash, Operator
from chaosctl.node.file_points import STOP, torn_file
from chaosctl.services.experiment.timetable import FIRST_FAULT_AT_S, STEP_INTERVAL_S, rounded

DOWN_S = 0.05
"""How long a crashed node stays down. This is so short that the node is back before the others notice."""


class PlannedCrash(NamedTuple):
    """A crash at the `nth` pass of a point. Without a point, it comes at once."""

    point: str = ""
    nth: int = 1
    sole_copy: bool = False
    is_graceful_shutdown: bool = False


ANY_MOMENT = PlannedCrash()
GRACEFUL_SHUTDOWN = PlannedCrash(is_graceful_shutdown=True)


class CrashChain(NamedTuple):
    """Perhaps an administrator's action at the target, and then any number of crashes."""

    target: str
    action: str = ""
    crashes: tuple[PlannedCrash, ...] = ()
    is_power_cut: bool = False
    """Whether its crashes are power cuts, and not kills."""

    @property
    def last_point(self) -> str:
        return self.crashes[-1].point

    def followed_by(self, crash: PlannedCrash, *, is_power_cut: bool = False) -> "CrashChain":
        return self._replace(crashes=(*self.crashes, crash), is_power_cut=self.is_power_cut or is_power_cut)

    def faults(self, number: int, *, is_last: bool) -> list[Fault]:
        """Return the faults of this chain. `number` is its position in its run, counted from 1."""
        at_s = FIRST_FAULT_AT_S + (number - 1) * (STEP_INTERVAL_S + DOWN_S)
        shared = {"target": self.target, "at": rounded(at_s), "adaptive": True}
        faults: list[Fault] = [Operator(name=f"action-{number}", command=self.action)] if self.action else []
        for position, crash in enumerate(self.crashes, 1):
            label = str(number) if position == len(self.crashes) else f"{position}-before-{number}"
            faults.append(self._fault_of(crash, label))
        if self.crashes and self.last_point:
            faults += self._follow_up(number, is_last=is_last)
        return [fault.model_copy(update=shared) for fault in faults]

    def _follow_up(self, number: int, *, is_last: bool) -> list[Crash]:
        """Return the crashes after the one at the last point."""
        has_tear = any(torn_file(crash.point) for crash in self.crashes)
        if not (has_tear or is_last):
            return []
        crashes = [_second_start(str(number))]
        # The first tear of a log lies at the end of its first block, where a recovery may be right by accident.
        if torn_file(self.last_point) and not self.action:  # An action can only begin a chain.
            label = f"{number}b"
            if self.last_point.startswith(STOP):
                crashes.append(self._fault_of(GRACEFUL_SHUTDOWN, label))
            crashes += [self._fault_of(PlannedCrash(self.last_point), label), _second_start(label)]
        return crashes

    def _fault_of(self, crash: PlannedCrash, label: str) -> Crash:
        keys: dict[str, object] = {"restart_after": rounded(DOWN_S)}
        if crash.is_graceful_shutdown:
            return Crash(name=f"stop-{label}", signal="TERM").model_copy(update=keys)
        if crash.point:
            keys["when"] = When(failpoint=crash.point, nth=crash.nth)
        if crash.sole_copy:
            keys["sole_copy"] = True
        if self.is_power_cut:
            return Crash(name=f"power-cut-{label}", disk=POWER_CUT).model_copy(update=keys)
        return Crash(name=f"crash-{label}").model_copy(update=keys)


def faults_of(chains: Sequence[CrashChain]) -> list[Fault]:
    """Return the faults of a run that has one step for each chain."""
    faults = []
    for number, chain in enumerate(chains, 1):
        faults += chain.faults(number, is_last=number == len(chains))
    return faults


def _second_start(label: str) -> Crash:
    return Crash(name=f"crash-after-{label}").model_copy(update={"restart_after": rounded(DOWN_S)})
