"""Saves a search after each trial, so that `chaosctl check` can judge it even after `kill -9`.

search.json names the trials that are done, and their results follow from the recordings.
Each instance of the application records one run. The first run's folder holds everything:

    results/shop/TIME-SEED/                   the first run, with search.json
    results/shop/TIME-SEED/shop/TIME-SEED/    each further run
"""

import os
import shutil
from pathlib import Path

from chaosctl.applications.oracle.judge import Judgement, judge_trials
from chaosctl.applications.oracle.verdict.runs import counted_trials
from chaosctl.applications.records.encoding import to_plain
from chaosctl.applications.records.exploration import Search, SearchRun, read_search
from chaosctl.applications.records.warm_up import WarmUp
from chaosctl.recording.files.digests import unlist
from chaosctl.recording.files.folder import (
    LATEST_LINK,
    SEARCH_FILE,
    safe_join,
    write_json,
)
from chaosctl.recording.files.stored_run import read_run
from chaosctl.services.experiment.application_model import ApplicationExperiment
from chaosctl.support.errors import BadInput


class SavedSearch:
    """A search and its folder, which is that of its first run. It has no folder until that run has begun."""

    def __init__(self, file: Path, experiment: ApplicationExperiment) -> None:
        self.record = Search(experiment=experiment.name)
        self.folder: Path | None = None
        self._file = file
        self._experiment = experiment

    def save(self, search: Search) -> None:
        if self.folder:
            search.file = os.path.relpath(self._file.parent.resolve() / self._file.name, self.folder.resolve())
            unlist(self.folder, SEARCH_FILE)  # We list it only at the end, when no instance writes to that list.
            write_json(self.folder / SEARCH_FILE, to_plain(search))

    def read_trials(self, entry: SearchRun) -> tuple[WarmUp, dict[str, Judgement]]:
        """Return the warm-up of a run, and the last judgement of each trial that counts, by the trial's name.

        A damaged run is treated as empty. Only if it is the first run of the search is BadInput raised.
        """
        assert self.folder, "it has a run"
        try:
            run = read_run(safe_join(self.folder, *entry.path))
        except BadInput:
            if not entry.path:  # No report can do without the first run.
                raise
            return WarmUp(), {}
        expect = self._experiment.expect
        reference, recorded = judge_trials(run.recording, expect.ignore, expect.matters)
        counted = counted_trials(entry, run, reference.warm_up, recorded)
        return reference.warm_up, {judgement.trial.name: judgement for judgement in counted}

    def close(self) -> None:
        """Remove the runs that the saved search does not name."""
        if self.folder and (search := read_search(self.folder)):
            further_runs = safe_join(self.folder, self.folder.parent.name)
            (further_runs / LATEST_LINK).unlink(missing_ok=True)
            named_runs = {self.folder.joinpath(*run.path) for run in search.runs}
            for path in set(further_runs.glob("*Z-*")) - named_runs:  # The TIME of a run ends in Z.
                shutil.rmtree(path, ignore_errors=True)
