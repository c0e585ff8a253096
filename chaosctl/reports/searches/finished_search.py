"""The document of a `sweep`, `explore` or `verify`, with what every format needs to show it."""

from pathlib import Path
from typing import NamedTuple, cast

from chaosctl.recording.files.folder import read_json, validate_json
from chaosctl.recording.files.origin import file_argument, read_origin
from chaosctl.recording.files.run_order import runs_of
from chaosctl.recording.files.search_documents import SweepDocument, VerifyDocument
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.screen.blocks import Screen
from chaosctl.reports.searches.explore_screen import explore_screen, found_run
from chaosctl.reports.searches.sweep_screen import sweep_screen
from chaosctl.reports.searches.verify_screen import proving_run, verify_screen
from chaosctl.support.text import path_argument


class FinishedSearch(NamedTuple):
    """A search, and the folder RESULTS/EXPERIMENT that has its runs."""

    document: SweepDocument | VerifyDocument
    folder: Path

    @classmethod
    def read(cls, file: Path) -> "FinishedSearch":
        """Return the search in RESULTS/EXPERIMENT/COMMAND/COMMAND.json. Raises BadInput if it is damaged."""
        if file.stem == "verify":
            return cls(validate_json(file, read_json(file), VerifyDocument), file.parent.parent)
        document = validate_json(file, read_json(file), SweepDocument)
        if "arguments" not in document and (origin := read_origin(file.parent)):  # The first format lacks them.
            settings = [word for override in origin.overrides for word in ("--set", override)]
            document["arguments"] = [*settings, path_argument(file_argument(file.parent) or origin.file)]
        return cls(document, file.parent.parent)

    def screen(self, *, show_all: bool = False) -> Screen:
        if verification := self._verification:
            return verify_screen(verification, self.folder, show_all=show_all)
        build = explore_screen if self._sweep["swarm"] else sweep_screen
        return build(self._sweep, self.folder, show_all=show_all)

    def reported_run(self) -> StoredRun | None:
        """Return the failed run that the screen shows in place of the search. A sweep has none."""
        if verification := self._verification:
            return proving_run(verification, self.folder)
        return found_run(self._sweep, self.folder) if self._sweep["swarm"] else None

    def kept_runs(self) -> list[Path]:
        """Return the folders of the runs that are worth a page, as far as they still exist."""
        roles = self.roles_of_runs()
        return [run for run in runs_of(self.folder) if run.name in roles]

    def roles_of_runs(self) -> dict[str, str]:
        """Return why the search has kept each run, by the name of its folder."""
        roles = {}
        if verification := self._verification:
            sweep = verification["swarm"]
            if violation := verification["counterexample"]:
                roles[violation["run"]] = "the counterexample, step by step"
        else:
            sweep = self._sweep
            if shrunk := sweep.get("shrunk"):
                roles[shrunk["run"]] = "the smallest experiment that still fails"
            if worst := sweep["worst"]:
                roles[worst["run"]] = _role_of_worst(sweep)
        for group in sweep["groups"] if sweep else []:
            roles.setdefault(group["run"], f"the first run that failed {group['violates']}")
        return {Path(path).name: role for path, role in roles.items()}

    @property
    def runs_document(self) -> SweepDocument | None:
        """The document of a `sweep` or an `explore`, or None for `verify`."""
        return None if self._verification else self._sweep

    @property
    def _verification(self) -> VerifyDocument | None:
        return cast("VerifyDocument", self.document) if "states" in self.document else None

    @property
    def _sweep(self) -> SweepDocument:
        assert self._verification is None, "only `sweep` and `explore` write this document"
        return cast("SweepDocument", self.document)


def _role_of_worst(sweep: SweepDocument) -> str:
    """Name the measure of `Sweep.worst_run`, because a threshold on another metric has a worst seed of its own."""
    run = "the unknown run" if sweep["unknown"] else "the run"
    if "downtime/all" in sweep["metrics"]:
        return f"{run} with the longest downtime"
    if "availability/all" in sweep["metrics"]:
        return f"{run} with the lowest availability"
    if "failover-time/all" in sweep["metrics"]:
        return f"{run} with the slowest failover"
    return "the first unknown run" if sweep["unknown"] else "the first run"


def newest_run_name(folder: Path) -> str:
    """Return the name of the last run in RESULTS/EXPERIMENT, or "" if there is none."""
    runs = runs_of(folder) if folder.is_dir() else []
    return runs[-1].name if runs else ""
