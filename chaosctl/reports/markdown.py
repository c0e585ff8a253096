"""Render a run as Markdown, for a pull request or the summary of a CI job. Untrusted text is escaped."""

import re
from collections.abc import Iterable, Iterator

from chaosctl.history.findings import BaselineComparison
from chaosctl.history.folder import StoredRun
from chaosctl.history.request_flow import failed_request
from chaosctl.reports import baseline_text, summary
from chaosctl.reports.evidence import evidence
from chaosctl.reports.request_text import request_lines
from chaosctl.reports.story import story_of
from chaosctl.reports.summary import Statement
from chaosctl.reports.symbols import UNICODE
from chaosctl.reports.text_timeline import legend, timeline

TIMELINE_COLUMNS = 100
"""A timeline of this width fits on a GitHub page without scrolling."""

_SPECIAL = re.compile(r"([\\`*_{}\[\]<>#|~&@])")


def render(run: StoredRun) -> str:
    """Return the report. A baseline regression comes first, and stands alone if the verdict is as expected."""
    if run.baseline is not None and run.is_worse:
        rest = "" if run.verdict is not None and run.verdict.as_expected else f"\n{_report(run)}"
        return render_baseline(run.baseline) + rest
    return _report(run)


def render_baseline(comparison: BaselineComparison) -> str:
    """Return the section for a regression against the baseline."""
    head, *right = baseline_text.COLUMNS
    table = [(head.capitalize(), *map(str.capitalize, right)), ("---", "---:", "---:", "---:")]
    table += [tuple(map(escape, row)) for row in baseline_text.rows(comparison)]
    steps = [f"- {step.aim}: `{step.command.replace('`', '')}`" for step in baseline_text.next_steps(comparison)]
    blocks = [
        f"## {UNICODE.verdicts['fail']} FAIL: {escape(baseline_text.title(comparison))}",
        escape(baseline_text.what_got_worse(comparison)),
        "\n".join(f"| {' | '.join(row)} |" for row in table),
        *baseline_text.not_shown(comparison),
        "\n".join(steps),
    ]
    return "\n\n".join(blocks) + "\n"


def escape(text: str) -> str:
    """Escape the characters that have a meaning in Markdown or HTML."""
    return _SPECIAL.sub(r"\\\1", text)


def _report(run: StoredRun) -> str:
    blocks = [
        *_opening(run),
        *_evidence(run),
        _timeline(run),
        *_metrics(run),
        *_statements("Thresholds", summary.thresholds(run)),
        *_statements("Checks", summary.checks(run)),
        *_problems(run),
    ]
    return "\n\n".join(blocks) + "\n"


def _opening(run: StoredRun) -> Iterator[str]:
    """Yield the story of a run as blocks: a heading, paragraphs and tables."""
    story = story_of(run)
    sign = UNICODE.verdicts.get(story.word, "!")
    yield f"## {sign} {story.label}: {escape(story.name)} ({story.expectation})"
    sentences = [*story.reasons, f"Tested: {story.tested}"]
    yield "  \n".join(map(escape, sentences))  # Two trailing spaces force a line break.

    if flow := failed_request(run):
        yield _code_block(request_lines(flow, UNICODE))
    for paragraph in (story.description, story.happened):
        if paragraph:
            yield escape(paragraph)

    if story.steps:
        headings, *steps = map(_table_row, story.steps)
        yield "\n".join([headings, "|---|---:|---|---|", *steps])
    yield from map(escape, story.not_tried)

    if story.metrics:
        rows = [_table_row([metric.name, metric.value, metric.note]) for metric in story.metrics]
        yield "\n".join(["| Metric | Value | |", "|---|---:|---|", *rows])


def _table_row(cells: Iterable[str]) -> str:
    return f"| {' | '.join(map(escape, cells))} |"


def _statements(title: str, statements: list[Statement]) -> list[str]:
    if not statements:
        return []
    rows = [
        f"| {UNICODE.verdicts.get(row.valid, '!')} {escape(row.valid)} | {escape(row.name)} | {escape(row.text)} |"
        for row in statements
    ]
    return ["\n".join([f"### {title}", "", "| | | |", "|---|---|---|", *rows])]


def _timeline(run: StoredRun) -> str:
    rows = [f"{row.label}  {row.signs}".rstrip() for row in timeline(run, TIMELINE_COLUMNS, UNICODE)]
    has_leader = run.recording.info.leader_event is not None
    return "### Timeline\n\n" + _code_block([*rows, legend(UNICODE, has_leader=has_leader)])


def _code_block(lines: Iterable[str]) -> str:
    text = "\n".join(lines).replace("```", "` ` `")
    return f"```text\n{text}\n```"


def _metrics(run: StoredRun) -> list[str]:
    phases, rows = summary.metric_table(run, is_whole=False)
    if not rows:
        return []
    head = [
        f"### {summary.metrics_title(run).capitalize()}",
        "",
        f"| | {' | '.join(phases)} |",
        "|---|" + "---:|" * len(phases),
    ]
    return ["\n".join([*head, *(_table_row([row.name, *row.values]) for row in rows)])]


def _evidence(run: StoredRun) -> list[str]:
    sections = []
    for check in evidence(run, UNICODE):
        heading = f"### {UNICODE.verdicts.get(check.valid, '!')} {escape(check.name)}: {escape(check.why)}"
        sections.append("\n".join([heading, "", *(f"- {escape(line)}" for line in check.lines())]))
    return sections


def _problems(run: StoredRun) -> Iterator[str]:
    items = [f"- {escape(problem)}" for problem in summary.problems(run)]
    if items:
        yield "\n".join(["### Problems", "", *items])
