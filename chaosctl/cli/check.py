"""`chaosctl check`: judge again what was recorded, with today's checks and figures; or a history of anybody's."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from chaosctl.cli.histories import Asked, judge_history, show_history
from chaosctl.cli.options import Recorded
from chaosctl.cli.output import print_json
from chaosctl.errors import BadInput, Diagnostic, ExitCode, cannot_write
from chaosctl.history.findings import CheckResult
from chaosctl.history.recording import Recording
from chaosctl.reports.drawing import drawing_of

if TYPE_CHECKING:
    from chaosctl.history.findings import Findings
    from chaosctl.history.folder import StoredRun


EXIT = {"pass": ExitCode.PASSED, "fail": ExitCode.REGRESSED, "unknown": ExitCode.UNKNOWN}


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
    histories = [name for name in runs or [] if _is_history(Path(name))]
    others = [name for name in runs or [] if name not in histories]
    asked = Asked(model, checks or (), initial, keyed, null_is_unknown)
    if (others or not histories) and asked != Asked():
        what = "--model, --check, --initial, --keyed and --null-is-unknown"
        raise BadInput(f"{what} only apply to files with a history. For a run, the experiment defines this.")
    codes: list[ExitCode] = []
    drawing: str | None = None
    diagnostics: list[Diagnostic] = []
    for name in histories:  # One at a time: many large ones do not fit into memory together.
        try:
            one = judge_history(Path(name), asked)
        except BadInput as error:
            diagnostics += _unreadable(name, error, as_json=as_json)
            continue
        show_history(one, as_json=as_json)
        codes += [EXIT[found.valid] for found in one.checks.values()]
        drawing = drawing or (_first_drawing(one.recording, one.checks) if svg else None)
    for run_name in others if runs else [None]:
        try:
            run, verdict = _judge_run(run_name, results, write=write)
        except BadInput as error:
            diagnostics += _unreadable(run_name or str(results), error, as_json=as_json)
            continue
        _show(run, as_json=as_json)
        codes.append(ExitCode(verdict.exit_code))
        drawing = drawing or (_first_drawing(run.recording, verdict.checks) if svg else None)
    if diagnostics:
        raise BadInput(list(dict.fromkeys(diagnostics)))
    if svg is not None:
        _write_drawing(drawing, svg)
    raise typer.Exit(ExitCode.worst(codes))


def _is_history(path: Path) -> bool:
    """Return whether a name means a file with a history, which may be missing, and not a run."""
    return (path.is_file() and path.name != "latest") or (
        not path.exists() and path.suffix in (".edn", ".json", ".jsonl", ".log", ".gz")
    )


def _unreadable(name: str, error: BadInput, *, as_json: bool) -> list[Diagnostic]:
    """Return what is wrong with an input. With --json it gets an object, like every other input."""
    if as_json:
        print_json({"file": name, "error": str(error)})
    return list(error.diagnostics)


def _judge_run(name: str | None, results: Path, *, write: bool) -> "tuple[StoredRun, Findings]":
    """Return a run (None: the newest) with its new verdict, which `write` saves in its folder; raises BadInput."""
    from chaosctl.history.folder import find_runs  # noqa: PLC0415

    run = judge_again(find_runs([name] if name else [], results)[0])
    assert run.verdict is not None, "a checked run has a verdict"
    if write:
        _write(run)
    return run, run.verdict


def judge_again(folder: Path) -> "StoredRun":
    """Return a run with the verdict and the figures that it gets today; raises BadInput where it can't be read."""
    import msgspec  # noqa: PLC0415
    from msgspec.structs import replace  # noqa: PLC0415

    from chaosctl.catalogue import load_pattern  # noqa: PLC0415
    from chaosctl.history.findings import Measured  # noqa: PLC0415
    from chaosctl.history.folder import read_run  # noqa: PLC0415
    from chaosctl.metrics import measure_all  # noqa: PLC0415
    from chaosctl.runner.plan import check_names  # noqa: PLC0415
    from chaosctl.search.recorded import recorded_experiment  # noqa: PLC0415
    from chaosctl.verdict.decide import judge  # noqa: PLC0415

    run = read_run(folder)
    experiment = recorded_experiment(run)
    pattern = load_pattern(experiment.system.pattern) if experiment.system.pattern else None
    metrics = measure_all(run.recording)
    verdict = judge(run.recording, experiment.expect, check_names(experiment, pattern), metrics)
    return replace(run, verdict=verdict, metrics=msgspec.convert(metrics, dict[str, Measured]))


def _write(run: "StoredRun") -> None:
    from chaosctl.history.folder import METRICS, VERDICT, write_json  # noqa: PLC0415

    write_json(run.folder / METRICS, run.metrics)
    write_json(run.folder / VERDICT, run.verdict)


def _show(run: "StoredRun", *, as_json: bool) -> None:
    import msgspec  # noqa: PLC0415

    from chaosctl.reports import document, terminal  # noqa: PLC0415

    if as_json:
        typer.echo(msgspec.json.encode(document.as_json(run)).decode())
    else:
        terminal.render(run, terminal.standard_console())


def _first_drawing(recording: Recording, checks: dict[str, CheckResult]) -> str | None:
    """Return a drawing of the first contradiction; None where there is none that can be drawn."""
    return next((svg for found in checks.values() if (svg := drawing_of(recording, found)) is not None), None)


def _write_drawing(drawing: str | None, file: Path) -> None:
    """Write a drawing to the file, or say that there is none; raises BadInput where it can't be written."""
    if drawing is None:
        typer.echo(f"{file}: not written, because no check found a contradiction.", err=True)
        return
    try:
        file.write_text(drawing, encoding="utf-8")
    except OSError as error:
        raise cannot_write(file, error) from error
