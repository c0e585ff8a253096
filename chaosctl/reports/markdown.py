"""A run as Markdown, for a pull request or a CI job's summary. Foreign text is escaped."""

import re

from chaosctl.history.findings import BaselineComparison
from chaosctl.history.folder import StoredRun
from chaosctl.reports import baseline_text, summary
from chaosctl.reports.evidence import evidence
from chaosctl.reports.story import story_of
from chaosctl.reports.summary import Statement
from chaosctl.reports.symbols import UNICODE
from chaosctl.reports.terminal import legend, timeline

WIDTH = 100
"""Columns of the timeline: what a page shows without scrolling."""

_SPECIAL = re.compile(r"([\\`*_{}\[\]<>#|~&@])")


def render(run: StoredRun) -> str:
    """Return the report, ending with a newline; where the run is worse than its baseline, that alone or first."""
    if run.baseline is not None and run.is_worse:
        rest = "" if run.verdict is not None and run.verdict.as_expected else f"\n{_report(run)}"
        return render_baseline(run.baseline) + rest
    return _report(run)


def render_baseline(found: BaselineComparison) -> str:
    """Return what got worse than in the baseline, ending with a newline."""
    head, *right = baseline_text.COLUMNS
    table = [(head.capitalize(), *map(str.capitalize, right)), ("---", "---:", "---:", "---:")]
    table += [tuple(map(escape, row)) for row in baseline_text.rows(found)]
    steps = [f"- {step.aim}: `{step.command.replace('`', '')}`{step.then}" for step in baseline_text.next_steps(found)]
    blocks = [
        f"## {UNICODE.verdicts['fail']} FAIL: {escape(baseline_text.title(found))}",
        escape(baseline_text.what_got_worse(found)),
        "\n".join(f"| {' | '.join(row)} |" for row in table),
        *baseline_text.not_shown(found),
        "\n".join(steps),
    ]
    return "\n\n".join(blocks) + "\n"


def _report(run: StoredRun) -> str:
    story = story_of(run)
    blocks = [f"## {UNICODE.verdicts.get(story.word, '!')} {story.label}: {escape(story.name)} ({story.expectation})"]
    blocks.append("  \n".join(map(escape, [*story.reasons, f"Tested: {story.tested}"])))
    blocks += [escape(text) for text in (story.description, story.happened) if text]
    steps = [f"| {' | '.join(map(escape, row))} |" for row in story.steps]
    blocks += ["\n".join([steps[0], "|---|---:|---|---|", *steps[1:]])] if steps else []
    blocks += map(escape, story.not_tried)
    rows = [f"| {escape(one.name)} | {escape(one.value)} | {escape(one.note)} |" for one in story.metrics]
    blocks += ["\n".join(["| Metric | Value | |", "|---|---:|---|", *rows])] if rows else []
    blocks += [*_evidence(run), _timeline(run), *_metrics(run)]
    blocks += _statements("Thresholds", summary.thresholds(run)) + _statements("Checks", summary.checks(run))
    return "\n\n".join([*blocks, *_problems(run)]) + "\n"


def escape(text: str) -> str:
    """Return text as it stands, with nothing in it that Markdown or HTML would take for its own."""
    return _SPECIAL.sub(r"\\\1", text)


def _statements(title: str, statements: list[Statement]) -> list[str]:
    if not statements:
        return []
    rows = [
        f"| {UNICODE.verdicts.get(one.valid, '!')} {escape(one.valid)} | {escape(one.name)} | {escape(one.text)} |"
        for one in statements
    ]
    return ["\n".join([f"### {title}", "", "| | | |", "|---|---|---|", *rows])]


def _timeline(run: StoredRun) -> str:
    rows = [f"{row.label}  {row.signs}".rstrip() for row in timeline(run, WIDTH, UNICODE)]
    has_leader = run.recording.declared.leader_event is not None
    shown = "\n".join([*rows, legend(UNICODE, has_leader=has_leader)])
    return f"### Timeline\n\n```text\n{shown.replace('```', '` ` `')}\n```"


def _metrics(run: StoredRun) -> list[str]:
    phases, found = summary.metric_table(run, is_whole=False)
    if not found:
        return []
    head = [
        f"### {summary.metrics_title(run).capitalize()}",
        "",
        f"| | {' | '.join(phases)} |",
        "|---|" + "---:|" * len(phases),
    ]
    return ["\n".join([*head, *(f"| {escape(row.name)} | {' | '.join(map(escape, row.values))} |" for row in found)])]


def _evidence(run: StoredRun) -> list[str]:
    return [
        "\n".join(
            [
                f"### {UNICODE.verdicts.get(one.valid, '!')} {escape(one.name)}: {escape(one.why)}",
                "",
                *(f"- {escape(line)}" for line in one.lines()),
            ]
        )
        for one in evidence(run, UNICODE)
    ]


def _problems(run: StoredRun) -> list[str]:
    found = summary.problems(run)
    return ["\n".join(["### Problems", "", *(f"- {escape(problem)}" for problem in found)])] if found else []
