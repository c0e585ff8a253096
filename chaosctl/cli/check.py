"""`chaosctl check`: apply the current checks to a recorded run, or to a history from another tool."""

from pathlib import Path
from typing import Annotated

import msgspec
import typer
from msgspec.structs import replace

from chaosctl.cli.histories import HistoryOptions, check_history, show_history
from chaosctl.cli.options import Recorded
from chaosctl.cli.output import print_json
from chaosctl.cli.progress import showing_steps
from chaosctl.errors import BadInput, Diagnostic, ExitCode, cannot_write
from chaosctl.history.findings import CheckResult, Findings
from chaosctl.history.folder import METRICS, VERDICT, StoredRun, find_runs, read_run, write_json
from chaosctl.history.recording import Recording
from chaosctl.reports.drawing import drawing_of
from chaosctl.verdict.decide import judge

NEWEST_RUN = ""
"""Stands in for a name if the user gives none."""

HISTORY_SUFFIXES = (".edn", ".json", ".jsonl", ".log", ".gz")

EXIT_CODES = {"pass": ExitCode.PASSED, "fail": ExitCode.REGRESSED, "unknown": ExitCode.UNKNOWN}


def check(
    runs: Annotated[list[str] | None, typer.Argument()] = None,
    *,
    model: Annotated[
        str,
        typer.Option(metavar="NAME", help="Data type, such as register. Default: detected from the operation names"),
    ] = "",
    checks: Annotated[
        list[str] | None,
        typer.Option("--check", metavar="NAME", help="Check a history for this. Default: the strongest check"),
    ] = None,
    initial: Annotated[
        str, typer.Option(metavar="JSON", help="Initial value, or initial values by key, of a history.")
    ] = "",
    keyed: Annotated[
        bool | None, typer.Option("--keyed/--no-keyed", help="Whether values in a history are [key, value].")
    ] = None,
    null_is_unknown: Annotated[
        bool, typer.Option("--null-is-unknown", help="Ignore reads that returned null, as Knossos does.")
    ] = False,
    svg: Annotated[Path | None, typer.Option(metavar="FILE", help="Draw the first contradiction to this file.")] = None,
    write: Annotated[bool, typer.Option("--write", help="Save the new verdict and metrics in the run folder.")] = False,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object per run or history.")] = False,
    results: Recorded = Path("results"),
) -> None:
    """Check a recorded run or history again. The exit code reports the verdict.

    RUNS are run folders, experiment names for their newest run, or files with a history. Default: the newest run.

    A history is an EDN file or log of Jepsen, or JSON lines with the same names. It may be compressed with gzip. Values
    of different types are different: 1, 1.0, "1" and true.

    Example: chaosctl check raft-election/leader-crash --write

    Example: chaosctl check history.edn --model queue --svg why.svg

    Example: chaosctl check history.edn --model list-append --check snapshot-isolation
    """
    names = runs or [NEWEST_RUN]
    histories = [name for name in names if _is_history(Path(name))]
    run_names = [name for name in names if name not in histories]
    options = HistoryOptions(model, checks or (), initial, keyed, null_is_unknown)
    if run_names:
        _reject_history_options(options)

    codes: list[ExitCode] = []
    drawing: str | None = None
    diagnostics: list[Diagnostic] = []
    for name in histories:  # One at a time: many large ones do not fit into memory together.
        try:
            checked = check_history(Path(name), options)
        except BadInput as error:
            diagnostics += _input_errors(name, error, as_json=as_json)
            continue
        show_history(checked, as_json=as_json)
        codes += [EXIT_CODES[result.valid] for result in checked.checks.values()]
        if svg and not drawing:
            drawing = _counterexample_svg(checked.recording, checked.checks)

    for run_name in run_names:
        try:
            run, verdict = _check_run(run_name, results, write=write)
        except BadInput as error:
            diagnostics += _input_errors(run_name or str(results), error, as_json=as_json)
            continue
        _print_run(run, as_json=as_json)
        codes.append(ExitCode(verdict.exit_code))
        if svg and not drawing:
            drawing = _counterexample_svg(run.recording, verdict.checks)

    if diagnostics:
        raise BadInput(list(dict.fromkeys(diagnostics)))
    if svg:
        _write_drawing(drawing, svg)
    raise typer.Exit(ExitCode.worst(codes))


def _reject_history_options(options: HistoryOptions) -> None:
    """Raise BadInput if one of the options is set."""
    if options != HistoryOptions():
        what = "--model, --check, --initial, --keyed and --null-is-unknown"
        raise BadInput(f"{what} only apply to files with a history. For a run, the experiment defines this.")


def _is_history(path: Path) -> bool:
    """Return whether a name means a file with a history, which may be missing, and not a run."""
    if path.exists():
        return path.is_file() and path.name != "latest"  # `latest` points to the newest run.
    return path.suffix in HISTORY_SUFFIXES


def _input_errors(name: str, error: BadInput, *, as_json: bool) -> list[Diagnostic]:
    """Return the diagnostics of an unreadable input. With --json, also print an object for it."""
    if as_json:
        print_json({"file": name, "error": str(error)})
    return list(error.diagnostics)


def _check_run(name: str, results: Path, *, write: bool) -> tuple[StoredRun, Findings]:
    """Check a run, by default the newest. With `write`, save the new verdict and metrics in its folder."""
    run = _reevaluate(find_runs([name] if name else [], results)[0])
    assert run.verdict is not None, "a checked run has a verdict"
    if write:
        _save_findings(run)
    return run, run.verdict


@showing_steps()
def _reevaluate(folder: Path) -> StoredRun:
    """Read a run and recompute its metrics and verdict. Raises BadInput if it cannot be read."""
    from chaosctl.catalogue import pattern_of  # noqa: PLC0415 - slow to import.
    from chaosctl.metrics import measure_all  # noqa: PLC0415 - slow to import.
    from chaosctl.runner.plan import check_names  # noqa: PLC0415 - slow to import.
    from chaosctl.search.recorded import recorded_experiment  # noqa: PLC0415 - slow to import.

    run = read_run(folder)
    experiment = recorded_experiment(run)
    pattern = pattern_of(experiment)
    metrics = measure_all(run.recording, experiment.own_metrics)
    verdict = judge(run.recording, experiment.expect, check_names(experiment, pattern), metrics)
    return replace(run, verdict=verdict, metrics=metrics)


def _save_findings(run: StoredRun) -> None:
    assert run.metrics is not None, "the run was just measured"
    write_json(run.folder / METRICS, run.metrics.as_json())
    write_json(run.folder / VERDICT, run.verdict)


def _print_run(run: StoredRun, *, as_json: bool) -> None:
    from chaosctl.reports import document, terminal  # noqa: PLC0415 - slow to import.

    if as_json:
        typer.echo(msgspec.json.encode(document.as_json(run)).decode())
    else:
        terminal.render(run, terminal.standard_console())


def _counterexample_svg(recording: Recording, checks: dict[str, CheckResult]) -> str | None:
    """Return the first counterexample that can be drawn, as SVG."""
    for result in checks.values():
        drawing = drawing_of(recording, result)
        if drawing is not None:
            return drawing
    return None


def _write_drawing(drawing: str | None, file: Path) -> None:
    if drawing is None:
        typer.echo(f"{file}: not written, because no check found a contradiction.", err=True)
        return
    try:
        file.write_text(drawing, encoding="utf-8")
    except OSError as error:
        raise cannot_write(file, error) from error
