"""Render the full report of a run for a terminal, as `chaosctl report` prints it.

The report has seven sections: an opening, a sequence diagram, the checks, a timeline, the metrics, why operations were
not served, and any problems. Other modules choose the words, and this one only lays them out. Widths are in characters.

If a check has failed, this report needs `--all`, and failure.py has the default one.
"""

import sys
from collections.abc import Sequence

from rich.console import Console, Group, RenderableType
from rich.text import Text

from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.details import tables
from chaosctl.reports.details.anomalies import failed_checks
from chaosctl.reports.details.evidence import Explanation, explain_checks
from chaosctl.reports.details.failed_requests import failed_requests_tables
from chaosctl.reports.details.logs import merged_logs
from chaosctl.reports.details.tables import ResultLine
from chaosctl.reports.summary.summary import summary_of
from chaosctl.reports.terminal.failure import failure_report
from chaosctl.reports.terminal.parts import (
    INDENT,
    MAX_TEXT_WIDTH,
    VERDICT_STYLES,
    availability_style,
    command_lines,
    comparison_block,
    diagram_block,
    facts_table,
    fault_details,
    headline,
    opening,
    paragraph_of,
    steps_table,
    table_rows,
    title,
    unwrapped_line,
    verdict_style,
    with_last_line,
    wrap_text,
)
from chaosctl.reports.terminal.timeline import legend, timeline
from chaosctl.reports.timeline.facts import MAX_FACTS, fact_rows
from chaosctl.reports.wording.commands import run_argument
from chaosctl.reports.wording.symbols import Symbols, symbols_for
from chaosctl.support.encodings import use_fallbacks
from chaosctl.support.text import plural, printable

TIMELINE_STYLES = {"fault": "red", "axis": "dim"}

MAX_LOG_LINES = 300

EVIDENCE_SPACING = 3


def standard_console() -> Console:
    """Return a console on stdout that replaces the characters which its encoding lacks."""
    use_fallbacks(sys.stdout)
    return Console(highlight=False, emoji=False)


def render(run: StoredRun, console: Console, *, show_all: bool = False) -> None:
    """Print the report. `show_all` adds all facts, evidence, thresholds and metrics, and the logs of services."""
    symbols = symbols_for(console.encoding)
    width = min(console.width, MAX_TEXT_WIDTH)
    if failed_checks(run) and not show_all:
        report = failure_report(summary_of(run), symbols, width)
    else:
        report = _whole_report(run, symbols, console.width, show_all=show_all)
    console.print(with_last_line(report, summary_of(run), console), crop=False)


def _whole_report(run: StoredRun, symbols: Symbols, console_width: int, *, show_all: bool) -> RenderableType:
    width = min(console_width, MAX_TEXT_WIDTH)
    sections = [_opening_section(run, symbols, width, show_all=show_all)]
    if diagram := summary_of(run).diagram:
        caption = paragraph_of(diagram.caption, width)
        sections += ["", title("sequence"), diagram_block(diagram, symbols, width), caption]
    sections += comparison_block(run, symbols, width)
    sections += ["", _check_section(run, symbols, width, show_all=show_all)]
    sections.append(_timeline_section(run, symbols, console_width))
    if run.metrics:
        sections.append(_metrics_section(run, console_width, show_all=show_all))
    sections.append(_unserved_section(run, width))
    if show_all:
        sections.append(_log_section(run))
    folder = unwrapped_line(printable(str(run.folder)), "dim")
    return Group(*sections, _problem_section(run, width), folder)


def render_headline(run: StoredRun, console: Console) -> None:
    """Print the verdict alone, on one line."""
    console.print(headline(summary_of(run), symbols_for(console.encoding)), soft_wrap=not console.is_terminal)


# The opening.


def _opening_section(run: StoredRun, symbols: Symbols, width: int, *, show_all: bool) -> RenderableType:
    """Lay out the whole `Summary`."""
    summary = summary_of(run)
    parts = [*opening(summary, symbols, width)]
    if summary.description:
        parts += ["", paragraph_of(summary.description, width)]
    if summary.fault_timeline:
        parts += ["", steps_table(summary.fault_timeline.table(run.recording), width)]
    if summary.fault_timeline and not show_all:
        parts += fault_details(summary.fault_timeline, width)
    else:
        limit = len(summary.facts) if show_all else MAX_FACTS
        parts.append(facts_table(fact_rows(run, summary.facts, limit), width))
    parts += ["", *(paragraph_of(line, width) for line in (*summary.remarks, *summary.limits))]
    return Group(*parts, *command_lines(summary.reproduction | {"Next": summary.next_command("--html")}))


# The checks and thresholds.


