"""What `run` and its kin share: from names on the command line to plans, and from a plan to a finished run."""

import secrets
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import typer

from chaosctl.catalogue import catalogue, load_pattern, load_workload
from chaosctl.cli.programs import resolve_programs
from chaosctl.errors import BadInput, Diagnostic
from chaosctl.experiment.library import find
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.run import RunResult, Watcher, run_in_simulation, run_on_processes, run_slow_enough


def load_plans(
    names: Sequence[str], *, seed: int | None, overrides: Sequence[str], simulate: bool | None
) -> list[Plan]:
    """Return a plan for each file, or raise BadInput with the diagnostics of all of them. `simulate` is as for plan_of."""
    plans: list[Plan] = []
    diagnostics: list[Diagnostic] = []
    for name in names:
        try:
            plans.append(load_plan(find(name), seed=seed, overrides=overrides, simulate=simulate))
        except BadInput as error:
            diagnostics.extend(error.diagnostics)
    if diagnostics:
        raise BadInput(diagnostics)
    return plans


def load_plan(path: Path, *, seed: int | None, overrides: Sequence[str], simulate: bool | None) -> Plan:
    """Return the plan of one file; raises BadInput."""
    return plan_of(load_file(path, catalogue(), overrides), path, seed=seed, simulate=simulate)


def plan_of(experiment: Experiment, path: Path, *, seed: int | None, simulate: bool | None) -> Plan:
    """Return the plan of an experiment that stands, or would stand, at `path`; raises BadInput.

    With `simulate` None, programs of the user run for real, and built-in patterns in simulation.
    """
    simulate = not experiment.system.is_yours if simulate is None else simulate
    runtime = "simulation" if simulate else "processes"
    if runtime not in experiment.expect.runtimes:
        place, other = ("in simulation", "without --simulate") if simulate else ("on processes", "with --simulate")
        raise BadInput(f"{path}: cannot run {place}: {experiment.expect.why}. Run it {other}.")
    if experiment.system.is_yours:
        experiment = resolve_programs(experiment, path, simulate=simulate)
    pattern = load_pattern(experiment.system.pattern) if experiment.system.pattern else None
    drawn = seed if seed is not None else experiment.seed
    drawn = drawn if drawn is not None else secrets.randbelow(2**32)
    plan = make_plan(experiment, drawn, pattern, load_workload)
    if simulate and plan.server_kinds:
        option = "backend" if plan.servers else "broker"
        kinds = " and ".join(plan.server_kinds)
        raise BadInput(
            f"{path}: system.options.{option}: {kinds} cannot be simulated. Run without --simulate, "
            'and set runtimes = ["processes"] and why in [expect].'
        )
    return plan


def run_one(
    plan: Plan, results: Path, *, simulate: bool, verbose: bool = False, slowdown: float | None = None
) -> RunResult:
    """Run a plan, with a live display where a person looks on; or (`verbose`) with what nodes write to stderr."""
    if simulate:
        return run_in_simulation(plan, results)
    watcher = _watcher(verbose=verbose)
    if slowdown is not None:
        return run_on_processes(plan, results, watcher, slowdown)
    return run_slow_enough(plan, results, watcher, tell=partial(typer.echo, err=True))


def _watcher(*, verbose: bool) -> Watcher | None:
    if verbose:
        from chaosctl.reports.live import follow  # noqa: PLC0415 - seldom asked for.

        return follow
    from chaosctl.reports.live import tell_waiting, watch  # noqa: PLC0415 - simulation runs without it.

    return watch if sys.stderr.isatty() else tell_waiting
