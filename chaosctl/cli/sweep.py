"""`chaosctl sweep`: many seeds of an experiment in simulation, on all cores."""

import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from chaosctl.cli.github import file_for_github, in_github, tell_github
from chaosctl.cli.options import Experiments, Overrides, Results, WithBaseline, Workers
from chaosctl.cli.output import exit_code_of, print_comparison, print_json, seconds_of, write_page
from chaosctl.cli.progress import ProgressLine, interruptible
from chaosctl.errors import ExitCode

if TYPE_CHECKING:
    from chaosctl.experiment.model import Experiment
    from chaosctl.search.baseline import Baseline
    from chaosctl.search.sweep import Search, Sweep


def sweep(
    experiments: Experiments,
    *,
    seeds: Annotated[
        int | None, typer.Option(min=1, metavar="NUMBER", help="Default: 100, 10 on real systems, no limit with --time")
    ] = None,
    first: Annotated[int, typer.Option("--from", min=0, metavar="SEED", help="First seed. Default: 0")] = 0,
    seconds: Annotated[
        str | None, typer.Option("--time", metavar="TIME", help="Stop after this time, for example 60s.")
    ] = None,
    until_fail: Annotated[bool, typer.Option("--until-fail", help="Stop at the first failure.")] = False,
    swarm: Annotated[bool, typer.Option("--swarm", help="Apply a random subset of the faults with each seed.")] = False,
    check_determinism: Annotated[
        bool, typer.Option("--check-determinism", help="Run each seed twice and compare all random choices.")
    ] = False,
    workers: Workers = None,
    dask: Annotated[
        str | None, typer.Option(metavar="ADDRESS", help="Run on the Dask cluster with this scheduler.")
    ] = None,
    overrides: Overrides = None,
    baseline: WithBaseline = False,
    results: Results = Path("results"),
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per experiment.")] = False,
    as_html: Annotated[bool, typer.Option("--html", help="Also write sweep.html.")] = False,
) -> None:
    """Run many seeds. Show failures and the spread of each metric.

    chaosctl simulates built-in patterns on all cores. It runs real systems and your own nodes one at a time. If no seed
    fails, it shows an upper bound on the failure rate. To resume an interrupted sweep, run the same
    command again. The exit code is 4 if a seed may have found a bug, if more than 5 % of the seeds are unknown, or if
    a rare event of the pattern never happened with --swarm.

    Example: chaosctl sweep raft-election/leader-crash --seeds 2000
    """
    from chaosctl.cli.baselines import read_baselines  # noqa: PLC0415
    from chaosctl.cli.plans import load_plans  # noqa: PLC0415
    from chaosctl.search.pool import cores  # noqa: PLC0415
    from chaosctl.search.trial import RealRuns  # noqa: PLC0415

    needs_seeds = check_determinism or dask is not None or baseline  # Only a simulation gives the same again, anywhere.
    plans = load_plans(experiments, seed=first, overrides=overrides or [], simulate=True if needs_seeds else None)
    held = read_baselines(experiments, overrides or []) if baseline else []
    count = workers or cores()
    codes, finish = _compare(experiments, held, as_json=as_json)
    for plan in plans:
        is_real = plan.experiment.system.is_yours
        search = _search(first, seeds, seconds, until_fail=until_fail, swarm=swarm, usual=10 if is_real else 100)
        if check_determinism:
            codes.append(_check(plan.experiment, search, count, as_json=as_json))
        else:
            workforce = RealRuns(results) if is_real else _workers(dask, count)
            codes.append(_sweep(plan.experiment, search, results, workforce, as_json=as_json, as_html=as_html))
        if codes[-1] is ExitCode.INTERRUPTED:
            raise typer.Exit(ExitCode.worst(codes))
    finish()
    raise typer.Exit(ExitCode.worst(codes))


