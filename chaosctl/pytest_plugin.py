"""A pytest plugin: `pytest --chaos experiments/` makes each seed of each experiment file a test.

A test passes exactly if `chaosctl run` would exit with 0, and its failure names the command that repeats the run.
Experiments are simulated if possible. The others run on real processes and are recorded in `results/`.
Without --chaos the plugin does nothing, and loads nothing else of chaosctl.
"""

# ruff: noqa: PLC0415 - pytest imports this plugin in every project, so chaosctl itself is imported on demand.

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from chaosctl.runner.result import RunResult

RESULTS_FOLDER = "results"

MAX_EVIDENCE_LINES = 12


def pytest_addoption(parser: pytest.Parser) -> None:
    """Declare --chaos and --chaos-seeds."""
    group = parser.getgroup("chaosctl")
    group.addoption("--chaos", action="store_true", help="Run chaosctl's experiment files (*.toml).")
    group.addoption("--chaos-seeds", type=int, help="Run seeds 0 to N-1 of each file, in place of the file's own.")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out recorded runs, which contain copies of their experiments: `results/`, and run folders elsewhere."""
    if not config.getoption("--chaos"):
        return None
    is_run = all((collection_path / name).is_file() for name in ("run.json", "experiment.toml"))
    if is_run or collection_path == config.invocation_params.dir / RESULTS_FOLDER:
        return True
    return None  # False would overrule other plugins.


def pytest_collect_file(file_path: Path, parent: pytest.Collector) -> "ExperimentFile | None":
    """Collect the TOML files that `chaosctl run FOLDER` would take for experiments."""
    if file_path.suffix != ".toml" or not parent.config.getoption("--chaos"):
        return None
    from chaosctl.runner.find_experiments import is_review_file, may_be_experiment

    if not may_be_experiment(file_path) or is_review_file(file_path):
        return None
    return ExperimentFile.from_parent(parent, path=file_path)


class NotAsExpected(Exception):
    """A run did not have the expected result. The message is the test's failure report."""


class ExperimentFile(pytest.File):
    """An experiment file: its items are its seeds."""

    def collect(self) -> "Iterator[pytest.Item]":
        """Yield one test per seed. An invalid file is a collection error that lists all diagnostics."""
        from chaosctl.experiment.load import load_file
        from chaosctl.runner.catalogue import catalogue
        from chaosctl.support.errors import BadInput

        try:
            experiment = load_file(self.path, catalogue())
        except BadInput as error:
            raise self.CollectError(str(error)) from None
        simulate = self._can_simulate()
        seed_count = self.config.getoption("--chaos-seeds")
        seeds = range(seed_count) if seed_count else [experiment.seed or 0]
        for seed in seeds:
            yield SeedItem.from_parent(self, name=f"seed-{seed}", seed=seed, simulate=simulate)

    def _can_simulate(self) -> bool:
        from chaosctl.runner.planning import load_plan
        from chaosctl.support.errors import BadInput

        try:
            load_plan(self.path, seed=0, overrides=(), simulate=True)
        except BadInput:
            return False  # If it cannot run on processes either, its tests fail and say why.
        return True


class SeedItem(pytest.Item):
    """One seed of an experiment."""

    def __init__(self, *, seed: int, simulate: bool, **kwargs: Any) -> None:
        super().__init__(**kwargs)
        self.seed = seed
        self.simulate = simulate

    def runtest(self) -> None:
        """Run the seed. Raises NotAsExpected if the result is unexpected or the run cannot be completed."""
        from chaosctl.runner.planning import load_plan
        from chaosctl.runner.run import run_in_simulation
        from chaosctl.runner.slow_motion import run_slow_enough
        from chaosctl.support.errors import ChaosctlError, ExitCode

        results_folder = self.config.invocation_params.dir / RESULTS_FOLDER
        try:
            plan = load_plan(self.path, seed=self.seed, overrides=(), simulate=self.simulate)
            result = run_in_simulation(plan, None) if self.simulate else run_slow_enough(plan, results_folder)
        except ChaosctlError as error:
            raise NotAsExpected(str(error)) from None
        if result.interrupted:
            raise KeyboardInterrupt
        if result.exit_code != ExitCode.PASSED:
            raise NotAsExpected(self._failure_report(result))

    def _failure_report(self, result: "RunResult") -> str:
        """Return the verdict, the first lines of its evidence, and the command that repeats the run."""
        verdict = result.verdict
        lines = [verdict.why, *verdict.reasons]
        for name, check in verdict.checks.items():
            if check.result == "fail":
                lines += [f"{name}: {check.why}", *(f"    {evidence.text}" for evidence in check.evidence)]
        headline = f"{verdict.verdict}, expected {verdict.expected}"
        distinct_lines = dict.fromkeys(lines[:MAX_EVIDENCE_LINES])
        return "\n".join([headline, *distinct_lines, f"to repeat: {self.command}"])

    @property
    def command(self) -> str:
        """The command that repeats and records this run."""
        run = "chaosctl run --simulate" if self.simulate else "chaosctl run"
        return f"{run} --seed {self.seed} {self.path}"

    def repr_failure(self, excinfo: pytest.ExceptionInfo[BaseException], style: Any = None) -> Any:
        """Report an unexpected result without a traceback."""
        if isinstance(excinfo.value, NotAsExpected):
            return str(excinfo.value)
        return super().repr_failure(excinfo, style)

    def reportinfo(self) -> tuple[Path, int, str]:
        return self.path, 0, f"{self.path.stem} {self.name}"
