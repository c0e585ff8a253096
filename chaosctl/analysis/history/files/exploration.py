"""The schema and the reader of explore.json: what `chaosctl explore` found in a user's application.

All trials are part of one run, and the file is in that run's folder. Trials that go wrong in the same way form one
`Finding`. The search then repeats such a trial alone, to see whether it goes wrong again.

`search/application/` writes the file, and reports read it.
"""

from pathlib import Path
from typing import Literal

import msgspec

from chaosctl.analysis.history.files.folder import safe_join
from chaosctl.analysis.history.files.stored_run import read_run
from chaosctl.analysis.history.request_flow import RequestFlow, request_flow
from chaosctl.support.error_messages import cannot_read
from chaosctl.support.errors import BadInput

EXPLORATION_FILE = "explore.json"


class Finding(msgspec.Struct, kw_only=True):
    """Trials that went wrong in the same way."""

    title: str
    verdict: Literal["fail", "unknown"]
    why: str
    """What the checks say."""
    faults: list[str]
    """The fault of each of these trials. The fields below are about the first trial."""
    request_id: str
    observed: str
    """What the client was told, and which effects of the request (such as a payment) were found."""
    repeated: int = 0
    """How often the trial ran alone, on new servers."""
    reproduced: int = 0
    """How many of these repetitions went wrong."""
    file: str
    """The experiment that repeats the trial."""
    run: list[str] = []
    """The run that has the request, as the parts of a path from the folder of explore.json."""

    def flow_in(self, folder: Path) -> RequestFlow:
        """Read the messages of the request, given the folder of explore.json. Raises BadInput for a damaged run."""
        run = read_run(safe_join(folder, *self.run))
        return request_flow(run.recording, self.request_id)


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
    messages: int
    """The number of messages at which faults were planned."""
    planned: int
    """The number of trials that were planned."""
    tried: int
    """The number of trials that ran."""
    findings: list[Finding]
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
    try:
        return msgspec.json.decode(file.read_bytes(), type=ApplicationExploration)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise cannot_read(file, error) from error
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise BadInput(f"{file}: invalid run file: {error}") from error