def _compare(
    names: list[str], held: "list[tuple[Experiment, Baseline]]", *, as_json: bool
) -> tuple[list[ExitCode], Callable[[], None]]:
    """Compare with baselines; print first what got worse, and return a function that prints the rest at the end."""
    from chaosctl.cli.baselines import compare_with_baseline  # noqa: PLC0415
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.reports import github, markdown  # noqa: PLC0415

    compared = [compare_with_baseline(*pair, name) for name, pair in zip(names, held, strict=False)]
    first = [found for found in compared if found.worse and not as_json]
    for found in first:
        print_comparison(found)
        typer.echo()
    for found in compared if in_github() else ():
        if found.worse:
            annotation = github.worse_than_baseline(found, file_for_github(find(found.file)))
            tell_github([annotation], markdown.render_baseline(found))

    def finish() -> None:
        for found in compared:
            if found not in first:
                print_comparison(found, as_json=as_json)

    return [exit_code_of(found) for found in compared], finish


def _search(
    first: int, seeds: int | None, seconds: str | None, *, until_fail: bool, swarm: bool, usual: int
) -> "Search":
    from chaosctl.search.sweep import Search  # noqa: PLC0415

    limit = seconds_of("--time", seconds) if seconds is not None else None
    count = seeds if seeds is not None or limit is not None else usual
    return Search(first, count, limit, until_fail, swarm)


def _sweep(
    experiment: "Experiment", search: "Search", results: Path, workers: Any, *, as_json: bool, as_html: bool
) -> ExitCode:
    from chaosctl.reports import sweep_text  # noqa: PLC0415
    from chaosctl.search.sweep import (  # noqa: PLC0415
        as_document,
        keep_failures,
        keep_worst,
        sweep,
    )

    with interruptible(), ProgressLine() as line:
        done = sweep(experiment, search, workers, results, lambda done: line.show(_told(done)))
    kept = keep_failures(done, results)
    document = as_document(done, kept)
    _print(document, sweep_text.render, as_json=as_json)
    if as_html:
        from chaosctl.history.folder import below, safe_name  # noqa: PLC0415
        from chaosctl.reports.html.searches import sweep_page, write_run_page  # noqa: PLC0415

        folder = below(results, safe_name(experiment.name), "sweep")
        if not kept and (worst := keep_worst(done, results)):
            kept = {"worst run": worst}
        runs = {name: write_run_page(run, folder) for name, run in kept.items()}
        write_page(folder / "sweep.html", sweep_page(document, runs))
    return done.exit_code


def _check(experiment: "Experiment", search: "Search", workers: int, *, as_json: bool) -> ExitCode:
    from chaosctl.reports import sweep_text  # noqa: PLC0415
    from chaosctl.search.determinism import check_determinism  # noqa: PLC0415
    from chaosctl.search.sweep import trials  # noqa: PLC0415

    seeds, differ = 0, []
    for _, difference in check_determinism(trials(experiment, search), workers):
        seeds += 1
        if difference is not None:
            differ.append(vars(difference))
            if search.until_fail:
                break
    document = {"experiment": experiment.name, "seeds": seeds, "differ": sorted(differ, key=lambda each: each["seed"])}
    _print(document, sweep_text.determinism, as_json=as_json)
    if not seeds:
        return ExitCode.UNKNOWN
    return ExitCode.REGRESSED if differ else ExitCode.PASSED


def _print(document: dict[str, Any], render: Callable[..., str], *, as_json: bool) -> None:
    from chaosctl.reports.symbols import symbols_for  # noqa: PLC0415

    if as_json:
        print_json(document)
    else:
        width = max(60, shutil.get_terminal_size().columns)
        typer.echo(render(document, symbols_for(sys.stdout.encoding or "ascii"), width) + "\n")


def _told(done: "Sweep") -> str:
    """Return how far a sweep has come."""
    from chaosctl.reports.sweep_text import progress_line  # noqa: PLC0415

    counts = {"seeds": len(done.results), "failures": done.failed}
    rates = ((len(done.results) - done.earlier) / done.wall_s, done.simulated_s / done.wall_s)
    return progress_line(done.experiment.name, counts, *rates)


def _workers(dask: str | None, count: int) -> Any:
    """Return who runs the trials."""
    from chaosctl.search.dask_pool import DaskPool  # noqa: PLC0415
    from chaosctl.search.pool import Pool  # noqa: PLC0415
    from chaosctl.search.trial import run_trial  # noqa: PLC0415

    return DaskPool(run_trial, dask) if dask is not None else Pool(run_trial, workers=count)
