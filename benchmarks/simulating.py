"""Runs the experiments of the benchmarks in simulation."""

from pathlib import Path

from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import make_plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import run_in_simulation


def simulate(toml: str, *overrides: str, seed: int = 1, results: Path | None = None) -> RunResult:
    """Simulate, check and measure an experiment. It stays in memory unless `results` names a folder.

    `overrides` are arguments of `--set`, such as `workload.clients=16`.
    """
    experiment = load(toml, catalogue(), overrides=overrides)
    plan = make_plan(experiment, seed)
    return run_in_simulation(plan, results)
