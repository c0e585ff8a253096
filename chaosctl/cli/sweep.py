"""`chaosctl sweep`: run an experiment with many seeds, and summarize its failures and metrics."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Annotated, Any

import typer

from chaosctl.cli.baselines import read_baselines
from chaosctl.cli.github import file_for_github, in_github, report_to_github
from chaosctl.cli.options import Dask, Experiments, Overrides, Results, WithBaseline, Workers, seconds_of
from chaosctl.cli.output import exit_code_of, print_comparison, print_json, stdout_symbols, terminal_width, write_page
from chaosctl.cli.plans import load_plans
from chaosctl.cli.progress import ProgressLine, interruptible
from chaosctl.errors import ExitCode
from chaosctl.experiment.library import find
from chaosctl.experiment.model import Experiment
from chaosctl.history.findings import BaselineComparison
from chaosctl.history.folder import below, safe_name
from chaosctl.reports import github, markdown, sweep_text
from chaosctl.reports.sweep_text import progress_line
from chaosctl.search.dask_pool import simulation_pool
from chaosctl.search.determinism import check_determinism as run_twice
from chaosctl.search.pool import cores
from chaosctl.search.sweep import Search, Sweep, as_document, keep_failures, keep_worst, trials
from chaosctl.search.sweep import Workers as WorkerPool
from chaosctl.search.sweep import sweep as run_sweep
from chaosctl.search.trial import RealRuns, run_trial

DEFAULT_SIMULATED_SEEDS = 100
DEFAULT_REAL_SEEDS = 10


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
    dask: Dask = None,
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
    must_simulate = check_determinism or dask is not None or baseline  # These rely on reproducible runs.
    plans = load_plans(experiments, seed=first, overrides=overrides or [], simulate=True if must_simulate else None)
    baselines = read_baselines(experiments, overrides or []) if baseline else []
    limit_s = None if seconds is None else seconds_of("--time", seconds)
    worker_count = workers or cores()

    comparisons = [saved.compare(results) for saved in baselines]
    deferred = _report_regressions(comparisons, as_json=as_json)
    codes = [exit_code_of(comparison) for comparison in comparisons]

    for plan in plans:
        is_real = plan.experiment.system.is_yours
        seed_count = seeds
        if seeds is None and limit_s is None:
            seed_count = DEFAULT_REAL_SEEDS if is_real else DEFAULT_SIMULATED_SEEDS
        search = Search(first, seed_count, limit_s, until_fail, swarm)

        if check_determinism:
            codes.append(_check_determinism(plan.experiment, search, worker_count, as_json=as_json))
        else:
            pool = RealRuns(results) if is_real else simulation_pool(run_trial, dask, worker_count)
            codes.append(_sweep_experiment(plan.experiment, search, results, pool, as_json=as_json, as_html=as_html))
        if codes[-1] is ExitCode.INTERRUPTED:
            raise typer.Exit(ExitCode.worst(codes))
    for comparison in deferred:
        print_comparison(comparison, as_json=as_json)
    raise typer.Exit(ExitCode.worst(codes))


def _report_regressions(comparisons: list[BaselineComparison], *, as_json: bool) -> list[BaselineComparison]:
    """Report regressions before the sweep starts, and return the comparisons to print after it."""
    deferred = []
    for comparison in comparisons:
        if comparison.worse and not as_json:
            print_comparison(comparison)
            typer.echo()
        else:
            deferred.append(comparison)
        if comparison.worse and in_github():
            annotation = github.worse_than_baseline(comparison, file_for_github(find(comparison.file)))
            report_to_github([annotation], markdown.render_baseline(comparison))
    return deferred


def _sweep_experiment(
    experiment: Experiment, search: Search, results: Path, pool: WorkerPool, *, as_json: bool, as_html: bool
) -> ExitCode:
    """Sweep one experiment, record its failed runs, and print the summary."""
    with interruptible(), ProgressLine() as line:
        result = run_sweep(experiment, search, pool, results, lambda result: line.show(_progress_text(result)))
    folders = keep_failures(result, results)
    document = as_document(result, folders)
    _print(document, sweep_text.render, as_json=as_json)
    if as_html:
        from chaosctl.reports.html.searches import sweep_page, write_run_page  # noqa: PLC0415 - slow to import.

        folder = below(results, safe_name(experiment.name), "sweep")
        if not folders and (worst := keep_worst(result, results)):
            folders = {"worst run": worst}
        runs = {name: write_run_page(run, folder) for name, run in folders.items()}
        write_page(folder / "sweep.html", sweep_page(document, runs))
    return result.exit_code


def _check_determinism(experiment: Experiment, search: Search, workers: int, *, as_json: bool) -> ExitCode:
    """Run each seed twice, and print the seeds whose runs differ."""
    seeds = 0
    differences = []
    for _, difference in run_twice(trials(experiment, search), workers):
        seeds += 1
        if difference is not None:
            differences.append(vars(difference))
            if search.until_fail:
                break
    document = {
        "experiment": experiment.name,
        "seeds": seeds,
        "differ": sorted(differences, key=lambda row: row["seed"]),
    }
    _print(document, sweep_text.determinism, as_json=as_json)
    if not seeds:
        return ExitCode.UNKNOWN
    return ExitCode.REGRESSED if differences else ExitCode.PASSED


def _print(document: Mapping[str, Any], render: Callable[..., str], *, as_json: bool) -> None:
    if as_json:
        print_json(document)
    else:
        width = terminal_width()
        typer.echo(render(document, stdout_symbols(), width) + "\n")


def _progress_text(state: Sweep) -> str:
    counts = {"seeds": len(state.results), "failures": state.failed}
    seeds_per_second = (len(state.results) - state.earlier) / state.wall_s
    speedup = state.simulated_s / state.wall_s
    return progress_line(state.experiment.name, counts, seeds_per_second, speedup)
