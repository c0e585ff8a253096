"""What `run` and its kin share: from names on the command line to plans, and from a plan to a finished run."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

import typer

from chaosctl.cli.plans import load_plan
from chaosctl.errors import BadInput, Diagnostic
from chaosctl.experiment.library import find
from chaosctl.experiment.model import Experiment

if TYPE_CHECKING:
    from chaosctl.history.findings import BaselineComparison
    from chaosctl.search.baseline import Baseline


def save_baselines(names: Sequence[str]) -> None:
    """Simulate each experiment over the baseline's seeds, and write what it gave beside it; raises BadInput."""
    from chaosctl.experiment.dump import dump  # noqa: PLC0415
    from chaosctl.search import baseline  # noqa: PLC0415
    from chaosctl.search.pool import cores  # noqa: PLC0415

    files = [find(name) for name in names]
    plans = [load_plan(file, seed=0, overrides=(), simulate=True) for file in files]
    for file, plan in zip(files, plans, strict=True):
        experiment = plan.experiment.model_copy(update={"description": "", "seed": None})
        baseline.save(baseline.measured(dump(experiment), cores()), baseline.path_of(file))
        typer.echo(str(baseline.path_of(file)))


def read_baselines(names: Sequence[str], overrides: Sequence[str]) -> "list[tuple[Experiment, Baseline]]":
    """Return each experiment with its baseline, before anything runs; raises BadInput with all that is wrong."""
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.search import baseline  # noqa: PLC0415

    found, diagnostics = [], list[Diagnostic]()
    for name in names:
        try:
            experiment = load_plan(find(name), seed=0, overrides=overrides, simulate=True).experiment
            found.append((experiment, baseline.read(baseline.path_of(find(name)))))
        except BadInput as error:
            diagnostics += error.diagnostics
    if diagnostics:
        raise BadInput(diagnostics)
    return found


def compare_with_baseline(experiment: "Experiment", before: "Baseline", name: str) -> "BaselineComparison":
    """Simulate a baseline's experiment with today's code, and return what changed; `name` is the user's word for it."""
    from chaosctl.search import baseline  # noqa: PLC0415
    from chaosctl.search.pool import cores  # noqa: PLC0415

    return baseline.compared(before, experiment, name, cores())
