"""Render a run as Markdown, for a pull request or the summary of a CI job.

    ## ✓ PASS: raft-election-leader-crash (as expected)

    | ✓ | failover-time | 0.103 s (threshold: at most 1 s) |

The report is a list of blocks, such as a paragraph or a table, with empty lines between them. The tested nodes write
part of its text, so everything outside code blocks passes through `escape`.
"""

import html
import re
from collections.abc import Iterable, Iterator, Sequence

from chaosctl.recording.files.origin import distinct_name
from chaosctl.recording.files.search_documents import BaselineComparison
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.details import failed_requests, tables
from chaosctl.reports.details.evidence import explain_checks
from chaosctl.reports.details.log_quotes import quoted_lines
from chaosctl.reports.details.tables import ResultLine
from chaosctl.reports.screen.blocks import Screen
from chaosctl.reports.screen.layout import screen_text
from chaosctl.reports.searches import baseline_text
from chaosctl.reports.sequence.text import diagram_lines
from chaosctl.reports.summary.incidents import check_groups, comparison_table
from chaosctl.reports.summary.summary import summary_of
from chaosctl.reports.terminal.timeline import legend, timeline
from chaosctl.reports.timeline.facts import fact_rows
from chaosctl.reports.wording.formatting import join_nonempty, time_text
from chaosctl.reports.wording.symbols import UNICODE

CODE_COLUMNS = 100
"""A diagram or a timeline of this width fits on a GitHub page without scrolling."""

LEFT, RIGHT = "---", "---:"
"""How Markdown writes the alignment of a column."""

_MARKUP_CHARACTER = re.compile(r"([\\`*_{}\[\]<>#|~&@])")


def render(run: StoredRun) -> str:
    """Return the report.

    The run may have been compared with a baseline, which holds the saved results of earlier runs. If that comparison
    did not pass, the report begins with it. If the run's own verdict is nevertheless as expected, the comparison is the
    only news, and only the quoted logs follow.
    """
    if not run.unmet_baseline:
        return _render_run(run)
    if run.verdict is not None and run.verdict.as_expected:
        lines = quoted_lines(run)
        quotes = f"\n{_code_block(lines)}\n" if lines else ""
        return render_baseline(run.unmet_baseline) + quotes
    return f"{render_baseline(run.unmet_baseline)}\n{_render_run(run)}"


def render_baseline(comparison: BaselineComparison) -> str:
    """Return the section for a comparison with the baseline that did not pass."""
    verdict = comparison.verdict
    rows = list(baseline_text.table_rows(comparison))
    headings = [heading.capitalize() for heading in baseline_text.COLUMNS]
    # A backtick in a command would end its code span, and cannot be escaped there.
    steps = [f"- {step.purpose}: `{step.command.replace('`', '')}`" for step in baseline_text.next_steps(comparison)]
    blocks = [
        f"## {UNICODE.verdicts[verdict]} {verdict.upper()}: {escape(baseline_text.title(comparison))}",
        escape(baseline_text.reason(comparison)),
        *map(escape, baseline_text.caveats_of(comparison)),
    ]
    if rows:
        blocks.append(table([headings, *rows]))
    blocks.append("\n".join(steps))
    return "\n\n".join(blocks) + "\n"


def screen_markdown(screen: Screen) -> str:
    """Return a screen: its headline as a heading, its answer as a paragraph, and the other blocks as in a terminal."""
    result, label, name, subject = screen.headline
    heading = f"## {UNICODE.verdicts.get(result or '', '!')} {escape(label)}: {escape(name)}"
    _first_block, _, other_blocks = screen_text(screen, is_whole=True).partition("\n\n")
    blocks = [heading, escape(", ".join(subject)), f"**{escape(screen.answer)}**" if screen.answer else ""]
    if other_blocks:
        blocks.append(_code_block([other_blocks]))
    return join_nonempty("\n\n", *blocks) + "\n"


def folded(line: str, report: str) -> str:
    """Return one line of plain text, which opens to show a report."""
    return f"<details><summary>{html.escape(line)}</summary>\n\n{report}\n</details>\n"


def table(rows: Sequence[Sequence[str]], alignments: Sequence[str] = ()) -> str:
    """Return a table whose first row has the headings. By default, all columns but the first are aligned right."""
    headings, *body = (f"| {' | '.join(map(escape, row))} |" for row in rows)
    if not alignments:
        alignments = [LEFT] + [RIGHT] * (len(rows[0]) - 1)
    return "\n".join([headings, f"|{'|'.join(alignments)}|", *body])


def escape(text: str) -> str:
    """Escape the characters that have a meaning in Markdown or HTML."""
    return _MARKUP_CHARACTER.sub(r"\\\1", text)


