"""What `chaosctl run` prints: as much of a report as fits one screen, so that the verdict stays visible.

Each section has several versions, from the whole text to a few lines. The most important section gets its longest
version that fits, then the next one, and so on. `chaosctl report` shows everything.
"""

import math
from collections.abc import Iterator, Sequence
from enum import IntEnum, auto
from typing import NamedTuple

from rich.console import Console, Group, RenderableType
from rich.segment import Segment
from rich.text import Text

from chaosctl.history.findings import BaselineComparison
from chaosctl.history.folder import StoredRun
from chaosctl.history.request_flow import failed_request
from chaosctl.reports import baseline_text, summary, terminal
from chaosctl.reports.request_text import MAX_STEPS, STEPS_PER_ANCHOR
from chaosctl.reports.steps import StepRow
from chaosctl.reports.story import story_of
from chaosctl.reports.symbols import Symbols, symbols_for
from chaosctl.text import plural, printable

ROWS = 23
"""A terminal has 24 rows, and the next prompt takes one."""

MAX_NOTE_ROWS = 4
"""A long list of problems or of faults that were not tried must leave room for the rest."""


class Outcome(NamedTuple):
    """One experiment in the summary of several."""

    headline: Text
    is_expected: bool

    @classmethod
    def of(cls, run: StoredRun, symbols: Symbols) -> "Outcome":
        """Return the verdict of a run, or its regression if the verdict is as expected."""
        story = story_of(run)
        if run.baseline is not None and run.is_worse and story.is_expected:
            return cls(_baseline_headline(run.baseline, symbols), is_expected=False)
        return cls(terminal.headline(story, symbols), story.is_expected)

    @classmethod
    def without_run(cls, name: str, why: str) -> "Outcome":
        """Return the outcome of an experiment that could not run."""
        label = ("! NO VERDICT", terminal.STYLES["broken"])
        return cls(Text.assemble(label, printable(f"  {name}  ({why})")), is_expected=False)


def render(run: StoredRun, console: Console) -> None:
    """Print a run and its comparison with a baseline in at most ROWS rows."""
    symbols, width = symbols_for(console.encoding), min(console.width, terminal.MAX_TEXT_COLUMNS)
    if run.baseline is not None and run.is_worse and run.verdict is not None and run.verdict.as_expected:
        sections = _regression_sections(run.baseline, symbols, width)
    else:
        sections = _run_sections(run, symbols, width)
    _print_fitted(list(sections), console)


def render_summary(outcomes: Sequence[Outcome], console: Console) -> None:
    """Print a line for each experiment, the unexpected results first, and then their number."""
    lines = [outcome.headline for outcome in sorted(outcomes, key=lambda outcome: outcome.is_expected)]
    expected = sum(outcome.is_expected for outcome in outcomes)
    total = f"{len(outcomes)} experiments: {expected} as expected, {len(outcomes) - expected} not as expected."
    sections = [
        _Section(_Rank.VERDICT, [Text("Summary", style="bold")]),
        _Section(_Rank.REASONS, _beginnings(lines)),
        _Section(_Rank.VERDICT, [Text(total, style="bold")]),
    ]
    _print_fitted(sections, console)


class _Rank(IntEnum):
    """The order in which sections get room."""

    VERDICT = auto()
    NEXT = auto()
    TESTED = auto()
    REASONS = auto()
    CAVEATS = auto()
    REQUEST = auto()
    METRICS = auto()
    FAULTS = auto()
    DESCRIPTION = auto()


class _Section(NamedTuple):
    """A part of the screen. `versions` begins with the longest. If none fits, the section is left out."""

    rank: _Rank
    versions: Sequence[RenderableType]


