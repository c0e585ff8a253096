"""Load the experiment from a run's folder, for commands that check or replay the run.

An experiment may name Python files, and loading a file executes it. That is a risk, because the folder may come from
someone else. There are two kinds of such files:

- A file with code that the command needs, such as a check. We load it only if the user has run it before.
- A file that describes how to start the system under test (`system.service.kind = "mine.py"`). Checking a run does not
  start the system, so we never load this file. A placeholder takes its place.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from chaosctl.analysis.history.files.folder import EXPERIMENT_FILE
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.toml.positions import path_text
from chaosctl.experiment.toml.short_form import written_path
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.recording.trust import untrusted_files
from chaosctl.support.errors import BadInput
from chaosctl.support.user_code import UserCode, is_user_file

PLACEHOLDER_KIND = "recorded"
"""Takes the place of the user's file in `system.service.kind`."""


def recorded_experiment(run: StoredRun, changes: Sequence[str] = ()) -> Experiment:
    """Return the experiment of a run, with `changes` as for `--set`, or raise BadInput.

    A user's system description is replaced by a placeholder. Such an experiment can be checked, but not run.
    """
    services = run.experiment.system.services
    overrides = list(changes)
    for name, service in services.items():
        if is_user_file(service.kind):
            key = path_text(written_path(services, name))
            # The placeholder has no options. `[swarm]` lists other values for keys, and may name those options too.
            overrides += [f'{key}.kind="{PLACEHOLDER_KIND}"', f"{key}.options={{}}", "swarm={}"]

    restricted_catalogue = replace(
        catalogue(),
        activate_code=partial(_activate_if_trusted, run),
        placeholder_kind=PLACEHOLDER_KIND,
    )
    return load_file(run.folder / EXPERIMENT_FILE, restricted_catalogue, overrides)


def _activate_if_trusted(run: StoredRun, code: UserCode) -> None:
    """Execute the experiment's Python files, or raise BadInput if the user has never run one of them."""
    if files := untrusted_files(code):
        advice = f"If you trust it, run it once: chaosctl run {run.folder / EXPERIMENT_FILE}"
        raise BadInput(f"{run.folder}: needs {files[0]}, which you have never run. {advice}")
    code.activate()
