"""What `chaosctl report` prints after a check has failed: the incident, told once.

    the verdict, and one sentence on what happened
    the damage, the downtime and the availability
    How it failed            the sequence diagram, and for a service the faults that matter
    Final balances           the expected and the found data, if a finding has them
    Checks                   an entry for each incident
    About this experiment
    Next

The evidence of every check, the timeline and the metrics are left to `--all` (full.py).
"""

from collections.abc import Iterator

from rich.console import Group, RenderableType
from rich.text import Text

from chaosctl.analysis.checks import describe_check
from chaosctl.recording.files.verdict_document import Verdict
from chaosctl.reports.details.anomalies import failed_checks, has_several_cases
from chaosctl.reports.details.evidence import Explanation, explain_checks, fact_texts
from chaosctl.reports.details.tables import check_lines, problem_lines
from chaosctl.reports.sequence.of_run import trace_of
from chaosctl.reports.summary.incidents import CheckGroup, check_groups
from chaosctl.reports.summary.rows import SummaryRow
from chaosctl.reports.summary.summary import Summary
from chaosctl.reports.terminal import parts
from chaosctl.reports.timeline.facts import fact_rows
from chaosctl.reports.wording.commands import run_argument
from chaosctl.reports.wording.formatting import first_paragraph
from chaosctl.reports.wording.symbols import Symbols
from chaosctl.support.text import printable, text_width

DIAGRAM_ROWS = 20
MAX_FAULT_ROWS = 4


def failure_report(summary: Summary, symbols: Symbols, width: int) -> RenderableType:
    """Lay out the report of a run that has a failed check."""
    run = summary.run
    main = explain_checks(run)[0]
    blocks: list[RenderableType] = [*parts.opening(summary, symbols, width, is_brief=True)]
    how_it_failed = list(_how_it_failed(summary, symbols, width))  # This reads the logs, and so finds their problems.
    if problems := problem_lines(run):
        blocks += ["", *(parts.paragraph_of(problem, width, sign="!") for problem in problems)]
    blocks += how_it_failed
    blocks += parts.comparison_block(run, symbols, width)
    blocks += ["", *_checks(summary, main, symbols, width)]
    if about := [text for text in (summary.description, *summary.limits) if text]:
        blocks += ["", parts.title("About this experiment"), *(parts.paragraph_of(text, width) for text in about)]
    blocks += ["", parts.title("Next"), *_next_commands(summary, main, width)]
    return Group(*blocks, "", parts.unwrapped_line(printable(str(run.folder)), "dim"))


def _how_it_failed(summary: Summary, symbols: Symbols, width: int) -> Iterator[RenderableType]:
    """Yield the diagram and the faults of a service. A run that has neither gets its facts."""
    diagram, fault_timeline = summary.failure_diagram, summary.fault_timeline
    if diagram and (trace := trace_of(summary.run)):
        yield Group("", parts.title("How it failed"), parts.trace_block(trace, symbols, width))
    elif diagram:
        yield Group("", parts.title("How it failed"), parts.diagram_block(diagram, symbols, width, DIAGRAM_ROWS))
        if diagram.is_whole:  # The caption of a counterexample says how to read it.
            yield parts.paragraph_of(diagram.caption, width)
    if fault_timeline:
        yield from ("", parts.steps_table(fault_timeline.table(summary.run.recording, MAX_FAULT_ROWS), width))
    if fault_timeline and not diagram:
        yield from parts.fault_details(fault_timeline, width)
    elif not diagram:
        yield parts.facts_table(fact_rows(summary.run, summary.facts), width)


def _checks(summary: Summary, main: Explanation, symbols: Symbols, width: int) -> Iterator[Text]:
    """Yield an entry for each incident, and one that names the checks which are unknown."""
    groups = check_groups(summary.run)
    yield parts.title(_checks_title(summary, groups), width)

    rows = []
    for group in groups:
        texts = _main_texts(summary, main) if group is groups[0] else [printable(group.check.why)]
        first, *others = [text for text in (*texts, group.also_failed) if text] or [""]
        rows.append(SummaryRow(printable(group.name), first, result=Verdict.FAIL))
        rows += [SummaryRow("", text) for text in others]
    if unknown := [line.name for line in check_lines(summary.run) if line.result == Verdict.UNKNOWN]:
        rows.append(SummaryRow("unknown", ", ".join(unknown), result=Verdict.UNKNOWN))
    yield from parts.named_rows(rows, symbols, width, is_expected=summary.is_expected)


def _checks_title(summary: Summary, groups: list[CheckGroup]) -> str:
    """Return "Checks: 5 of 12 failed, all on transfer c1-1"."""
    title = f"Checks: {len(failed_checks(summary.run))} of {len(check_lines(summary.run))} failed"
    incident = groups[0].check.incident
    if len(groups) == 1 and groups[0].others and incident and not has_several_cases(summary.run):
        return printable(f"{title}, all on {incident.text}")
    return title


def _main_texts(summary: Summary, main: Explanation) -> list[str]:
    """Return the rule of the first check and how it was violated, with the evidence that no diagram can show."""
    evidence = list(dict.fromkeys(main.check.evidence))  # Several anomalies may cite the same transactions.
    if cycle := main.check.cycle:  # What follows the edges of the cycle is about further anomalies.
        edges = tuple(step.why for step in cycle.steps)
        numbers = [number for number, piece in enumerate(evidence, 1) if piece.text.endswith(edges)]
        evidence = evidence[: max(numbers, default=None)]
    elif summary.failure_diagram:
        evidence = [piece for piece in evidence if not (piece.operations or piece.events or piece.faults)]
    return [first_paragraph(describe_check(main.name)), main.why, *fact_texts(evidence)]


def _next_commands(summary: Summary, main: Explanation, width: int) -> Iterator[Text]:
    """Yield the commands, with their purposes as comments if those fit."""
    name = run_argument(summary.run)
    purposes = {
        f"chaosctl report --html {name}": "step through the diagram",
        f"chaosctl report --all {name}": "every check and metric",
    }
    column = max(map(text_width, purposes))
    comments = {command: f"{'':{column - text_width(command)}}  # {purpose}" for command, purpose in purposes.items()}
    has_room = all(parts.INDENT + text_width(command + comment) <= width for command, comment in comments.items())
    for command, comment in comments.items():
        yield parts.unwrapped_line(f"  {command}").append(comment if has_room else "", "dim")
    yield parts.unwrapped_line(f"  {main.next_command}")
    yield from parts.command_lines(summary.reproduction | {"Find the cause": summary.shrink_command})
