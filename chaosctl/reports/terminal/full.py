"""What `chaosctl report` prints: the screen of a run, and then all that the screen has no room for.

    the screen, with every note
    what happened            the facts in order, or the faults of a service
    sequence                 the diagram, and the expected and the found data
    the checks               the evidence of each incident
    the metrics, and why requests failed
    logs and fault commands  only with `--all`
    the commands

After a failed check, the report tells only that incident, and leaves the rest to `--all`. Other modules choose the
words, and this one only lays them out. Widths are in characters.
"""

from collections.abc import Iterator
from dataclasses import replace

from rich.console import Console, Group, RenderableType
from rich.text import Text

from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.details import failed_requests, fault_commands, tables
from chaosctl.reports.details.anomalies import failed_checks
from chaosctl.reports.details.evidence import Explanation, explain_checks
from chaosctl.reports.details.incidents import check_groups
from chaosctl.reports.details.log_quotes import quoted_lines
from chaosctl.reports.details.logs import merged_logs
from chaosctl.reports.screen.blocks import NextCommand, Screen
from chaosctl.reports.screen.layout import STYLES, command_lines, print_screen
from chaosctl.reports.sequence.of_run import diagram_of, trace_of
from chaosctl.reports.terminal import parts
from chaosctl.reports.timeline.by_fault import fault_timeline_of
from chaosctl.reports.timeline.facts import MAX_FACTS, facts_of, first_facts
from chaosctl.reports.wording.commands import run_argument, transcript_command
from chaosctl.reports.wording.formatting import join_nonempty, time_text
from chaosctl.reports.wording.symbols import Symbols, symbols_for
from chaosctl.support.text import plural, printable

MAX_LOG_LINES = 300

Section = list[RenderableType]


def render(run: StoredRun, screen: Screen, console: Console, *, show_all: bool = False) -> None:
    """Print the report that begins with this screen. `show_all` adds all facts, evidence and values, and the logs."""
    print_screen(replace(screen, commands=()), console, is_whole=True)
    print_details(run, console, show_all=show_all)
    console.print(Group("", *command_lines(_commands(run, screen, show_all=show_all))), crop=False)


def print_details(run: StoredRun, console: Console, *, show_all: bool = False) -> None:
    """Print the sections between the screen and the commands, each after an empty line."""
    symbols = symbols_for(console.encoding)
    width = min(console.width, parts.MAX_TEXT_WIDTH)
    is_about_incident = bool(failed_checks(run)) and not show_all
    sequence = _sequence(run, symbols, width)
    sections = [
        _about(run, width),
        [] if is_about_incident and sequence else _what_happened(run, width, show_all=show_all),
        sequence,
        parts.comparison_block(run, symbols, width),
        [parts.paragraph_of(line, width) for line in quoted_lines(run)],
        *_checks(run, symbols, width, show_all=show_all),
    ]
    if not is_about_incident:
        sections += [_metrics(run, symbols, console.width, show_all=show_all), _failed_requests(run, width)]
    if show_all:
        sections += [_logs(run), _fault_commands(run)]
    for section in filter(None, sections):
        console.print(Group("", *section), crop=False)


def _about(run: StoredRun, width: int) -> Section:
    paragraphs = [parts.paragraph_of(text, width) for text in tables.about_lines(run)]
    return [parts.title("about this run"), *paragraphs, parts.unwrapped_line(printable(f"  {run.folder}"), "dim")]


def _what_happened(run: StoredRun, width: int, *, show_all: bool) -> Section:
    section: Section = []
    fault_timeline = fault_timeline_of(run)
    if fault_timeline:
        section += parts.headed_table(fault_timeline.table(run.recording), "<<<<", width)
    # The table sums up the facts of several faults.
    is_summed_up = fault_timeline and len(fault_timeline.shown) > 1 and not show_all
    if not is_summed_up and (facts := facts_of(run)):
        if section:
            section.append("")
        shown = facts if show_all else first_facts(facts, MAX_FACTS)
        section += parts.table_rows([(time_text(fact.time_ns), fact.text) for fact in shown], "><", width)
    return [parts.title("what happened"), *section] if section else []


def _sequence(run: StoredRun, symbols: Symbols, width: int) -> Section:
    diagram = diagram_of(run)
    if diagram is None:
        return []
    if failed_checks(run) and (trace := trace_of(run)):
        return [parts.title("sequence"), parts.trace_block(trace, symbols, width)]
    drawing = parts.diagram_block(diagram, symbols, width)
    return [parts.title("sequence"), drawing, parts.paragraph_of(diagram.caption, width)]


