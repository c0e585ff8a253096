"""explore.json: what `chaosctl explore` found in an application. It lies in the folder of the run with all trials.

A *trial* is one request to the application, with one fault at one of the messages that the request causes.
"""

from pathlib import Path
from typing import Literal

import msgspec

from chaosctl.errors import BadInput, cannot_read
from chaosctl.history.folder import below, read_run
from chaosctl.history.request_flow import RequestFlow, request_flow

EXPLORATION = "explore.json"


class Finding(msgspec.Struct, kw_only=True):
    """Trials that went wrong in the same way."""

    title: str
    verdict: Literal["fail", "unknown"]
    why: str
    """What the checks say."""
    faults: list[str]
    """The faults of these trials. The other fields are about the first one."""
    request_id: str
    observed: str
    """What the client was told, and which effects were found."""
    repeated: int = 0
    """How often the trial ran alone, on new servers."""
    reproduced: int = 0
    """How many of these repetitions went wrong."""
    file: str
    """The experiment that repeats the trial."""
    run: list[str] = []
    """The parts of the path from this folder to the run that has the request."""

    def flow_in(self, folder: Path) -> RequestFlow:
        """Read the messages of the request, given the folder of explore.json. Raises BadInput for a damaged run."""
        return request_flow(read_run(below(folder, *self.run)).recording, self.request_id)


class Exploration(msgspec.Struct, kw_only=True):
    """The output of `explore --json` for an application."""

    experiment: str
    folder: str
    verdict: Literal["pass", "fail", "unknown"]
    expected: str
    exit_code: int
    why: str
    is_interrupted: bool
    messages: int
    """The number of messages at which faults were planned."""
    planned: int
    tried: int
    findings: list[Finding]
    gaps: list[str]
    """What should have been tested and was not. Each prevents a pass."""
    not_tested: list[str]
    """What an exploration leaves out by design."""
    first_finding_s: float | None
    """Counted from the moment at which all services were ready, like `search_s`."""
    search_s: float
    """The time for all trials and the final wait."""
    wall_s: float


def read_exploration(folder: Path) -> Exploration | None:
    """Return the exploration in a run folder, or None for an ordinary run. Raises BadInput if it is damaged."""
    file = below(folder, EXPLORATION)
    try:
        return msgspec.json.decode(file.read_bytes(), type=Exploration)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise cannot_read(file, error) from error
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise BadInput(f"{file}: invalid run file: {error}") from error
