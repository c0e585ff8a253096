"""What the search knows about one instance of the application.

The name is that of `--workers`. It has nothing to do with the background workers of an application.
"""

import time
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from chaosctl.applications.records.exploration import PlannedTrial
from chaosctl.applications.search.local_instance import LocalInstance
from chaosctl.applications.search.protocol import Finish, ReadyForTrials, RunTrial, ScenarioPassed, TrialDone
from chaosctl.runner.result import Failed


class Duty(Enum):
    """What an instance is for."""

    PLAN = auto()
    """It runs the trials of the plan."""
    REPEAT = auto()
    """It repeats the *suspects*, which are the trials that went wrong, on new servers."""


class TrialResult(NamedTuple):
    """A trial of the plan, and what its instance has reported about it."""

    trial: PlannedTrial
    done: TrialDone


@dataclass(eq=False)
class Worker:
    """An instance, as its reports describe it. Over its life, these become true in turn.

    scenario_passed    the application has served the user's scenario once
    warmed_up          it has watched the application without faults
    is_admitted        that warm-up matches the one from which the plan was made, so it may take trials
    is_leaving         it was dismissed, or ends by itself because the application is down
    has_ended          its process is gone
    """

    duty: Duty
    instance: LocalInstance = field(init=False)
    folder: Path | None = None
    activity: str = "starting"
    since_s: float = field(default_factory=time.monotonic)
    """When it was started, or got its latest trial."""

    scenario_passed: ScenarioPassed | None = None
    warmed_up: ReadyForTrials | None = None
    is_admitted: bool = False

    trial: PlannedTrial | None = None
    """The trial that it is running."""
    results: list[TrialResult] = field(default_factory=list)
    result_times_s: dict[str, float] = field(default_factory=dict)
    """When each result arrived, by the name of its trial."""

    ran_concurrently: bool = False
    is_disturbed: bool = False
    """Whether another instance may have interfered with it, so that its further results do not count."""
    is_leaving: bool = False
    has_ended: bool = False
    failure: Failed | None = None

    @property
    def is_idle(self) -> bool:
        """Whether it is ready for a trial."""
        return self.is_admitted and not self.trial

    def give(self, trial: PlannedTrial, order: RunTrial) -> None:
        """Send the order that runs this trial."""
        self.trial = trial
        self.since_s = time.monotonic()
        self.activity = ""
        self.instance.send(order)

    def note_done(self, done: TrialDone) -> TrialResult:
        """Store and return the result of its trial."""
        assert self.trial, "only a trial has a result"
        result = TrialResult(self.trial, done)
        self.results.append(result)
        self.result_times_s[self.trial.name] = time.monotonic()
        self.trial = None
        self.activity = ""
        if done.is_unrecoverable:  # The application has not recovered, so the instance ends by itself.
            self.is_leaving = True
        return result

    def dismiss(self, *, is_urgent: bool = False) -> None:
        """Let it finish its run. During the warm-up it takes no such order, so it is interrupted instead."""
        self.is_leaving = True
        if self.is_admitted and not is_urgent:
            self.instance.send(Finish())
        else:
            self.instance.interrupt()