def _run_sections(run: StoredRun, symbols: Symbols, width: int) -> Iterator[_Section]:
    story = story_of(run, view="")
    yield _Section(_Rank.VERDICT, [terminal.headline(story, symbols)])
    yield _Section(_Rank.REASONS, _sentences(story.reasons, width))
    yield _Section(_Rank.TESTED, [terminal.indented(f"Tested: {story.tested}", width)])
    if flow := failed_request(run):
        limits = range(MAX_STEPS, STEPS_PER_ANCHOR - 1, -1)
        yield _Section(_Rank.REQUEST, [terminal.request(flow, symbols, width, limit) for limit in limits])
    for rank, paragraph in ((_Rank.DESCRIPTION, story.description), (_Rank.FAULTS, story.happened)):
        if paragraph:
            yield _Section(rank, [Group("", terminal.indented(paragraph, width))])
    if story.steps:
        yield _Section(_Rank.FAULTS, list(_last_steps(story.steps)))
    problems = [f"! {problem}" for problem in summary.problems(run) if problem not in story.reasons]
    for notes in (story.not_tried, problems):
        yield _Section(_Rank.CAVEATS, _sentences(notes, width, MAX_NOTE_ROWS))
    if story.metrics:
        yield _Section(_Rank.METRICS, [Group("", terminal.highlights_table(story, width))])
    yield _Section(_Rank.NEXT, [terminal.unbroken(f"  Next: {story.next_command}")])
    if run.baseline is not None:
        yield from _baseline_sections(run.baseline, symbols, width)


def _regression_sections(comparison: BaselineComparison, symbols: Symbols, width: int) -> Iterator[_Section]:
    yield from _baseline_sections(comparison, symbols, width)
    table = [Text(line) for line in baseline_text.table(comparison)]
    yield _Section(_Rank.METRICS, [Group("", version, "") for version in _beginnings(table)])
    for step in baseline_text.next_steps(comparison):
        yield _Section(_Rank.NEXT, [terminal.unbroken(f"  {step.aim}: {step.command}")])


def _baseline_sections(comparison: BaselineComparison, symbols: Symbols, width: int) -> Iterator[_Section]:
    yield _Section(_Rank.VERDICT, [_baseline_headline(comparison, symbols)])
    if comparison.worse:
        yield _Section(_Rank.REASONS, _sentences([baseline_text.what_got_worse(comparison)], width))
    yield _Section(_Rank.CAVEATS, _sentences(baseline_text.not_shown(comparison), width))


def _baseline_headline(comparison: BaselineComparison, symbols: Symbols) -> Text:
    style = terminal.STYLES["fail" if comparison.worse else "pass"]
    return Text(baseline_text.render(comparison, symbols, quiet=True), style=style)


def _last_steps(steps: Sequence[StepRow]) -> Iterator[RenderableType]:
    """Yield ever shorter fault tables. They keep the end, because a run stops where the system does not recover."""
    headings, *rows = steps
    yield Group("", terminal.steps_table(steps))
    for count in range(1, len(rows)):
        left_out = StepRow(f"... {count} earlier", "", "", "")
        yield Group("", terminal.steps_table([headings, left_out, *rows[count:]]))


def _sentences(sentences: Sequence[str], width: int, limit: int = ROWS) -> list[RenderableType]:
    lines = [line for sentence in sentences for line in terminal.wrapped(sentence, width - 2).splitlines()]
    return _beginnings([Text(f"  {line}") for line in lines], limit)


def _beginnings(lines: Sequence[Text], limit: int = ROWS) -> list[RenderableType]:
    """Return ever shorter versions of at most `limit` lines. Each says how much it leaves out."""
    versions: list[RenderableType] = [Group(*lines)] if len(lines) <= limit else []
    for count in reversed(range(1, min(len(lines), limit))):
        more = len(lines) - count
        versions.append(Group(*lines[:count], Text(f"  ... {more} more {plural(more, 'line')}", style="dim")))
    return versions


def _print_fitted(sections: Sequence[_Section], console: Console) -> None:
    chosen: dict[int, RenderableType] = {}
    room = ROWS
    for position, section in sorted(enumerate(sections), key=lambda entry: entry[1].rank):
        for version in section.versions:
            if (height := _height(version, console)) <= room:
                chosen[position] = version
                room -= height
                break
    console.print(Group(*(chosen[position] for position in sorted(chosen))), crop=False)


def _height(content: RenderableType, console: Console) -> int:
    """Return the number of rows, including those that the terminal adds when it wraps a long command."""
    lines = Segment.split_lines(console.render(content))
    return sum(max(1, math.ceil(Segment.get_line_length(line) / console.width)) for line in lines)
