"""What `chaosctl run` prints: the first screen of one run, or one line for each of several.

The *first screen* is a report that should fit a terminal without scrolling. The docstring of `summary/summary.py` shows
its sections. To make it fit, we shorten only the section that tells what happened.
"""

from rich.console import Console, Group, RenderableType
from rich.text import Text

from chaosctl.analysis.facts.phases import Phases
from chaosctl.recording.files.origin import distinct_name
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.details.tables import problem_lines
from chaosctl.reports.searches import baseline_text
from chaosctl.reports.summary.summary import Summary, summary_of
from chaosctl.reports.terminal import parts
from chaosctl.reports.timeline.facts import Fact, fact_rows
from chaosctl.reports.wording.symbols import Symbols, symbols_for

MIN_TIMELINE_ROWS = 3
MAX_PROBLEMS = 3

MIN_OUTLINE_ROWS = 8
"""The outline of a missed threshold may always take this many rows, because fewer steps would not explain it."""

MIN_DIAGRAM_ROWS = 13
"""The diagram of a failure may always take this many rows. A shorter diagram would have more folds than arrows."""


def render(run: StoredRun, console: Console, longer_command: str = "") -> None:
    """Print the first screen.

    `longer_command` is a command that tries more faults. We suggest it after a pass that may have missed a bug: the
    pass of a broken variant, or of the default plan of faults.
    """
    summary = summary_of(run)
    symbols = symbols_for(console.encoding)
    width = min(console.width, parts.MAX_TEXT_WIDTH)
    is_pass = summary.verdict == "pass"
    may_hide_bug = run.experiment.system.broken or any(row.fault.adaptive for row in run.recording.faults)

    problems = problem_lines(run)
    if len(problems) > MAX_PROBLEMS:
        shown = problems[: MAX_PROBLEMS - 1]
        problems = [*shown, f"The report has {len(problems) - len(shown)} more problems."]
    top = list(parts.opening(summary, symbols, width))
    if problems:
        top += ["", *(parts.paragraph_of(each, width, sign="!") for each in problems)]
    commands = {
        "Reproduce": summary.reproduce_command,
        "Find the cause": summary.shrink_command,
        "More faults": longer_command if is_pass and may_hide_bug else "",
        "Next": summary.next_command(),
    }
    bottom: list[RenderableType] = [*parts.command_lines(commands)]
    if summary.brief_limits:
        bottom = [*(parts.paragraph_of(each, width) for each in summary.brief_limits), "", *bottom]

    for limit in range(parts.SCREEN_ROWS, MIN_TIMELINE_ROWS - 1, -1):
        screen = Group(*top, _what_happened(summary, symbols, width, limit), *bottom)
        if parts.fits_screen(screen, console):
            break
    console.print(parts.with_last_line(screen, summary, console), crop=False)


def one_line(run: StoredRun, symbols: Symbols) -> Text:
    """Return the verdict of a run with its answers, or its regression if that is all that is wrong."""
    summary = summary_of(run)
    if (baseline := run.unmet_baseline) and summary.is_expected:
        return Text(baseline_text.verdict_line(baseline, symbols), style=parts.VERDICT_STYLES[baseline.verdict])
    return parts.headline(summary, symbols, distinct_name(summary.name, run.folder)).append(f"  {summary.answers}")


def _what_happened(summary: Summary, symbols: Symbols, width: int, limit: int) -> RenderableType:
    """Return about `limit` rows: the steps of a protocol, the diagram of a failure, the steps of a plan, or facts."""
    if outline := summary.outline:
        if summary.verdict == "fail":
            limit = max(limit, MIN_OUTLINE_ROWS)
        return Group("", parts.outline_block(outline, outline.shortened(limit), symbols, width), "")

    if summary.verdict == "fail" and (diagram := summary.failure_diagram):
        return Group("", parts.diagram_block(diagram, symbols, width, max(limit, MIN_DIAGRAM_ROWS)), "")

    if (fault_timeline := summary.fault_timeline) and len(fault_timeline.shown) > MIN_TIMELINE_ROWS:
        return Group("", parts.steps_table(fault_timeline.table(summary.run.recording, limit), width), "")

    return Group(parts.facts_table(fact_rows(summary.run, _main_facts(summary), limit), width), "")


def _main_facts(summary: Summary) -> list[Fact]:
    """Return the facts for a first screen, or all of them if none stands out."""
    since_ns = Phases.of(summary.run.recording).faults_start_ns or 0
    # A broken variant has no outline. If it passes, its milestones may tell what has kept the fault from its bug.
    shows_milestones = bool(summary.run.experiment.system.broken) and summary.verdict == "pass"
    facts = []
    for fact in summary.facts:
        is_failover = fact.kind == "leads" and fact.time_ns > since_ns
        is_shown_milestone = shows_milestones and bool(fact.event_name)
        if is_failover or is_shown_milestone or not fact.is_minor:
            facts.append(fact)
    return facts or summary.facts