def _render_run(run: StoredRun) -> str:
    blocks = [
        *_opening_blocks(run),
        *_evidence_blocks(run),
        *_timeline_blocks(run),
        *_metric_blocks(run),
        *_unserved_blocks(run),
        *_result_table("Thresholds", tables.threshold_lines(run)),
        *_result_table("Checks", tables.check_lines(run)),
        *_problem_blocks(run),
    ]
    return "\n\n".join(blocks) + "\n"


def _opening_blocks(run: StoredRun) -> Iterator[str]:
    """Yield the summary of a run as blocks: a heading, paragraphs and tables."""
    summary = summary_of(run)
    sign = UNICODE.verdicts.get(summary.verdict, "!")
    yield f"## {sign} {summary.label}: {escape(distinct_name(summary.name, run.folder))} ({summary.expectation})"
    yield escape(summary.tested)
    yield f"**{escape(summary.sentence)}**"
    answers = [(UNICODE.verdicts.get(row.result, ""), row.name, row.text) for row in summary.rows]
    yield table([("", "", ""), *answers], [LEFT] * 3)
    yield from map(escape, [*summary.reasons, *summary.doubts])
    if summary.reproduction:
        yield _code_block(f"{label}: {text}" for label, text in summary.reproduction.items())

    for quotes in summary.quotes:
        yield escape(quotes.heading())
        yield _code_block(quotes.rows())
    if summary.verdict == "fail" and (diagram := summary.diagram):
        yield _code_block(diagram_lines(diagram, UNICODE, CODE_COLUMNS))
        if diagram.is_whole:
            yield escape(diagram.caption)
    if comparison := comparison_table(run, UNICODE):
        yield table(comparison)
    if summary.description:
        yield escape(summary.description)
    if fault_timeline := summary.fault_timeline:
        yield table(fault_timeline.table(run.recording), (LEFT, RIGHT, LEFT, LEFT))
        for entry in fault_timeline.opened:
            rows = [(time_text(detail.time_ns), detail.text) for detail in entry.details]
            yield table([("Time", entry.cells.fault), *rows], (RIGHT, LEFT))
    elif facts := summary.facts:
        yield table([("Time", "Fact"), *fact_rows(run, facts)], (RIGHT, LEFT))
    yield from map(escape, [*summary.remarks, *summary.limits])


def _result_table(title: str, results: list[ResultLine]) -> list[str]:
    rows = [(f"{UNICODE.verdicts.get(row.result, '!')} {row.result}", row.name, row.text) for row in results]
    return [f"### {title}", table([("", "", ""), *rows], [LEFT] * 3)] if rows else []


def _timeline_blocks(run: StoredRun) -> list[str]:
    rows = [f"{row.label}  {row.signs}".rstrip() for row in timeline(run, CODE_COLUMNS, UNICODE)]
    return ["### Timeline", _code_block([*rows, legend(UNICODE)])] if rows else []


def _code_block(lines: Iterable[str]) -> str:
    """Fence the lines. Three backticks in them are spaced out, because they would end the block early."""
    text = "\n".join(lines).replace("```", "` ` `")
    return f"```text\n{text}\n```"


def _metric_blocks(run: StoredRun) -> list[str]:
    phases, rows, notes = tables.metric_table(run, show_all=False)
    blocks = [f"### {tables.metrics_title(run).capitalize()}", table([("", *phases), *rows])] if rows else []
    return [*blocks, *map(escape, notes)]


def _unserved_blocks(run: StoredRun) -> Iterator[str]:
    for title, rows in failed_requests.failed_requests_tables(run):
        yield f"### {escape(title)}"
        yield table([failed_requests.HEADINGS, *rows], (RIGHT, RIGHT, LEFT))


def _evidence_blocks(run: StoredRun) -> list[str]:
    """Return the evidence of each incident once. The table of checks has the finding of every check."""
    groups = {group.name: group for group in check_groups(run)}
    sections = []
    for check in explain_checks(run):
        if any(check.name in group.others for group in groups.values()):
            continue
        heading = f"### {UNICODE.verdicts.get(check.result, '!')} {escape(check.name)}: {escape(check.why)}"
        sections.append("\n".join([heading, "", *(f"- {escape(line)}" for line in check.lines())]))
        if check.name in groups and groups[check.name].others:
            sections.append(escape(groups[check.name].also_failed))
    return sections


def _problem_blocks(run: StoredRun) -> Iterator[str]:
    items = [f"- {escape(problem)}" for problem in tables.problem_lines(run)]
    if items:
        yield "\n".join(["### Problems", "", *items])
