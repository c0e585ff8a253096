"""Saves, reads and compares baselines for `run --save-baseline` and `run --baseline`.

A baseline is a file with the results of simulating an experiment with fixed seeds. Repeating these simulations later
shows whether a change made the system worse.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from chaosctl.analysis.history.files.search_documents import BaselineComparison
from chaosctl.cli.output import print_notice
from chaosctl.experiment.library import find_experiment
from chaosctl.experiment.model import Experiment
from chaosctl.runner.planning import load_plan
from chaosctl.search import baseline
from chaosctl.search.baseline import Baseline
from chaosctl.search.baseline_changes import compare_with
from chaosctl.support.errors import naming_errors, resolve_all
from chaosctl.support.machine import core_count


@dataclass(frozen=True)
class SavedBaseline:
    """The measurements that were saved earlier, and the experiment as it is now. `name` labels it in reports."""

    name: str
    experiment: Experiment
    measurements: Baseline
    overrides: Sequence[str]

    def compare(self, results: Path) -> BaselineComparison:
        """Simulate the baseline's seeds and return the differences. Suggested commands will use `results`."""
        with naming_errors(self.name):
            comparison = compare_with(self.measurements, self.experiment, self.name, core_count())
        return replace(comparison, results=str(results), overrides=list(self.overrides))


def save_baselines(names: Sequence[str], overrides: Sequence[str]) -> None:
    """Simulate each experiment and save its baseline beside its file. All files are validated first."""
    files = [find_experiment(name) for name in names]
    # Planning proves that a file can be simulated. Its seed is irrelevant, because a baseline has seeds of its own.
    plans = [load_plan(file, seed=0, overrides=overrides, simulate=True) for file in files]
    for file, plan in zip(files, plans, strict=True):
        baseline_file = baseline.path_of(file)
        with naming_errors(str(file), when=len(files) > 1):
            baseline.save(baseline.create(plan.experiment, core_count()), baseline_file)
        print_notice(f"Saved {baseline_file}")


def read_baselines(names: Sequence[str], overrides: Sequence[str]) -> list[SavedBaseline]:
    """Return each experiment with its baseline. Raises BadInput with the errors of all of them."""

    def read(name: str) -> SavedBaseline:
        file = find_experiment(name)
        experiment = load_plan(file, seed=0, overrides=overrides, simulate=True).experiment
        return SavedBaseline(name, experiment, baseline.read(baseline.path_of(file), experiment.code_folder), overrides)

    return resolve_all(read, names)
