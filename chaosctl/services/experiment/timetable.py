"""Turns planned steps into ordinary `[[faults]]`, one after the other.

Each fault then says in its own keys all that it does. So a saved file needs no knowledge of the plan that it came from.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from chaosctl.experiment.fault_table import ONE_LEADER
from chaosctl.experiment.guarantees import StopKind
from chaosctl.experiment.values import Range
from chaosctl.faults.fault import Fault
from chaosctl.faults.link_faults import Delay
from chaosctl.faults.node_faults import Crash
from chaosctl.faults.partition import Partition

FIRST_FAULT_AT_S = 1.5


STEP_INTERVAL_S = 0.4
"""Time between the recovery from one fault and the start of the next."""


class PlannedStep(NamedTuple):
    """A fault before it has a start time."""

    name: str
    fault: Fault
    """Without its name and its times."""
    length_s: float
    rank: int = 0
    """If not all faults fit into `duration`, rank 0 is kept first, then rank 1, and so on."""
    during: "PlannedStep | None" = None
    """The fault with which it forms a pair (step.py)."""

    @property
    def reported_name(self) -> str:
        """A pair is known by the name of its second fault."""
        return (self.during or self).name

    @property
    def step_length_s(self) -> float:
        return max(self.length_s, self.during.length_s if self.during else 0)

    @property
    def crashes(self) -> bool:
        return isinstance(self.fault, Crash) or bool(self.during and self.during.crashes)

    def is_among(self, words: Collection[str]) -> bool:
        """Return whether the words name this fault, its kind, one of its keys such as `burst`, or what it tests."""
        if isinstance(self.fault, Crash) and data_after(self.fault.stop_kind) in words:
            return True
        is_named = any(word in words for word in (self.name, self.fault.kind, *self.fault.model_fields_set))
        return is_named or bool(self.during and self.during.is_among(words))


class Timetable(NamedTuple):
    """The faults of a plan, the duration that they need, and why there are no others."""

    faults: list[Fault]
    duration_s: float
    left_out: dict[str, str]


def fit_steps(
    steps: Sequence[PlannedStep], duration_s: float | None, left_out: Mapping[str, str], *, elects: bool
) -> Timetable:
    """Return the timetable of these steps, for the `duration` of a file.

    Without a duration, the plan takes as long as its steps need. Otherwise we keep the steps that fit, and stretch them
    until they fill that time.
    """
    reasons = dict(left_out)
    kept = list(steps)
    fitting: list[PlannedStep] = []
    for step in sorted(steps, key=lambda step: step.rank):
        if not duration_s or needed_s([*fitting, step]) <= duration_s:
            fitting.append(step)
        else:
            kept.remove(step)
            reasons[step.reported_name] = "`duration` is too short. Remove it to run the whole plan"
    duration_s = duration_s or needed_s(kept)
    return Timetable(schedule(kept, duration_s / needed_s(kept), elects=elects), duration_s, reasons)


def data_after(stop: StopKind) -> str:
    """Return what the steps with such a stop test, in the words of the list "Not tried"."""
    return f"the data after a {stop}"


def schedule(steps: Sequence[PlannedStep], stretch: float, *, elects: bool = False) -> list[Fault]:
    """Return the faults of these steps, with all times multiplied by `stretch`.

    If the system `elects` a leader, each fault that may split its brain lasts until only one node leads.
    """
    faults = []
    at_s = FIRST_FAULT_AT_S
    for step in steps:
        for part in filter(None, [step, step.during]):
            keys: dict[str, object] = {"name": part.name, "at": rounded(stretch * at_s), "adaptive": True}
            if part.length_s:
                keys["duration"] = rounded(stretch * part.length_s)
            may_split_brain = isinstance(part.fault, Partition) or (isinstance(part.fault, Delay) and not step.during)
            if elects and may_split_brain and not part.fault.is_failover():
                keys["until"] = ONE_LEADER
            faults.append(part.fault.model_copy(update=keys))
        at_s += step.step_length_s + STEP_INTERVAL_S
    return faults


def needed_s(steps: Sequence[PlannedStep]) -> float:
    """Return the `duration` of an experiment with these steps."""
    return round(FIRST_FAULT_AT_S + sum(step.step_length_s + STEP_INTERVAL_S for step in steps), 3)


def rounded(seconds: float) -> Range:
    return Range(round(seconds, 3), round(seconds, 3))
