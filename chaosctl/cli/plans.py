"""Turns the experiments named on the command line into plans, runs them, and records which ones ran.

A plan is an experiment that is ready to run: its seed is chosen, and its pattern, workloads and programs are located.
It is made for one of the two *runtimes*: a simulation in this process, or real processes in real time.
"""

import secrets
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import typer

from chaosctl.analysis.history.files.run_lookup import CommandRuns, save_command
from chaosctl.cli.programs import resolve_programs
from chaosctl.cli.progress import showing_progress
from chaosctl.experiment.library import find_experiment
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.runner.catalogue import catalogue, load_workload, pattern_of
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import Watcher, run_in_simulation, run_on_processes
from chaosctl.runner.slow_motion import run_slow_enough
from chaosctl.support.errors import BadInput, ChaosctlError, Diagnostic

RANDOM_SEED_BITS = 32
"""Keeps a random seed short enough to type after --seed."""


def load_plans(
    names: Sequence[str], *, seed: int | None, overrides: Sequence[str], simulate: bool | None
) -> list[Plan]:
    """Load a plan for each file or built-in experiment. Raises BadInput with the errors of all of them."""
    plans: list[Plan] = []
    diagnostics: list[Diagnostic] = []
    for name in names:
        try:
            plans.append(load_plan(find_experiment(name), seed=seed, overrides=overrides, simulate=simulate))
        except BadInput as error:
            diagnostics.extend(error.diagnostics)
    if diagnostics:
        raise BadInput(diagnostics)
    return plans


def load_plan(path: Path, *, seed: int | None, overrides: Sequence[str], simulate: bool | None) -> Plan:
    """Load one experiment file and plan it as `plan_of` does."""
    return plan_of(load_file(path, catalogue(), overrides), path, seed=seed, simulate=simulate)


def plan_of(experiment: Experiment, path: Path, *, seed: int | None, simulate: bool | None) -> Plan:
    """Plan an experiment whose programs are relative to the file `path`.

    `seed` defaults to the experiment's seed, or else a random one. If `simulate` is None, built-in patterns are
    simulated and the user's programs run as processes. Raises BadInput if the experiment cannot use that runtime.
    """
    if simulate is None:
        simulate = not experiment.system.is_external
    _require_allowed_runtime(experiment, path, simulate=simulate)
    if experiment.system.is_external:
        experiment = resolve_programs(experiment, path, simulate=simulate)

    pattern = pattern_of(experiment)
    if seed is None:
        seed = experiment.seed
    if seed is None:
        seed = secrets.randbits(RANDOM_SEED_BITS)
    plan = make_plan(experiment, seed, pattern, load_workload)
    if simulate:
        _require_no_real_servers(plan, path)
    return plan


def _require_allowed_runtime(experiment: Experiment, path: Path, *, simulate: bool) -> None:
    """Raise BadInput if `runtimes` in the experiment's [expect] table excludes the chosen one."""
    expect = experiment.expect
    if simulate and "simulation" not in expect.runtimes:
        raise BadInput(f"{path}: cannot run in simulation: {expect.why}. Use `chaosctl run` without --simulate.")
    if not simulate and "processes" not in expect.runtimes:
        raise BadInput(f"{path}: cannot run on processes: {expect.why}. Use `chaosctl run` with --simulate.")


def _require_no_real_servers(plan: Plan, path: Path) -> None:
    """Raise BadInput if the plan needs a real database or broker, which a simulation cannot include."""
    if plan.server_kinds:
        option = "backend" if plan.databases else "broker"
        kinds = " and ".join(plan.server_kinds)
        raise BadInput(
            f"{path}: system.options.{option}: {kinds} cannot be simulated. Use `chaosctl run` without --simulate, "
            'and set runtimes = ["processes"] and why in [expect].'
        )


@showing_progress()
def run_one(
    plan: Plan, results: Path, *, simulate: bool, verbose: bool = False, slowdown: float | None = None
) -> RunResult:
    """Run a plan and record it below `results`.

    Runs on processes show live progress, or with `verbose` the stderr of the nodes. With a `slowdown` of 4, such a run
    and all its timeouts take four times as long, so that a busy machine can keep up. If it is None, chaosctl chooses
    the factor that this machine needs.
    """
    if simulate:
        return run_in_simulation(plan, results)
    watcher = _watcher(verbose=verbose)
    if slowdown is not None:
        return run_on_processes(plan, results, watcher, slowdown)
    return run_slow_enough(plan, results, watcher, notify=partial(typer.echo, err=True))


@contextmanager
def recorded_command(results: Path, name: str) -> Iterator[CommandRuns]:
    """Record the runs of a command for `report --junit`. An error that ends the command is recorded under `name`."""
    command = CommandRuns()
    try:
        yield command
    except ChaosctlError as error:
        command.errors[name] = str(error)
        raise
    finally:
        save_command(results, command)


def _watcher(*, verbose: bool) -> Watcher:
    """Return the function that shows a run on processes while it is in progress."""
    if verbose:
        from chaosctl.reports.terminal.node_logs import follow  # noqa: PLC0415 - only needed with --verbose.

        return follow
    from chaosctl.reports.terminal.live import report_slow_start, watch  # noqa: PLC0415 - simulation runs without it.

    return watch if sys.stderr.isatty() else report_slow_start
