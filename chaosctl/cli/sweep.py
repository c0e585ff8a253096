"""`chaosctl sweep`: run an experiment with many seeds, and summarize its failures and metrics.

This module handles the options and the output, and `search/sweep.py` runs the seeds. With --baseline, it first
compares each experiment with its saved results. With --check-determinism, there is no sweep: each seed runs twice
instead, and the two runs must be the same.
"""

import sys
from contextlib import nullcontext, redirect_stdout
from pathlib import Path
from typing import Annotated

import typer

from chaosctl.analysis.history.files.folder import BASELINE_FILE, safe_join, write_json
from chaosctl.analysis.history.files.origin import Origin
from chaosctl.analysis.history.files.search_documents import BaselineComparison
from chaosctl.cli.baselines import read_baselines
from chaosctl.cli.options import (
    AsCsv,
    Dask,
    Experiments,
    FirstSeed,
    Overrides,
    Results,
    WithBaseline,
    Workers,
    parse_seconds,
)
from chaosctl.cli.output import (
    file_for_github,
    in_github,
    print_document,
    print_notice,
    report_to_github,
    save_search,
    write_page,
)
from chaosctl.cli.progress import searching
from chaosctl.cli.report import print_comparison
from chaosctl.experiment.library import find_experiment
from chaosctl.experiment.model import Experiment
from chaosctl.reports.ci import github, markdown, tidy_csv
from chaosctl.reports.searches import sweep_text
from chaosctl.runner.folders import expand_folders
from chaosctl.runner.plan import Plan
from chaosctl.runner.planning import load_plans
from chaosctl.search.determinism import check_determinism as run_twice
from chaosctl.search.pool import simulation_pool
from chaosctl.search.pool.local import JobRunner
from chaosctl.search.seed_job import ProcessRunner, SeedJob, SeedResult, run_seed
from chaosctl.search.sweep import Sweep, SweepOptions, as_document, keep_failures, keep_worst, seed_jobs
from chaosctl.search.sweep import sweep as run_sweep
from chaosctl.support.errors import BadInput, ExitCode, naming_errors
from chaosctl.support.machine import core_count

DEFAULT_SIMULATED_SEEDS = 100
DEFAULT_REAL_SEEDS = 10


def sweep(
    experiments: Experiments,
    *,
    seeds: Annotated[
        int | None, typer.Option(min=1, metavar="NUMBER", help="Default: 100, 10 on real systems, no limit with --time")
    ] = None,
    first_seed: FirstSeed = 0,
    seconds: Annotated[
        str | None, typer.Option("--time", metavar="TIME", help="Stop after this time, for example 60s.")
    ] = None,
    until_fail: Annotated[bool, typer.Option("--until-fail", help="Stop at the first failure.")] = False,
    swarm: Annotated[bool, typer.Option("--swarm", help="Draw other faults, load and options for each seed.")] = False,
    check_determinism: Annotated[
        bool, typer.Option("--check-determinism", help="Run each seed twice and compare all random choices.")
    ] = False,
    workers: Workers = None,
    dask: Dask = None,
    overrides: Overrides = None,
    baseline: WithBaseline = False,
    results: Results = Path("results"),
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per experiment.")] = False,
    as_csv: AsCsv = False,
    as_html: Annotated[bool, typer.Option("--html", help="Also write sweep.html.")] = False,
) -> None:
    """Run many seeds. Show failures and the spread of each metric.

    chaosctl simulates built-in patterns on all cores. It runs real systems and your own nodes one at a time. If no seed
    fails, it shows an upper bound on the failure rate. To resume interrupted simulations, run the same command again.
    The exit code is 4 if a seed may have found a bug, or if more than 5 % of the seeds are unknown (--swarm: 40 %).

    With --swarm, it searches a pattern for bugs with faults of its own, and names the steps that never occurred.
    For a service, use chaosctl run --time instead.

    Example: chaosctl sweep raft-election/leader-crash --seeds 2000
    """
    if as_csv and (as_json or baseline or check_determinism):
        raise BadInput("--csv: cannot be combined with --json, --baseline or --check-determinism.")
    experiments = expand_folders(experiments, print_notice)
    must_simulate = check_determinism or dask is not None or baseline  # These rely on reproducible runs.
    plans = load_plans(
        experiments, seed=first_seed, overrides=overrides or [], simulate=True if must_simulate else None
    )
    if swarm:
        _require_swarm_possible(plans, experiments)
    baselines = read_baselines(experiments, overrides or []) if baseline else []
    limit_s = None if seconds is None else parse_seconds("--time", seconds)
    worker_count = workers or core_count()

    comparisons = [saved.compare(results) for saved in baselines]
    for comparison in comparisons:  # A sweep can take long, so a reader sees these at once.
        if comparison.verdict != "pass":
            _report_unmet_baseline(comparison, as_json=as_json)
    codes = [comparison.exit_code for comparison in comparisons]

    csv_runs: list[tidy_csv.MeasuredRun] = []
    for name, plan in zip(experiments, plans, strict=True):
        is_simulated = plan.subject.default_runtime == "simulation"
        seed_count = seeds  # With only a time limit, this stays None: as many seeds as fit.
        if seeds is None and limit_s is None:
            seed_count = DEFAULT_SIMULATED_SEEDS if is_simulated else DEFAULT_REAL_SEEDS
        options = SweepOptions(first_seed, seed_count, limit_s, until_fail=until_fail, swarm=swarm)

        with naming_errors(name, when=len(experiments) > 1):
            if check_determinism:
                code = _check_determinism(plan.experiment, options, worker_count, as_json=as_json)
            else:
                pool = simulation_pool(run_seed, dask, worker_count) if is_simulated else ProcessRunner(results)
                origin = _origin(name, overrides or [], options, baseline=baseline)
                with redirect_stdout(sys.stderr) if as_csv else nullcontext():  # The summary explains the exit code.
                    result = _sweep_experiment(
                        plan.experiment, origin, options, results, pool, as_json=as_json, as_html=as_html
                    )
                code = result.exit_code
                csv_runs += tidy_csv.runs_of_sweep(result, origin.as_stored(results).text) if as_csv else ()
                _save_comparisons([each for each in comparisons if each.file == name], results)
        codes.append(code)
        if code is ExitCode.INTERRUPTED:
            break

    if as_csv:
        typer.echo(tidy_csv.render(csv_runs), nl=False)
    for comparison in comparisons:
        if as_json or comparison.verdict == "pass":  # The text of the others is already printed.
            print_comparison(comparison, as_json=as_json)
    raise typer.Exit(ExitCode.worst(codes))