def _checks(run: StoredRun, symbols: Symbols, width: int, *, show_all: bool) -> Iterator[Section]:
    """Yield the evidence of each check and threshold that did not pass, and then the names of the other checks.

    One incident may fail five checks, which would all cite the same steps. So only the first of them is shown.
    """
    groups = {} if show_all else {group.name: group for group in check_groups(run)}
    already_shown = {name for group in groups.values() for name in group.others}
    for explanation in explain_checks(run):
        if explanation.name not in already_shown:
            also_failed = groups[explanation.name].also_failed if explanation.name in groups else ""
            why = join_nonempty(" ", explanation.why, also_failed)
            yield [*_result(explanation.result, explanation.name, why, symbols, width), *_evidence(explanation, width)]
    for threshold in tables.threshold_lines(run):
        if threshold.result != Verdict.PASS or show_all:
            yield _result(threshold.result, threshold.name, threshold.text, symbols, width)
    if passed := [check.name for check in tables.check_lines(run) if check.result == Verdict.PASS]:
        yield _result(Verdict.PASS, "passed", ", ".join(passed), symbols, width)


def _result(result: str, name: str, text: str, symbols: Symbols, width: int) -> Section:
    heading = Text(f"{symbols.verdicts[result]} {name}", style=STYLES[Verdict(result)], overflow="ignore")
    return [heading, parts.paragraph_of(symbols.spell(text), width)]


def _evidence(explanation: Explanation, width: int) -> Section:
    lines = parts.table_rows(explanation.rows, "<<", width)
    for (label, _), line in zip(explanation.rows, lines, strict=True):
        line.stylize("dim", parts.INDENT, parts.INDENT + len(label))
    if explanation.next_command:  # It stays outside the table, which would wrap it.
        lines.append(parts.unwrapped_line(f"  {explanation.next_command}"))
    return list(lines)


def _metrics(run: StoredRun, symbols: Symbols, width: int, *, show_all: bool) -> Section:
    if not run.metrics:
        return []
    phases, rows, notes = tables.metric_table(run, show_all=show_all)
    cells = [[symbols.spell(cell) for cell in row] for row in [("metrics", *phases), *rows]]
    lines = parts.headed_table(cells, "<" + ">" * len(phases), width, indent=0)
    return [*lines, *(parts.unwrapped_line(parts.wrap_text(note, width), "dim") for note in notes)]


def _failed_requests(run: StoredRun, width: int) -> Section:
    table = failed_requests.failed_requests_table(run)
    if not table:
        return []
    alignments = ">" * (len(table[0]) - 1) + "<"
    return [parts.title(failed_requests.TITLE.lower()), *parts.headed_table(table, alignments, width)]


def _logs(run: StoredRun) -> Section:
    """Return the log lines of the services, with rows for the faults in between. Routine lines are omitted."""
    rows, left_out = merged_logs(run, MAX_LOG_LINES, with_routine=False)
    if not rows:
        return []
    node_width = max(len(row.node) for row in rows)
    section: Section = [parts.title("logs")]
    for row in rows:
        node = row.node or "--"  # The row of a fault or a violation has no node.
        style = "" if row.node else "bold"
        section.append(parts.unwrapped_line(f"{row.time:>10}  {node:<{node_width}}  {row.text}", style))
    if left_out:
        command = transcript_command(run)
        section.append(parts.unwrapped_line(f"{left_out} more {plural(left_out, 'line')}: {command}", "dim"))
    return section


def _fault_commands(run: StoredRun) -> Section:
    section: Section = []
    for time, heading, command, lines in fault_commands.command_outputs(run.recording):
        section.append(parts.unwrapped_line(f"{time:>10}  {heading}", "bold"))
        section += [parts.unwrapped_line(f"{'':>10}  {line}") for line in (f"$ {command}", *lines)]
    return [parts.title(fault_commands.TITLE.lower()), *section] if section else []


def _commands(run: StoredRun, screen: Screen, *, show_all: bool) -> list[NextCommand]:
    """Return the commands of the screen, in which the other views of the run replace this report."""
    commands = [command for command in screen.commands if command.label != "More"]
    if not show_all:
        commands.append(NextCommand("More", f"chaosctl report --all {run_argument(run)}"))
    return [*commands, NextCommand("Page", f"chaosctl report --html {run_argument(run)}")]
