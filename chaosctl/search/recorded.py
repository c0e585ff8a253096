"""Load the experiment from a run's folder, for commands that check or replay the run.

An experiment may name Python files, and loading a file executes it. That is a risk, because the folder may come from
someone else. There are two kinds of such files:

- A file with code that the command needs, such as a check. We load it only if the user has run it before.
- A file that describes how to start the system under test, such as a server of the user's own. Checking a run does not
  start the system, so we never load this file. The subject's `Scope` puts a placeholder in its place.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import msgspec

from chaosctl.analysis.metrics import measure_all
from chaosctl.analysis.verdict.decide import judge
from chaosctl.experiment.load import load, load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.dump import dump_tables
from chaosctl.recording.files.digests import unlist, writing
from chaosctl.recording.files.folder import (
    CONTROLS_FILE,
    DECIDING_FILE,
    EXPERIMENT_FILE,
    METRICS_FILE,
    VERDICT_FILE,
    write_json,
)
from chaosctl.recording.files.stored_run import StoredRun, read_run, require_intact
from chaosctl.recording.migration import migrated_table
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.journaling.trust import untrusted_files
from chaosctl.runner.subjects import subject_of
from chaosctl.support.errors import BadInput
from chaosctl.support.text import shell_argument
from chaosctl.support.user_code import UserCode


def judge_again(folder: Path, overrides: Sequence[str], *, write: bool) -> StoredRun:
    """Recompute the metrics and verdict of a run, and with `write` save them. Raises BadInput if it cannot be read."""
    run = read_run(folder)
    require_intact(folder)
    experiment = recorded_experiment(run, overrides)
    subject = subject_of(experiment)
    run.recording.info = subject.with_expectations(run.recording.info)
    metrics = measure_all(run.recording, experiment.shown_metrics)
    verdict = judge(run.recording, experiment.expect, subject.check_names, metrics, experiment.workload.regions)
    if overrides:  # The control runs were judged by the limits in the file.
        run = msgspec.structs.replace(run, controls=(), deciding=None)
    if overrides and write:
        unlist(folder, CONTROLS_FILE, DECIDING_FILE)
    if write:
        with writing(folder, METRICS_FILE, VERDICT_FILE):
            write_json(folder / METRICS_FILE, metrics.as_json())
            write_json(folder / VERDICT_FILE, verdict)
    return msgspec.structs.replace(run, verdict=verdict, metrics=metrics)


def recorded_experiment(run: StoredRun, changes: Sequence[str] = ()) -> Experiment:
    """Return the experiment of a run, with `changes` as for `--set`, or raise BadInput.

    A user's system description is replaced by a placeholder. Such an experiment can be checked, but not run.
    """
    restricted = replace(catalogue(), activate_code=partial(_activate_if_trusted, run), is_for_recording=True)
    file = run.folder / EXPERIMENT_FILE
    if table := migrated_table(file):
        return load(dump_tables(table), restricted, file=str(file), overrides=changes)
    return load_file(file, restricted, changes)


def _activate_if_trusted(run: StoredRun, code: UserCode) -> None:
    """Execute the experiment's Python files, or raise BadInput if the user has never run one of them."""
    if files := untrusted_files(code):
        # The new run becomes the newest of its experiment, so it should be the same run as far as possible.
        options = ["--simulate"] if run.recording.info.setup.is_simulated else []
        arguments = [*options, "--seed", run.metadata.get("seed", 0), run.folder / EXPERIMENT_FILE]
        advice = f"If you trust it, run it once: chaosctl run {' '.join(map(shell_argument, arguments))}"
        raise BadInput(f"{run.folder}: needs {files[0]}, which you have never run. {advice}")
    code.activate()
