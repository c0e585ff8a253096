"""The two files that `explore` adds to the first run of an application. Times are in seconds.

    search.json     what was planned, and which runs took part. It is saved after each trial.
    explore.json    the verdict, which the oracle derives from search.json and those runs

Each *instance* of the application is a run of its own. The folders of the others are inside that of the first.
"""

from pathlib import Path
from typing import Literal

import msgspec

from chaosctl.analysis.facts.requests.request_flow import RequestFlow
from chaosctl.applications.experiment.trials import TrialTable
from chaosctl.applications.records.encoding import from_plain
from chaosctl.applications.records.flow import trial_flow
from chaosctl.applications.records.trials import StackTrace
from chaosctl.recording.files.folder import SEARCH_FILE, invalid_file_error, read_json, safe_join, validate_json
from chaosctl.recording.files.stored_run import read_run
from chaosctl.support.errors import ExitCode

EXPLORATION_FILE = "explore.json"


class PlannedTrial(msgspec.Struct, kw_only=True, omit_defaults=True):
    """An entry of the plan."""

    name: str
    fault: TrialTable
    """Its entry in `[[trials]]`."""
    covers: str = ""
    """The commit or the race that it tests. A pass needs one injected trial of each, but none of the other trials."""
    is_long: bool = False
    """Whether it is an outage, which takes much longer than other trials."""
    fallback: "PlannedTrial | None" = None
    """Takes its place if the two requests of a race share a connection."""


class SearchRun(msgspec.Struct, kw_only=True):
    """One instance of the application."""

    path: list[str]
    """The parts of the path of its run, from the folder of search.json."""
    repeats: bool = False
    """Whether it only repeats the trials that went wrong in the others."""
    trials: list[str] | None = None
    """The trials whose results count. None stands for all in the recording."""
    is_disturbed: bool = False
    """Whether another instance may have interfered with it after those trials."""


class Search(msgspec.Struct, kw_only=True):
    """The content of search.json."""

    experiment: str
    file: str = ""
    """The application's file, from the folder of search.json."""
    expect_overrides: list[str] = []
    """The arguments of `--set` that change `[expect]`."""
    plan: list[PlannedTrial] = []
    runs: list[SearchRun] = []
    why_stopped: str = ""
    """Why trials of the plan were left, if any were."""
    why_not_repeated: str = ""
    """Why suspects were not repeated on new servers, if any were left."""
    is_interrupted: bool = False
    shared_file: str = ""
    """A file that several instances may have written."""
    notes: list[str] = []
    """What the plan leaves out by design."""
    remarks: list[str] = []
    tests: dict[str, str] = {}
    """The file of the regression test, by the name of its trial."""
    workers: int = 1
    """The largest number of instances that took trials at the same time."""
    first_suspect_s: float | None = None
    search_s: float = 0.0
    """Like `first_suspect_s`, it counts from the first trial."""
    wall_s: float = 0.0

    def mark_interrupted(self) -> None:
        self.is_interrupted = True
        self.why_stopped = "the search was interrupted"
        self.why_not_repeated = "interrupted"


class Statement(msgspec.Struct):
    """A message that decides a finding. In a race, its `sender` is the "first" or the "second" request."""

    sender: str
    receiver: str
    text: str
    """Its SQL without values, or else its label."""
    note: str
    """What became of it."""
    rank: int
    """The lower it is, the more the message tells. A short report shows only the first few."""


class LoggedTrace(StackTrace, frozen=True):
    """A stack trace of a finding."""

    occasion: str
    """Such as "during the retry". Empty if chaosctl has provoked the error only to find the line of a message."""


class Finding(msgspec.Struct, kw_only=True):
    """Trials that went wrong for the same cause."""

    title: str
    verdict: Literal["fail", "unknown"]
    kind: str
    """What went wrong in a word or two, such as "doubled", or "to review"."""
    cause: str
    keys: list[str]
    """The keys of `[expect.accept]` that accept all its trials: one for each request and kind of symptom."""
    question: str = ""
    """What the user must decide, if the recording cannot tell. Those keys say that the behaviour is intended."""
    ignore: list[str] = []
    matters: list[str] = []
    """For a difference to review: the values of `expect.ignore` and `expect.matters`, either of which settles it."""
    requests: list[str]
    faults: list[str]
    """The fault of each of these trials. The fields below are about the first trial."""
    details: list[str]
    """Sentences on what was found, and on why it is not proven."""
    subjects: list[str] = []
    """The tables, stubs and effects that are wrong."""
    rows: list[tuple[str, str, str]] = []
    """A heading, and then each value that differs: its name, what the trial left, and what a reference run leaves."""
    statements: list[Statement] = []
    stacks: list[LoggedTrace] = []
    file: str = ""
    """The regression test, if its trial has gone wrong again on new servers."""
    run: list[str] = []
    """The run that has the trial, as the parts of a path from the folder of explore.json."""
    trial: int
    """The position of the trial in that run."""

    def flow_in(self, folder: Path) -> RequestFlow:
        """Read the messages of the trial, given the folder of explore.json. Raises BadInput for a damaged run."""
        return trial_flow(read_run(safe_join(folder, *self.run)).recording, self.trial, self.subjects)


class TriedRequest(msgspec.Struct, kw_only=True):
    """How many trials of one request have happened. A race of two different requests counts for both."""

    name: str
    faults: int = 0
    races: int = 0
    left: int = 0
    """The number of its planned trials that did not run."""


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
    requests: list[TriedRequest]
    planned: int
    """The number of trials that were planned."""
    tried: int
    """The number of trials that happened."""
    not_tried: dict[str, list[str]] = {}
    """The other trials of the plan, by a reason such as "did not run, because --time was reached"."""
    endings: dict[str, int] = {}
    """How many trials whose changes were compared are "done", "undone", "neither" or, if any, "unclear"."""
    findings: list[Finding]
    accepted: list[str]
    """The findings that `[expect.accept]` has, each with its reason."""
    remarks: list[str]
    """What was unusual, but is no failure."""
    gaps: list[str]
    """What should have been tested and was not. Each prevents a pass."""
    not_tested: list[str]
    """What an exploration leaves out by design."""
    not_compared: dict[str, list[str]]
    """Tables, columns and keys, by the reason."""
    workers: int
    first_finding_s: float | None
    """The time until the first finding, if any. Like `search_s`, it counts from the first trial."""
    search_s: float
    wall_s: float
    """The real time that the whole command took."""

    @property
    def is_as_expected(self) -> bool:
        return self.exit_code == ExitCode.PASSED

    def __bool__(self) -> bool:
        """Whether it was as expected, so that `assert explore(...)` cannot hide a failure."""
        return self.is_as_expected


def read_exploration(folder: Path) -> ApplicationExploration | None:
    """Return the exploration in a run folder, or None for an ordinary run. Raises BadInput if it is damaged."""
    file = safe_join(folder, EXPLORATION_FILE)
    content = read_json(file)
    return None if content is None else validate_json(file, content, ApplicationExploration)


def read_search(folder: Path) -> Search | None:
    """Return the search in a run folder, or None for an ordinary run. Raises BadInput if it is damaged."""
    file = safe_join(folder, SEARCH_FILE)
    content = read_json(file)
    try:
        return None if content is None else from_plain(content, Search)
    except msgspec.ValidationError as error:
        raise invalid_file_error(file, f"invalid run file: {error}") from error
