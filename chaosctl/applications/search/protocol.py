"""What a search and an instance of the application say to each other.

The search sends *orders* to the instance's stdin, and gets *reports* from its stdout. Each is one line of JSON:

    search                  instance
    Job               ->
                      <-    InstanceStarted
                      <-    ScenarioPassed
                      <-    ReadyForTrials
    RunTrial          ->                        for each trial
                      <-    TrialDone
    Finish            ->

The other reports may come at any time. The instance also writes an empty line every second, its *pulse*, without which
it counts as frozen.
"""

from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

import msgspec

from chaosctl.applications.experiment.trials import TrialTable
from chaosctl.applications.oracle.verdict.causes import Suspect
from chaosctl.applications.records.warm_up import WarmUp
from chaosctl.applications.search.sharing import SharedResource
from chaosctl.experiment.toml.parsing import read_file
from chaosctl.runner.result import Failed

MAX_EXTRA_EXITS = 2
"""How many more exits of its programs an instance may have than the first instance had.

A program may exit a few times until its server is up. But a program that cannot get its port exits again and again.
"""

PULSE_S = 1.0


class Job(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """The first line that the process reads, which says what to start."""

    file: str
    digest: str
    """The digest of the experiment file, which shows whether it was edited during the search."""
    name: str
    """The name of the experiment."""
    overrides: list[str] = []
    results: str
    is_alone: bool = False
    """Whether no other instance will run beside it."""


def job_for(file: Path, overrides: list[str], name: str, results: str) -> Job:
    return Job(file=str(file.absolute()), digest=file_digest(file), name=name, overrides=overrides, results=results)


def file_digest(file: Path) -> str:
    return sha256(read_file(file)).hexdigest()


class RunTrial(msgspec.Struct, frozen=True, tag=True):
    """Order: run a trial."""

    name: str
    fault: TrialTable
    futile_waits: set[str]
    """What earlier trials have waited for in vain. This trial does not wait the full time for it again."""


class Finish(msgspec.Struct, frozen=True, tag=True):
    """Order: end the run normally, with its checks."""


class InstanceStarted(msgspec.Struct, frozen=True, tag=True):
    """Report: the run has its folder."""

    folder: str


class CurrentActivity(msgspec.Struct, frozen=True, tag=True):
    """Report: what the instance is doing now, for the status line."""

    activity: str


class Warned(msgspec.Struct, frozen=True, tag=True):
    """Report: a warning for the user about the instance's machine or files."""

    text: str


class ScenarioPassed(msgspec.Struct, frozen=True, tag=True):
    """Report: the application is up, and has served the user's scenario once."""

    exit_count: int
    """How often its programs have ended by themselves."""

    def is_like(self, first: "ReadyForTrials") -> bool:
        return self.exit_count <= first.exit_count + MAX_EXTRA_EXITS


class ReadyForTrials(msgspec.Struct, frozen=True, tag=True):
    """Report: the instance has watched the application without faults, and is ready for trials."""

    exit_count: int
    warm_up: WarmUp

    def is_like(self, first: "ReadyForTrials") -> bool:
        has_same_requests = self.warm_up.outline == first.warm_up.outline
        return has_same_requests and self.exit_count <= first.exit_count + MAX_EXTRA_EXITS


class TrialDone(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Report: the result of a trial."""

    suspects: list[Suspect]
    """The trial with its first symptom that is not accepted, or nothing if the trial has ended well.

    A *symptom* is one thing that is wrong. If it only asks whether some data matters, the next gets an entry too.
    """
    is_serialized: bool
    """Whether a race did not happen, because the second request only waited inside the program."""
    is_unrecoverable: bool = False
    """Whether the application has not recovered, so that this instance takes no more trials."""
    futile_waits: set[str] = set()
    """Those of the order `RunTrial`, and what this trial has waited for in vain."""

    @property
    def suspect(self) -> Suspect | None:
        """The trial with its most certain symptom."""
        return self.suspects[0] if self.suspects else None


Order = RunTrial | Finish
Report = (
    InstanceStarted | CurrentActivity | Warned | ScenarioPassed | ReadyForTrials | SharedResource | TrialDone | Failed
)


class InstanceEnded(msgspec.Struct, frozen=True, tag=True):
    """The last report, which comes from whoever has started the process."""

    failure: Failed | None = None
    is_killed: bool = False
    """Whether the process was killed, so that the failure says nothing about the application."""

    @property
    def is_own_failure(self) -> bool:
        """Whether the instance itself has reported an error, and was not just killed or interrupted."""
        return self.failure is not None and not self.is_killed


Listener = Callable[[Report | InstanceEnded], None]
"""Receives the reports, in another thread."""
