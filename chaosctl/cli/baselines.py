"""Saves, reads and compares baselines for `report --save-baseline`, `run --baseline` and `sweep --baseline`.

A baseline is a file with the results of simulating an experiment with fixed seeds. Repeating these simulations later
shows whether a change made the system worse.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import typer
from msgspec.structs import replace

from chaosctl.cli.plans import load_plan
from chaosctl.errors import BadInput, Diagnostic
from chaosctl.experiment.library import find
from chaosctl.experiment.model import Experiment
from chaosctl.history.findings import BaselineComparison
from chaosctl.search import baseline
from chaosctl.search.baseline import Baseline
from chaosctl.search.pool import cores


@dataclass(frozen=True)
class SavedBaseline:
    """A baseline, and its experiment as it is now. `name` labels the experiment in reports."""

    name: str
    experiment: Experiment
    measurements: Baseline

    def compare(self, results: Path) -> BaselineComparison:
        """Repeat the baseline's simulations and return the differences. Suggested commands will use `results`."""
        comparison = baseline.compared(self.measurements, self.experiment, self.name, cores())
        return replace(comparison, results=str(results))


def save_baselines(names: Sequence[str]) -> None:
    """Simulate each experiment and save its baseline beside its file. All files are validated first."""
    files = [find(name) for name in names]
    plans = [load_plan(file, seed=0, overrides=(), simulate=True) for file in files]
    for file, plan in zip(files, plans, strict=True):
        baseline.save(baseline.create(plan.experiment, cores()), baseline.path_of(file))
        typer.echo(str(baseline.path_of(file)))


def read_baselines(names: Sequence[str], overrides: Sequence[str]) -> list[SavedBaseline]:
    """Return each experiment with its baseline. Raises BadInput with the errors of all of them."""
    saved: list[SavedBaseline] = []
    diagnostics: list[Diagnostic] = []
    for name in names:
        try:
            experiment = load_plan(find(name), seed=0, overrides=overrides, simulate=True).experiment
            measurements = baseline.read(baseline.path_of(find(name)), experiment.code_folder)
            saved.append(SavedBaseline(name, experiment, measurements))
        except BadInput as error:
            diagnostics += error.diagnostics
    if diagnostics:
        raise BadInput(diagnostics)
    return saved
