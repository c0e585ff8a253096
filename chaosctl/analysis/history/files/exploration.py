"""explore.json, the result of `explore` for an application. Times are in seconds.

All trials are part of one run, and the file is in that run's folder. Trials that go wrong in the same way form one
`Finding`. The search then repeats such a trial alone, to see whether it goes wrong again.
"""

from pathlib import Path
from typing import Literal

import msgspec

from chaosctl.analysis.history.files.folder import read_json, safe_join, validate_json
from chaosctl.analysis.history.files.stored_run import read_run
from chaosctl.analysis.history.request_flow import RequestFlow, trial_flow

EXPLORATION_FILE = "explore.json"


class Finding(msgspec.Struct, kw_only=True):
    """Trials that went wrong for the same cause."""

    title: str
    verdict: Literal["fail", "unknown"]
    cause: str
    """Its key in `[expect.accept]`."""
    faults: list[str]
    """The fault of each of these trials. The fields below are about the first trial."""
    details: list[str]
    """Sentences on what was found, and on why it is not proven."""
    file: str = ""
    """The regression test, if its trial has gone wrong again on new servers."""
    run: list[str] = []
    """The run that has the trial, as the parts of a path from the folder of explore.json."""
    trial: int
    """The position of the trial in that run."""

    def flow_in(self, folder: Path) -> RequestFlow:
        """Read the messages of the trial, given the folder of explore.json. Raises BadInput for a damaged run."""
        return trial_flow(read_run(safe_join(folder, *self.run)).recording, self.trial)


class ApplicationExploration(msgspec.Struct, kw_only=True):
    """The output of `explore --json` for an application."""

    experiment: str
    folder: str
    verdict: Literal["pass", "fail", "unknown"]
    expected: str
    """The verdict that the experiment file expects."""
    exit_code: int
    why: str
    is_interrupted: bool
    requests: int
    """The number of requests for which trials were planned."""
    planned: int
    """The number of trials that were planned."""
    tried: int
    """The number of trials that ran."""
    findings: list[Finding]
    accepted: list[str]
    """The findings that `[expect.accept]` has, each with its reason."""
    remarks: list[str]
    """What was unusual, but is no failure."""
    gaps: list[str]
    """What should have been tested and was not. Each prevents a pass."""
    not_tested: list[str]
    """What an exploration leaves out by design."""
    first_finding_s: float | None
    """The time until the first finding, if any. Like `search_s`, it counts from when all services were ready."""
    search_s: float
    """The time for all trials, and for the wait after them until the application had finished its work."""
    wall_s: float
    """The real time that the whole command took."""


def read_exploration(folder: Path) -> ApplicationExploration | None:
    """Return the exploration in a run folder, or None for an ordinary run. Raises BadInput if it is damaged."""
    file = safe_join(folder, EXPLORATION_FILE)
    content = read_json(file)
    return None if content is None else validate_json(file, content, ApplicationExploration)
