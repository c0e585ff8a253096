"""The points at which a service can crash, and what a recording shows about how a node gets there.

A *file step* is one call, such as "rename draft to snapshot". It has a point on each *side*: "pre" is just before the
call, and "post" just after it (node/file_points.py).
"""

from collections.abc import Iterator
from typing import NamedTuple

from chaosctl.analysis.facts.run.steps import recorded_steps
from chaosctl.experiment.fault_table import POWER_CUT
from chaosctl.faults.fault import Fault
from chaosctl.faults.node_faults import Crash, Operator
from chaosctl.node.file_points import FileStep
from chaosctl.recording.event_types.runner import FileStepSeen
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.services.crash_points.chain import ANY_MOMENT, GRACEFUL_SHUTDOWN, CrashChain, PlannedCrash


class CrashPoint(NamedTuple):
    """A distinct moment in the work of a service, at which a trial can crash it."""

    service: str
    step: FileStep
    """The file step, with wildcards in place of the generated parts of its names."""
    side: str
    action: str
    """The action in which the service takes the step, or "".

    An action may take the same step as the load does, but through other code, so that counts as another point.
    """

    @property
    def name(self) -> str:
        return self.step.point(self.side)

    @property
    def is_write_or_sync(self) -> bool:
        """Whether it is one of the many plain writes and syncs, which only a search with `--time` tries."""
        return self.step.call in ("write", "sync")

    @property
    def follows_removal(self) -> bool:
        """Whether this point is just after a call that discards old data, so that a recovery needs its replacement."""
        return self.side == "post" and self.step.call in ("truncate", "rename", "unlink")


class CrashCase(NamedTuple):
    """A test case: a point, and how to crash there. It may get several trials."""

    point: CrashPoint
    is_power_cut: bool = False
    sole_copy: bool = False
    """Whether other replicas are kept down, so that they cannot repair what the crashed node loses."""


def sides_of(step: FileStep, *, has_power_cuts: bool) -> tuple[str, ...]:
    """Return the sides of a step at which a crash can come.

    A "tear" is a sync of which a power cut keeps only a part. So it needs a power cut, just before the call.
    """
    if step.call != "tear":
        return "pre", "post"
    return ("pre",) if has_power_cuts else ()


class FileObservation(NamedTuple):
    """A step that a node took in its files, with the action and the crashes that came before it."""

    event: FileStepSeen
    lead_up: CrashChain


def observations_of(recording: Recording) -> Iterator[FileObservation]:
    """Yield each file step after the setup. Its lead-up is what the current trial had done to its node by then."""
    trials = recorded_steps(recording)
    for event in events_of(recording, FileStepSeen):
        if event.time <= 0:  # The run's time begins after the setup.
            continue
        begun = [trial for trial in trials if trial.faults[0].start_ns <= event.time]
        lead_up = CrashChain(event.node)
        latest_faults = begun[-1].faults if begun else ()
        for period in latest_faults:
            if period.start_ns <= event.time and event.node in period.row.targets:
                lead_up = _with_fault(lead_up, period.row.fault)
        # A recovery needs a crash before it. If this trial shows none at this node, a plain crash stands in.
        if event.step.is_recovery and not lead_up.crashes:
            lead_up = lead_up.followed_by(ANY_MOMENT)
        yield FileObservation(event, lead_up)


def _with_fault(chain: CrashChain, fault: Fault) -> CrashChain:
    if isinstance(fault, Operator):
        return chain._replace(action=chain.action or fault.command)
    if not isinstance(fault, Crash):
        return chain
    crash = GRACEFUL_SHUTDOWN if fault.is_graceful_shutdown() else PlannedCrash(fault.file_point)
    return chain.followed_by(crash, is_power_cut=fault.disk == POWER_CUT)
