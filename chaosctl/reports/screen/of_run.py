"""The screen of one run. Each block has its own module, and this one puts them together."""

from chaosctl.analysis.verdict.leftover_faults import leftover_faults
from chaosctl.experiment.values import toml_text
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.details.anomalies import failed_checks
from chaosctl.reports.screen.answer import answer_of, has_tested_nothing
from chaosctl.reports.screen.baseline import with_baseline
from chaosctl.reports.screen.blocks import Alert, Headline, Screen, StepLine
from chaosctl.reports.screen.commands import commands_of
from chaosctl.reports.screen.gate import gate_of
from chaosctl.reports.screen.notes import notes_of
from chaosctl.reports.screen.origin import origin_clauses
from chaosctl.reports.screen.stage_table import stage_table_of
from chaosctl.reports.screen.strip import strip_of
from chaosctl.reports.screen.table import table_of
from chaosctl.support.errors import ExitCode
from chaosctl.support.text import plural, printable


def screen_of(run: StoredRun) -> Screen:
    """Return the screen of a run with any verdict, or without one. It is built once, for all formats."""
    known: tuple[StoredRun, Screen] | None = run.recording.cache.get(Screen)
    if known is None or known[0] is not run:  # `check` judges one recording twice.
        known = run.recording.cache[Screen] = run, with_baseline(_build_screen(run), run)
    return known[1]


def _build_screen(run: StoredRun) -> Screen:
    stage_table = stage_table_of(run)  # It tells the course of a release, so it needs no strip.
    has_phases = has_numbers(run) and stage_table is None
    return Screen(
        alerts=[Alert(fault.warning, fault.command) for fault in leftover_faults(run.recording)],
        headline=headline_of(run),
        answer=answer_of(run),
        tells_origin=bool(origin_clauses(run)),
        gate=gate_of(run),
        strip=strip_of(run) if has_phases else None,
        table=table_of(run) if has_phases and not failed_checks(run) else stage_table,
        steps=_steps_to_failure(run),
        notes=notes_of(run),
        commands=commands_of(run),
    )


def _steps_to_failure(run: StoredRun) -> list[StepLine]:
    if not failed_checks(run):
        return []
    from chaosctl.reports.screen.steps import steps_of  # noqa: PLC0415 - a run that passes needs no diagram.

    return steps_of(run)


def has_numbers(run: StoredRun) -> bool:
    """Return False for a counterexample of `verify`, whose times are made up, and if a run has tested nothing."""
    return not run.recording.info.setup.is_counterexample and not has_tested_nothing(run)


def headline_of(run: StoredRun) -> Headline:
    """Return the verdict, whose sign follows the exit code, and what was tested."""
    result, label = _result_and_label(run)
    return Headline(result, label, printable(run.recording.info.experiment), subject_of(run))


def subject_of(run: StoredRun) -> list[str]:
    """Return ["primary-backup", "3 nodes", "simulated", "mode=asynchronous"]. A known server has its version."""
    info = run.recording.info
    parts = [f"{info.subject} {run.version_of('system')}".rstrip()]
    if broken := run.experiment.system.broken:
        parts.append(f"broken={broken}")
    parts.append(f"{len(info.nodes)} {plural(len(info.nodes), 'node')}")
    if not info.setup.is_counterexample:
        parts.append("simulated" if info.setup.is_simulated else "real processes")
    for name, value in info.shown_options.items():
        parts.append(f"{name}={value if isinstance(value, str) else toml_text(value)}")
    return list(map(printable, parts))


def _result_and_label(run: StoredRun) -> tuple[Verdict | None, str]:
    verdict = run.verdict
    if verdict is None:
        return None, "INTERRUPTED" if run.recording.is_interrupted else "NO VERDICT"
    if verdict.as_expected:
        labels = {Verdict.PASS: "PASS", Verdict.FAIL: "FAILED AS EXPECTED", Verdict.UNKNOWN: "UNKNOWN AS EXPECTED"}
        return Verdict.PASS, labels[verdict.verdict]
    result = Verdict.UNKNOWN if verdict.exit_code == ExitCode.UNKNOWN else Verdict.FAIL
    if verdict.verdict is Verdict.UNKNOWN:
        return Verdict.UNKNOWN, "UNKNOWN"
    if verdict.expected is Verdict.PASS:
        return result, "FAIL"
    return result, "NOT AS EXPECTED"