def _require_swarm_possible(plans: list[Plan], names: list[str]) -> None:
    for name, plan in zip(names, plans, strict=True):
        if why_not := plan.subject.why_no_swarm(Path(name)):
            raise BadInput(f"{name}: --swarm: {why_not}")


def _origin(name: str, overrides: list[str], options: SweepOptions, *, baseline: bool) -> Origin:
    """Return what tells a sweep apart from others of the same name. One with other seeds may miss its failures."""
    origin = Origin.of(find_experiment(name), overrides)
    if options.first_seed:
        origin = origin.with_option(f"--first-seed {options.first_seed}")
    if options.count is not None:
        origin = origin.with_option(f"--seeds {options.count}")
    if options.swarm:
        origin = origin.with_option("--swarm")
    return origin.with_option("--baseline") if baseline else origin


def _save_comparisons(comparisons: list[BaselineComparison], results: Path) -> None:
    """Keep each beside its sweep, so that the index shows a regression even if no seed has failed."""
    for comparison in comparisons:
        write_json(safe_join(results, comparison.experiment, "sweep", BASELINE_FILE), comparison)


def _report_unmet_baseline(comparison: BaselineComparison, *, as_json: bool) -> None:
    """Show a comparison that did not pass: as text, and in a GitHub workflow as an annotation."""
    if not as_json:
        print_comparison(comparison)
        typer.echo()
    if in_github():
        annotation = github.baseline_annotation(comparison, file_for_github(find_experiment(comparison.file)))
        report_to_github([annotation], markdown.render_baseline(comparison))


def _sweep_experiment(
    experiment: Experiment,
    origin: Origin,
    options: SweepOptions,
    results: Path,
    pool: JobRunner[SeedJob, SeedResult],
    *,
    as_json: bool,
    as_html: bool,
) -> Sweep:
    """Sweep one experiment, record its failed runs, and print the summary."""
    with searching() as line:
        result = run_sweep(experiment, options, pool, results, lambda state: line.show(state.progress))
    folders = keep_failures(result, results)
    document = as_document(result, folders)
    print_document(document, sweep_text.render, as_json=as_json)
    folder = save_search(results, experiment.name, "sweep", document, origin)
    if as_html:
        from chaosctl.reports.html.search_page import write_run_page  # noqa: PLC0415 - slow to import.
        from chaosctl.reports.html.sweep_page import sweep_page  # noqa: PLC0415 - slow to import.

        # The page links to the failed runs. If none has failed, it links to the worst one.
        if not folders and (worst := keep_worst(result, results)):
            folders = {"worst run": worst}
        runs = {name: write_run_page(run, folder) for name, run in folders.items()}
        write_page(folder / "sweep.html", sweep_page(document, runs))
    return result


def _check_determinism(experiment: Experiment, options: SweepOptions, workers: int, *, as_json: bool) -> ExitCode:
    """Run each seed twice, and print the seeds whose runs differ."""
    seed_count = 0
    differences = []
    for _, difference in run_twice(seed_jobs(experiment, options), workers):
        seed_count += 1
        if difference is not None:
            differences.append(vars(difference))
            if options.until_fail:
                break
    document = {
        "experiment": experiment.name,
        "seeds": seed_count,
        "differ": sorted(differences, key=lambda row: row["seed"]),
    }
    print_document(document, sweep_text.render_determinism, as_json=as_json)
    if seed_count == 0:  # Nothing was compared.
        return ExitCode.UNKNOWN
    return ExitCode.REGRESSED if differences else ExitCode.PASSED
