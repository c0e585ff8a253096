"""What `chaosctl run` prints: as much of a report as fits one screen, so that the verdict stays visible.

    ✓ PASS  raft-election-leader-crash  (as expected)
      11 of 11 checks passed. 1 of 1 threshold met.
      Tested: raft-election, 5 nodes, simulation, seed 1
      ...
      Next: chaosctl report raft-election-leader-crash

Each section has several versions, from the whole text to a few lines. The most important section gets its longest
version that fits, then the next one, and so on. `chaosctl report` shows everything.

A run may also be compared with a baseline, the saved results of earlier runs. If the verdict is as expected but the
results got worse, the screen shows only that regression. After several experiments, a summary lists their verdicts.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum, auto
from typing import NamedTuple

from msgspec.structs import replace
from rich.console import Console, Group, RenderableType
from rich.segment import Segment
from rich.text import Text

from chaosctl.analysis.history.files.origin import distinct_name
from chaosctl.analysis.history.files.search_documents import BaselineComparison
from chaosctl.analysis.history.files.stored_run import StoredRun
from chaosctl.reports import summary
from chaosctl.reports.facts import MAX_FACTS, fact_rows, facts_of
from chaosctl.reports.logs import Quotes, quotes_of
from chaosctl.reports.outline import Need, Outline, outline_of
from chaosctl.reports.refusals import refusals_note
from chaosctl.reports.searches import baseline_text
from chaosctl.reports.sequence.of_run import diagram_of
from chaosctl.reports.steps import StepRow
from chaosctl.reports.story import failed_checks, story_of
from chaosctl.reports.symbols import Symbols, symbols_for
from chaosctl.reports.terminal.parts import (
    INDENT,
    MAX_TEXT_WIDTH,
    VERDICT_STYLES,
    diagram_block,
    facts_table,
    headline,
    highlights_table,
    outline_block,
    paragraph_of,
    quotes_block,
    steps_table,
    unwrapped_line,
    wrap_text,
)
from chaosctl.support.text import plural, printable

SCREEN_ROWS = 23
"""A terminal has 24 rows, and the next prompt takes one."""

MAX_QUOTE_ROWS = 4

MAX_NOTE_ROWS = 4
"""A long list of problems or of faults that were not tried must leave room for the rest."""


class ExperimentSummary(NamedTuple):
    """One experiment in the summary of several."""

    headline: Text
    is_expected: bool
    is_interrupted: bool = False

    @classmethod
    def of(cls, run: StoredRun, symbols: Symbols) -> "ExperimentSummary":
        """Return the verdict of a run, or its regression if the verdict is as expected."""
        story = story_of(run)
        story = replace(story, name=distinct_name(story.name, run.folder))
        if run.unmet_baseline and story.is_expected:
            return cls(_baseline_headline(run.unmet_baseline, symbols), is_expected=False)
        return cls(
            headline(story, symbols), story.is_expected, run.recording.is_interrupted and story.verdict != "fail"
        )

    @classmethod
    def without_run(cls, name: str, why: str, *, is_interrupted: bool = False) -> "ExperimentSummary":
        """Return the outcome of an experiment that could not run."""
        label = ("! NO VERDICT", VERDICT_STYLES["broken"])
        return cls(
            Text.assemble(label, printable(f"  {name}  ({why})")), is_expected=False, is_interrupted=is_interrupted
        )


def render(run: StoredRun, console: Console, longer_command: str = "") -> None:
    """Print a run and its comparison with a baseline in at most SCREEN_ROWS rows.

    After a pass, it suggests the `longer_command`.
    """
    symbols = symbols_for(console.encoding)
    width = min(console.width, MAX_TEXT_WIDTH)
    if run.unmet_baseline and run.verdict is not None and run.verdict.as_expected:
        sections = _unmet_baseline_sections(run.unmet_baseline, symbols, width)
    else:
        sections = _run_sections(run, symbols, width, longer_command)
    _print_fitted(list(sections), console)


def render_summary(summaries: Sequence[ExperimentSummary], console: Console) -> None:
    """Print a line for each experiment, the unexpected results first, and then their number."""
    lines = [experiment.headline for experiment in sorted(summaries, key=lambda experiment: experiment.is_expected)]
    expected_count = sum(experiment.is_expected for experiment in summaries)
    unfinished_count = sum(experiment.is_interrupted for experiment in summaries)
    unexpected_count = len(summaries) - expected_count - unfinished_count
    total = f"{len(summaries)} experiments: {expected_count} as expected, {unexpected_count} not as expected"
    total += f", {unfinished_count} not finished." if unfinished_count else "."
    sections = [
        _Section(_Priority.VERDICT, [Text("Summary", style="bold")]),
        _Section(_Priority.REASONS, _truncated_versions(lines)),
        _Section(_Priority.VERDICT, [Text(total, style="bold")]),
    ]
    _print_fitted(sections, console)


class _Priority(IntEnum):
    """The order in which sections get room. It does not affect the order in which they are printed."""

    VERDICT = auto()
    NEXT = auto()  # The command that shows more. It comes early, because it leads to all that is left out.
    TESTED = auto()
    REASONS = auto()
    LOGS = auto()
    CAVEATS = auto()
    METRICS = auto()
    DIAGRAM = auto()
    OUTLINE = auto()
    FAULTS = auto()
    DESCRIPTION = auto()
    MINOR = auto()


class _Section(NamedTuple):
    """A part of the screen. `versions` begins with the longest. If none fits, the section is left out."""

    priority: _Priority
    versions: Iterable[RenderableType]
    unless: _Priority | None = None
    """It is also left out if that more important section is shown."""


def _run_sections(run: StoredRun, symbols: Symbols, width: int, longer_command: str) -> Iterator[_Section]:
    story = story_of(run, report_options=())
    yield _Section(_Priority.VERDICT, [headline(story, symbols)])
    yield _Section(_Priority.REASONS, _sentence_versions(story.reasons, width))
    if quotes := quotes_of(run):
        yield _Section(_Priority.LOGS, _quote_versions(quotes, width))
    yield _Section(_Priority.TESTED, [paragraph_of(f"Tested: {story.tested}", width)])

    if story.verdict == "fail" and (diagram := diagram_of(run)):
        limits = range(SCREEN_ROWS - 5, diagram.min_rows - 1, -1)
        yield _Section(_Priority.DIAGRAM, [diagram_block(diagram, symbols, width, limit) for limit in limits])
    if outline := None if story.steps else outline_of(run):
        versions = _outline_versions(outline, story.description, symbols, width)
        yield _Section(_Priority.OUTLINE, versions, unless=_Priority.DIAGRAM)
    if story.description:
        description = Group("", paragraph_of(story.description, width))
        yield _Section(_Priority.DESCRIPTION, [description], unless=_Priority.OUTLINE)
    if story.steps:
        yield _Section(_Priority.FAULTS, list(_step_table_versions(story.steps, story.blamed_step)))
    else:
        facts = facts_of(run)
        tables = [facts_table(fact_rows(run, facts, limit), width) for limit in range(MAX_FACTS, 0, -1)]
        yield _Section(_Priority.FAULTS, tables, unless=_Priority.OUTLINE)

    problems = [f"! {problem}" for problem in summary.problem_lines(run) if problem not in story.reasons]
    # What was not tried limits a pass. After a failed check, how that came about matters more.
    is_explained = story.verdict == "fail" and bool(failed_checks(run))
    not_tried_priority = _Priority.MINOR if is_explained else _Priority.CAVEATS
    yield _Section(not_tried_priority, _sentence_versions(story.not_tried, width, MAX_NOTE_ROWS))
    yield _Section(_Priority.CAVEATS, _sentence_versions(problems, width, MAX_NOTE_ROWS))
    if story.metrics:
        # An outline brings its own empty line, and the steps that led to a failure may need every row.
        yield _Section(
            _Priority.MINOR if outline or is_explained else _Priority.METRICS, [""], unless=_Priority.OUTLINE
        )
        yield _Section(_Priority.METRICS, [highlights_table(story, width)])
    if story.unserved:
        priority = _Priority.MINOR if is_explained or story.unserved.is_minor else _Priority.METRICS
        yield _Section(priority, [paragraph_of(story.unserved.text, width)])
    if refusals := refusals_note(run.recording, only_notable=True):
        yield _Section(_Priority.MINOR if is_explained else _Priority.METRICS, _sentence_versions([refusals], width))
    if story.reproduce_command:
        yield _Section(_Priority.NEXT, [unwrapped_line(f"  Reproduce: {story.reproduce_command}")])
    if longer_command and story.verdict == "pass":
        yield _Section(_Priority.NEXT, [unwrapped_line(f"  More faults: {longer_command}")])
    yield _Section(_Priority.NEXT, [unwrapped_line(f"  Next: {story.next_command}")])
    if run.baseline is not None:
        yield from _baseline_sections(run.baseline, symbols, width)


def _quote_versions(quotes: Quotes, width: int) -> Iterator[RenderableType]:
    """Yield ever fewer lines of the logs. One or two may take a second row each."""
    for limit in range(min(len(quotes.ranked), MAX_QUOTE_ROWS), 0, -1):
        yield quotes_block(quotes, width, limit, rows_each=min(2, MAX_QUOTE_ROWS // limit))


def _outline_versions(outline: Outline, description: str, symbols: Symbols, width: int) -> Iterator[RenderableType]:
    """Yield the description with the outline. Details give way first, then empty lines, the description, and steps."""
    paragraph = paragraph_of(description, width)
    openings: list[list[RenderableType]] = [["", paragraph, ""], [paragraph, ""], [paragraph]] if description else []
    openings += [[""], []]
    for opening in openings:
        for lines in outline.shortened(Need.STEP if opening else Need.ESSENTIAL, SCREEN_ROWS):
            yield Group(*opening, outline_block(outline, lines, symbols, width), *([""] if "" in opening else []))


def _unmet_baseline_sections(comparison: BaselineComparison, symbols: Symbols, width: int) -> Iterator[_Section]:
    yield from _baseline_sections(comparison, symbols, width)
    if table := [Text(line) for line in baseline_text.table_lines(comparison)]:
        yield _Section(_Priority.METRICS, [Group("", version, "") for version in _truncated_versions(table)])
    for step in baseline_text.next_steps(comparison):
        yield _Section(_Priority.NEXT, [unwrapped_line(f"  {step.purpose}: {step.command}")])


def _baseline_sections(comparison: BaselineComparison, symbols: Symbols, width: int) -> Iterator[_Section]:
    yield _Section(_Priority.VERDICT, [_baseline_headline(comparison, symbols)])
    if comparison.verdict != "pass":
        yield _Section(_Priority.REASONS, _sentence_versions([baseline_text.reason(comparison)], width))
    yield _Section(_Priority.CAVEATS, _sentence_versions(baseline_text.caveats_of(comparison), width))


def _baseline_headline(comparison: BaselineComparison, symbols: Symbols) -> Text:
    style = VERDICT_STYLES[comparison.verdict]
    return Text(baseline_text.verdict_line(comparison, symbols), style=style)


def _step_table_versions(steps: Sequence[StepRow], blamed_step: str) -> Iterator[RenderableType]:
    """Yield ever shorter tables of the faults of a run that applied them one at a time.

    Each version drops the row that is farthest from the blamed one. If none is blamed, the last rows matter most,
    because such a run stops at the first fault from which the system does not recover.
    """
    headings, *rows = steps
    kept = next((index for index, row in enumerate(rows) if row.fault == blamed_step), len(rows) - 1)
    for count in range(len(rows), 0, -1):
        start = max(0, min(kept - count // 2, len(rows) - count))
        earlier, later = (
            [StepRow(f"... {left_out} {where}", "", "", "")] if left_out else []
            for left_out, where in ((start, "earlier"), (len(rows) - start - count, "later"))
        )
        yield Group("", steps_table([headings, *earlier, *rows[start : start + count], *later]))


def _sentence_versions(sentences: Sequence[str], width: int, limit: int = SCREEN_ROWS) -> list[RenderableType]:
    lines = [line for sentence in sentences for line in wrap_text(sentence, width - INDENT).splitlines()]
    return _truncated_versions([Text(f"  {line}") for line in lines], limit)


def _truncated_versions(lines: Sequence[Text], limit: int = SCREEN_ROWS) -> list[RenderableType]:
    """Return ever shorter versions of at most `limit` lines. Each says how much it leaves out."""
    versions: list[RenderableType] = [Group(*lines)] if len(lines) <= limit else []
    for count in reversed(range(1, min(len(lines), limit))):
        omitted = len(lines) - count
        versions.append(Group(*lines[:count], Text(f"  ... {omitted} more {plural(omitted, 'line')}", style="dim")))
    return versions


def _print_fitted(sections: Sequence[_Section], console: Console) -> None:
    """Give each section its longest version that still fits, by priority. Then print them in their own order."""
    version_by_position: dict[int, RenderableType] = {}
    rows_left = SCREEN_ROWS
    by_priority = sorted(enumerate(sections), key=lambda numbered: numbered[1].priority)
    for position, section in by_priority:
        if any(sections[shown].priority == section.unless for shown in version_by_position):
            continue
        for version in section.versions:
            height = _height(version, console)
            if height <= rows_left:
                version_by_position[position] = version
                rows_left -= height
                break
    console.print(Group(*(version_by_position[position] for position in sorted(version_by_position))), crop=False)


def _height(content: RenderableType, console: Console) -> int:
    """Return the number of rows, including those that the terminal adds when it wraps a long command."""
    lines = Segment.split_lines(console.render(content))
    return sum(max(1, math.ceil(Segment.get_line_length(line) / console.width)) for line in lines)
