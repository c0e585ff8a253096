"""A pytest plugin: `pytest --chaos experiments/` makes each seed of each experiment file a test.

A test passes exactly where `chaosctl run` would exit with 0, and its failure names the command that repeats the run.
Experiments are simulated where that is possible. The others run on real processes and are recorded in `results/`.
Without --chaos the plugin does nothing, and loads nothing else of chaosctl.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

RESULTS = "results"

MAX_LINES = 12
"""Of the evidence so many lines are shown in a failure; the command shows all."""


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
    return is_run or collection_path == config.invocation_params.dir / RESULTS or None


def pytest_collect_file(file_path: Path, parent: pytest.Collector) -> "ExperimentFile | None":
    """Return the collector of an experiment file; None for other TOML files, which have no system and no duration."""
    if file_path.suffix != ".toml" or not parent.config.getoption("--chaos"):
        return None
    import tomli  # noqa: PLC0415

    try:
        content = tomli.loads(file_path.read_text(encoding="utf-8"))
    except (tomli.TOMLDecodeError, UnicodeDecodeError):
        content = {"system": {}}  # Not for us to pass over: collecting it tells what is wrong, and where.
    if "system" not in content:
        return None
    return ExperimentFile.from_parent(parent, path=file_path)


class NotAsExpected(Exception):
    """A run that is not as its file expects: what a failure shows."""


class ExperimentFile(pytest.File):
    """An experiment file: its items are its seeds."""

    def collect(self) -> "Iterator[pytest.Item]":
        """Yield an item a seed; raises where the file is wrong, with every mistake in it."""
        from chaosctl.catalogue import catalogue  # noqa: PLC0415
        from chaosctl.cli.plans import load_plan  # noqa: PLC0415
        from chaosctl.errors import BadInput  # noqa: PLC0415
        from chaosctl.experiment.load import load_file  # noqa: PLC0415

        try:
            experiment = load_file(self.path, catalogue())
        except BadInput as error:
            raise self.CollectError(str(error)) from None
        try:
            load_plan(self.path, seed=0, overrides=(), simulate=True)
            simulate = True
        except BadInput:  # If it cannot run on processes either, its tests fail and say why.
            simulate = False
        count = self.config.getoption("--chaos-seeds")
        for seed in range(count) if count else (experiment.seed or 0,):
            yield SeedItem.from_parent(self, name=f"seed-{seed}", seed=seed, simulate=simulate)


class SeedItem(pytest.Item):
    """One seed of an experiment."""

    def __init__(self, *, seed: int, simulate: bool, **others: Any) -> None:
        super().__init__(**others)
        self.seed = seed
        self.simulate = simulate

    def runtest(self) -> None:
        """Run the seed; raises NotAsExpected where it is not as the file expects, or cannot run."""
        from chaosctl.cli.plans import load_plan  # noqa: PLC0415
        from chaosctl.errors import ChaosctlError, ExitCode  # noqa: PLC0415
        from chaosctl.runner.run import run_in_simulation, run_slow_enough  # noqa: PLC0415

        results = self.config.invocation_params.dir / RESULTS
        try:
            plan = load_plan(self.path, seed=self.seed, overrides=(), simulate=self.simulate)
            finished = run_in_simulation(plan, None) if self.simulate else run_slow_enough(plan, results)
        except ChaosctlError as error:
            raise NotAsExpected(str(error)) from None
        if finished.interrupted:
            raise KeyboardInterrupt
        if finished.exit_code == ExitCode.PASSED:
            return
        found = finished.verdict
        said = [found.why, *found.reasons]
        for name, check in found.checks.items():
            if check.valid == "fail":
                said += [f"{name}: {check.why}", *(f"    {finding.text}" for finding in check.evidence)]
        verdict = f"{found.verdict}, expected {found.expected}"
        raise NotAsExpected("\n".join([verdict, *dict.fromkeys(said[:MAX_LINES]), f"to repeat: {self.command}"]))

    @property
    def command(self) -> str:
        """The command that runs the same again and keeps it."""
        return f"chaosctl run{' --simulate' if self.simulate else ''} --seed {self.seed} {self.path}"

    def repr_failure(self, excinfo: pytest.ExceptionInfo[BaseException], style: Any = None) -> Any:
        """Return the run's own words, without a traceback; a bug of ours keeps its own."""
        if isinstance(excinfo.value, NotAsExpected):
            return str(excinfo.value)
        return super().repr_failure(excinfo, style)

    def reportinfo(self) -> tuple[Path, int, str]:
        """Return where the item is from and what it is called."""
        return self.path, 0, f"{self.path.stem} {self.name}"
