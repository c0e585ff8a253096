"""Runs a plan while the terminal shows its progress, and records which runs belong to a command."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import typer

from chaosctl.analysis.history.files.run_lookup import CommandRuns, save_command
from chaosctl.cli.progress import showing_progress
from chaosctl.runner.plan import Plan
from chaosctl.runner.result import RunResult
from chaosctl.runner.run import Watcher, run_in_simulation, run_on_processes
from chaosctl.runner.slow_motion import run_slow_enough
from chaosctl.support.errors import ChaosctlError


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
        from chaosctl.reports.terminal.live import follow  # noqa: PLC0415 - only needed with --verbose.

        return follow
    from chaosctl.reports.terminal.live import report_slow_start, watch  # noqa: PLC0415 - simulation runs without it.

    return watch if sys.stderr.isatty() else report_slow_start