def _check_section(run: StoredRun, symbols: Symbols, width: int, *, show_all: bool) -> RenderableType:
    """Return the evidence of each check that did not pass, the thresholds that were not met, and what passed."""
    parts: list[RenderableType] = []
    is_expected = run.verdict is not None and run.verdict.as_expected
    for explanation in explain_checks(run):
        result = ResultLine(explanation.result, explanation.name, explanation.why)
        parts.append(_result_heading(result, symbols, width, is_expected=is_expected))
        parts += [_evidence_table(explanation, width), ""]

    thresholds = [threshold for threshold in tables.threshold_lines(run) if threshold.result != "pass" or show_all]
    for threshold in thresholds:
        result = ResultLine(threshold.result, f"threshold {threshold.name}", threshold.text)
        parts.append(_result_heading(result, symbols, width, is_expected=is_expected))
    if thresholds:
        parts.append("")

    passed = [check.name for check in tables.check_lines(run) if check.result == "pass"]
    if passed:
        parts += [_passed_checks(passed, symbols, width), ""]
    return Group(*parts)


def _result_heading(line: ResultLine, symbols: Symbols, width: int, *, is_expected: bool) -> RenderableType:
    """Lay out a result on one line if it fits, otherwise with the text indented below the name."""
    style = verdict_style(line.result, is_expected=is_expected)
    name = Text(f"{symbols.verdicts.get(line.result, '!')} {line.name}", style=style, overflow="ignore")
    suffix = f"  {line.text}"
    if len(name) + len(suffix) <= width:
        return name.append(suffix, style="default")
    return Group(name, paragraph_of(line.text, width))


def _evidence_table(explanation: Explanation, width: int) -> RenderableType:
    """Lay out the labelled rows below a check that did not pass."""
    parts = table_rows(explanation.rows, "<<", width, spacing=EVIDENCE_SPACING)
    for (label, _), row in zip(explanation.rows, parts, strict=True):
        row.stylize("dim", INDENT, INDENT + len(label))
    if explanation.next_command:  # It stays outside the table, which would wrap it, but lines up with the columns.
        label = "next".ljust(len("evidence") + EVIDENCE_SPACING)
        parts.append(unwrapped_line(f"  {label}{explanation.next_command}"))
    return Group(*parts)


def _passed_checks(names: Sequence[str], symbols: Symbols, width: int) -> RenderableType:
    sign = Text(symbols.verdicts["pass"], style=VERDICT_STYLES["pass"])
    return Text.assemble(sign, wrap_text(f" passed: {', '.join(names)}", width - 1, "  "), overflow="ignore")


# The timeline.


def _timeline_section(run: StoredRun, symbols: Symbols, width: int) -> RenderableType:
    rows = timeline(run, width, symbols)
    if not rows:
        return Group()
    lines: list[RenderableType] = [title("timeline")]
    for row in rows:
        line = Text(f"{row.label}  ", no_wrap=True, overflow="crop")
        if row.kind == "availability":
            for sign in row.signs:
                line.append(sign, style=availability_style(sign, symbols))
        else:
            line.append(row.signs, style=TIMELINE_STYLES[row.kind])
        lines.append(line)
    return Group(*lines, Text(legend(symbols), style="dim"), Text(""))


# The metrics, logs and problems.


def _metrics_section(run: StoredRun, width: int, *, show_all: bool) -> RenderableType:
    """Return the metrics by phase: the main ones, or all."""
    phases, rows, notes = tables.metric_table(run, show_all=show_all)
    headings = (tables.metrics_title(run), *(phases if len(phases) > 1 else [""] * len(phases)))
    parts = table_rows([headings, *rows], "<" + ">" * len(phases), width, indent=0, spacing=1)
    parts[0].stylize("bold")
    parts += [unwrapped_line(wrap_text(note, width), "dim") for note in notes]
    omitted = len(run.metrics or {}) - tables.MAX_METRICS
    if show_all or omitted <= 0:
        return Group(*parts, "")
    hint = unwrapped_line(f"{omitted} more metrics: chaosctl report --all {run_argument(run)}", "dim")
    return Group(*parts, hint, "")


def _log_section(run: StoredRun) -> RenderableType:
    """Return the log lines of the services, with rows for the faults in between. Routine lines are omitted."""
    rows, left_out = merged_logs(run, MAX_LOG_LINES, with_routine=False)
    if not rows:
        return Group()
    node_width = max(len(row.node) for row in rows)
    lines = []
    for row in rows:
        node = row.node or "--"  # The row of a fault or a violation has no node.
        style = "" if row.node else "bold"
        lines.append(unwrapped_line(f"{row.time:>10}  {node:<{node_width}}  {row.text}", style))
    if left_out:
        command = f"chaosctl report --transcript {run_argument(run)}"
        lines.append(unwrapped_line(f"{left_out} more {plural(left_out, 'line')}: {command}", "dim"))
    return Group(title("logs"), *lines, "")


def _unserved_section(run: StoredRun, width: int) -> RenderableType:
    parts: list[RenderableType] = []
    for heading, rows in failed_requests_tables(run):
        parts += [title(heading.lower(), width), *table_rows(rows, ">><", width), ""]
    return Group(*parts)


def _problem_section(run: StoredRun, width: int) -> RenderableType:
    problems = tables.problem_lines(run)
    if not problems:
        return Group()
    lines = [paragraph_of(problem, width, sign="!") for problem in problems]
    return Group(title("problems"), *lines, Text(""))
