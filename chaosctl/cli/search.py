"""`chaosctl sweep`: many seeds of an experiment in simulation, on all cores."""

import shutil
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from chaosctl.cli.help import ExperimentName, Experiments, Overrides, Results, WithBaseline, Workers
from chaosctl.cli.output import (
    ProgressLine,
    exit_code_of,
    file_for_github,
    in_github,
    interruptible,
    print_comparison,
    print_json,
    seconds_of,
    tell_github,
    write_page,
)
from chaosctl.errors import BadInput, Diagnostic, ExitCode

if TYPE_CHECKING:
    from chaosctl.experiment.model import Experiment
    from chaosctl.search.baseline import Baseline
    from chaosctl.search.compare import Comparison
    from chaosctl.search.sweep import Search, Sweep
    from chaosctl.search.variants import Variant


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
    from chaosctl.cli.common import load_plans, read_baselines  # noqa: PLC0415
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
    from chaosctl.cli.common import compare_with_baseline  # noqa: PLC0415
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


# `chaosctl compare`: several experiments, or variants of one, through the same seeds, side by side.


SEEDS = {"simulation": 20, "processes": 4}
"""Number of seeds if the user names none."""

TABLE_WIDTH = 80
"""Columns of the table that is kept."""


def compare(
    experiments: Experiments,
    *,
    broken: Annotated[
        str | None, typer.Option(metavar="NAMES", help="Add columns for these broken variants: a,b.")
    ] = None,
    commands: Annotated[
        list[str] | None,
        typer.Option("--command", metavar="COMMAND", help="Compare versions of your program: first the old one."),
    ] = None,
    vary: Annotated[
        list[str] | None,
        typer.Option(metavar="KEY=VALUES", help="Add a column for each value: workload.clients=1,4,16."),
    ] = None,
    seeds: Annotated[
        int | None, typer.Option(min=1, metavar="NUMBER", help="Number of seeds. Default: 20, or 4 with --processes")
    ] = None,
    first: Annotated[int, typer.Option("--from", min=0, metavar="SEED", help="First seed. Default: 0")] = 0,
    simulate: Annotated[
        bool | None, typer.Option("--simulate/--processes", help="Default: in simulation if all files allow it.")
    ] = None,
    metrics: Annotated[
        list[str] | None,
        typer.Option("--metric", metavar="NAME", help="Show this metric in each phase and on each side."),
    ] = None,
    overrides: Overrides = None,
    results: Results = Path("results"),
    details: Annotated[bool, typer.Option("--all", help="Also show changes and every check.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
    as_markdown: Annotated[bool, typer.Option("--markdown", help="Print Markdown.")] = False,
    as_html: Annotated[bool, typer.Option("--html", help="Also write compare.html.")] = False,
) -> None:
    """Run variants side by side with the same seeds.

    Each experiment, broken variant or value becomes a column. If you repeat --vary, chaosctl runs every combination. A
    broken variant is expected to fail on at least one seed. With --command, the exit code is 1 if a later program fails
    a check that the first one passed, or if its availability is significantly lower.

    Example: chaosctl compare raft-election/leader-crash --vary system.nodes=3,5,7
    """
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.reports.html.searches import compare_page, write_run_page  # noqa: PLC0415
    from chaosctl.search.compare import Comparison, keep_examples  # noqa: PLC0415
    from chaosctl.search.compare_document import as_document  # noqa: PLC0415
    from chaosctl.search.variants import variants  # noqa: PLC0415

    if as_json and as_markdown:
        raise BadInput("choose --json or --markdown, not both.")
    metrics = _checked_metrics(metrics or [])
    if commands and (len(commands) == 1 or len(experiments) > 1 or broken or vary):
        raise BadInput("--command: use it at least twice, with one experiment, and without --broken and --vary.")
    files = _loaded(experiments)
    program = "system.service.start" if files[0].system.service else "system.command"
    columns = variants(experiments, broken.split(",") if broken else [], vary or [], commands or [], program=program)
    can_simulate = all("simulation" in file.expect.runtimes and not file.system.is_yours for file in files)
    is_simulated = can_simulate if simulate is None else simulate
    runtime = "simulation" if is_simulated else "processes"
    numbers = range(first, first + (seeds or SEEDS[runtime]))
    comparison = Comparison(_load(columns, overrides or [], simulate=is_simulated), numbers, runtime)
    folder = _carry_out(comparison, results)
    document = as_document(comparison) | {"folder": str(folder)}
    if commands:
        _judge_commands(document)
    _show(document, folder, metrics, "json" if as_json else "markdown" if as_markdown else "text", details=details)
    if as_html:
        kept = {} if comparison.is_interrupted else keep_examples(comparison, folder)
        runs = {number: write_run_page(run, folder) for number, run in kept.items()}
        write_page(folder / "compare.html", compare_page(document, metrics, runs))
    if in_github():
        _tell_github(document, find(experiments[0]), metrics)
    raise typer.Exit(document["exit_code"])


def _judge_commands(document: dict[str, Any]) -> None:
    """Say on stderr what is worse in a later command than in the first, and let that decide the exit code."""
    from chaosctl.search.compare_document import exit_code, what_got_worse  # noqa: PLC0415

    worse = what_got_worse(document)
    for sentence in worse:
        typer.echo(f"worse: {sentence}", err=True)
    document["exit_code"] = int(exit_code(document, worse))


def _tell_github(document: dict[str, Any], experiment: Path, metrics: Sequence[str]) -> None:
    """Show a comparison in a GitHub workflow: a summary, and an annotation where it is not as expected."""
    from chaosctl.reports import compare_text, github  # noqa: PLC0415
    from chaosctl.reports.symbols import UNICODE  # noqa: PLC0415

    annotations = []
    if document["exit_code"]:
        valid = "fail" if document["exit_code"] == ExitCode.REGRESSED else "unknown"
        message = compare_text.headline(document, UNICODE)
        annotations = [github.command(valid, file_for_github(experiment), 1, "Comparison", message)]
    tell_github(annotations, compare_text.render_markdown(document, metrics, details=True))


def _checked_metrics(names: Sequence[str]) -> list[str]:
    """Return the names; raises BadInput if one is not a metric."""
    from chaosctl.experiment.diagnostics import unknown  # noqa: PLC0415
    from chaosctl.metrics import METRICS  # noqa: PLC0415

    found = list(names)
    if wrong := [name for name in found if name not in METRICS]:
        raise BadInput([Diagnostic("--metric", 0, 0, "", unknown("metric", name, sorted(METRICS))) for name in wrong])
    return found


def _loaded(names: Sequence[str]) -> list[Any]:
    """Return the experiments; raises BadInput."""
    from chaosctl.catalogue import catalogue  # noqa: PLC0415
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.experiment.load import load_file  # noqa: PLC0415

    return [load_file(find(name), catalogue()) for name in names]


def _load(variants: Sequence["Variant"], overrides: Sequence[str], *, simulate: bool) -> list[Any]:
    """Return the columns; raises BadInput with the diagnostics of all of them."""
    from chaosctl.cli.common import load_plan  # noqa: PLC0415
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.search.compare import Column  # noqa: PLC0415

    columns: list[Column] = []
    diagnostics: dict[Diagnostic, None] = {}
    for variant in variants:
        changed = (*overrides, *variant.overrides)
        try:
            plan = load_plan(find(variant.experiment), seed=0, overrides=changed, simulate=simulate)
        except BadInput as error:
            diagnostics |= dict.fromkeys(error.diagnostics)
        else:
            columns.append(Column(variant.label, changed, plan.experiment))
    if diagnostics:
        raise BadInput(list(diagnostics))
    return columns


def _carry_out(comparison: "Comparison", results: Path) -> Path:
    """Run everything, and return the folder that it is kept in."""
    from chaosctl.search.compare import compare, new_folder, on_processes, simulated  # noqa: PLC0415
    from chaosctl.search.pool import cores  # noqa: PLC0415

    folder = new_folder(comparison, results)
    is_simulated = comparison.runtime == "simulation"
    run = simulated(cores()) if is_simulated else on_processes(comparison, folder)
    whole = len(comparison.columns) * len(comparison.seeds)
    with interruptible(), ProgressLine() as line:
        compare(comparison, run, lambda so_far: line.show(f"compare: {so_far.done:,} of {whole:,} runs"))
    return folder


def _show(document: dict[str, Any], folder: Path, metrics: Sequence[str], form: str, *, details: bool) -> None:
    """Keep the document and the table in the folder, and print one of them."""
    from chaosctl.history.folder import write_json  # noqa: PLC0415
    from chaosctl.reports.compare_text import render, render_markdown  # noqa: PLC0415
    from chaosctl.reports.symbols import UNICODE, symbols_for  # noqa: PLC0415

    write_json(folder / "compare.json", document)
    table = render(document, UNICODE, TABLE_WIDTH, metrics, details=True)
    (folder / "table.txt").write_text(table + "\n", encoding="utf-8")
    if form == "json":
        print_json(document)
    elif form == "markdown":
        typer.echo(render_markdown(document, metrics, details=details))
    else:
        width = max(TABLE_WIDTH, shutil.get_terminal_size().columns)
        typer.echo(render(document, symbols_for(sys.stdout.encoding or "ascii"), width, metrics, details=details))
        typer.echo(str(folder))


# `chaosctl explore`: every single fault, and pair, at every point and message of an experiment.


def explore(
    experiment: ExperimentName,
    *,
    pairs: Annotated[bool, typer.Option("--pairs", help="Also try every pair of faults.")] = False,
    limit: Annotated[
        int | None, typer.Option(min=1, metavar="NUMBER", help="Try at most this number of schedules.")
    ] = None,
    seconds: Annotated[
        str | None,
        typer.Option("--time", metavar="TIME", help="Stop after this time, for example 60s."),
    ] = None,
    occurrences: Annotated[
        int,
        typer.Option(
            min=1, metavar="NUMBER", help="Test the first occurrences of repeated points and messages. Default: 3"
        ),
    ] = 3,
    workers: Workers = None,
    overrides: Overrides = None,
    results: Results = Path("results"),
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
    as_html: Annotated[bool, typer.Option("--html", help="Also write explore.html.")] = False,
) -> None:
    """Try every single fault at every point and message.

    chaosctl crashes or stalls a node at each named point, and drops, delays or duplicates each message. Use an
    experiment with few operations. chaosctl ignores its thresholds and its faults, except those of kind "operator". It
    writes an experiment file for each failure.

    Example: chaosctl explore two-phase-commit/explore --pairs --time 60s
    """
    from chaosctl.cli.common import load_plans  # noqa: PLC0415
    from chaosctl.reports import explore_text  # noqa: PLC0415
    from chaosctl.reports.symbols import symbols_for  # noqa: PLC0415
    from chaosctl.search.explore import Breadth, as_document, local_workers, write_files  # noqa: PLC0415  # noqa: PLC0415
    from chaosctl.search.explore import explore as explore_all  # noqa: PLC0415
    from chaosctl.search.pool import cores  # noqa: PLC0415

    plan = load_plans([experiment], seed=None, overrides=overrides or [], simulate=True)[0]
    limit_s = seconds_of("--time", seconds) if seconds else None
    breadth = Breadth(pairs, limit, limit_s, occurrences)
    pool = local_workers(workers or cores())
    seed = plan.experiment.seed or 0
    with interruptible(), ProgressLine() as line:
        done = explore_all(plan.experiment, seed, breadth, pool, lambda seen: line.show(seen.progress))
    document = as_document(done, write_files(done, results))
    if as_json:
        print_json(document)
    else:
        width = max(60, shutil.get_terminal_size().columns)
        typer.echo(explore_text.render(document, symbols_for(sys.stdout.encoding or "ascii"), width) + "\n")
    if as_html:
        from chaosctl.history.folder import below, safe_name  # noqa: PLC0415
        from chaosctl.reports.html.searches import explore_page  # noqa: PLC0415

        write_page(below(results, safe_name(plan.experiment.name), "explore") / "explore.html", explore_page(document))
    raise typer.Exit(done.exit_code)


# `chaosctl shrink`: from a run that fails to the smallest experiment that still does.


def shrink(
    run: Annotated[str, typer.Argument()],
    *,
    seed: Annotated[
        int | None, typer.Option(min=0, metavar="NUMBER", help="Seed that fails. Default: the seed of the run")
    ] = None,
    tries: Annotated[int, typer.Option(min=1, metavar="NUMBER", help="Maximum number of runs. Default: 1000")] = 1000,
    seconds: Annotated[str, typer.Option("--time", metavar="TIME", help="Stop after this time. Default: 5m")] = "5m",
    results: Results = Path("results"),
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
) -> None:
    """Find the smallest experiment that still fails.

    RUN is a run folder, an experiment file or the name of a built-in experiment. chaosctl removes faults, operations,
    clients and nodes, and runs each result. It must fail all checks that the first run failed. A real system may not
    fail in every run, so chaosctl tries each result up to 3 times.

    Example: chaosctl shrink split-brain/two-three-both-serve --seed 7
    """
    from chaosctl.reports import shrink_text  # noqa: PLC0415
    from chaosctl.search.shrink import Budget, as_document, write_file  # noqa: PLC0415
    from chaosctl.search.shrink import shrink as shrink_all  # noqa: PLC0415

    experiment, recorded = _find(run, results)
    budget = Budget(tries, seconds_of("--time", seconds))
    with interruptible(), ProgressLine() as line:
        chosen = seed if seed is not None else recorded
        found = shrink_all(experiment, chosen, budget, lambda seen: line.show(seen.progress))
    document = as_document(found, write_file(found, results))
    if as_json:
        print_json(document)
    else:
        typer.echo(shrink_text.render(document) + "\n")
    raise typer.Exit(ExitCode.PASSED)


def _find(name: str, results: Path) -> "tuple[Experiment, int]":
    """Return the experiment and the seed of a run, or of an experiment; raises BadInput where it is neither."""
    from chaosctl.catalogue import catalogue  # noqa: PLC0415
    from chaosctl.cli.common import plan_of  # noqa: PLC0415
    from chaosctl.experiment.library import find  # noqa: PLC0415
    from chaosctl.experiment.load import load_file  # noqa: PLC0415
    from chaosctl.history.folder import (  # noqa: PLC0415
        EXPERIMENT,
        RUN,
        find_runs,
        read_run,
    )
    from chaosctl.search.recorded import recorded_experiment  # noqa: PLC0415

    try:
        path = find(name)
        experiment = load_file(path, catalogue())
        if experiment.system.is_yours:
            experiment = plan_of(experiment, path, seed=0, simulate=False).experiment
    except BadInput as no_experiment:
        if Path(name).is_file():
            raise
        try:
            folder = find_runs([name], results)[0]
        except BadInput as no_run:
            raise BadInput([*no_experiment.diagnostics, *no_run.diagnostics]) from None
        run = read_run(folder)
        experiment = recorded_experiment(run)
        if experiment.system.is_yours:
            advice = f"If you trust them, name the file: chaosctl shrink {folder / EXPERIMENT}"
            raise BadInput(f"{folder}: shrinking starts the programs that this run names. {advice}") from None
        return experiment, int(run.about["seed"])
    if path.name == EXPERIMENT and path.with_name(RUN).is_file():
        return experiment, int(read_run(path.parent).about["seed"])
    return experiment, experiment.seed or 0
