"""Renders the exploration of an application: the verdict, each finding with its messages, and what was not tested."""

from collections.abc import Iterable, Iterator
from pathlib import Path
from textwrap import fill

from chaosctl.checkers.check import count_text
from chaosctl.history.exploration import Exploration, Finding
from chaosctl.reports.commands import rerun_command
from chaosctl.reports.request_text import request_lines
from chaosctl.reports.symbols import Symbols
from chaosctl.reports.words import Headline, search_headline
from chaosctl.text import printable

MAX_OTHER_FAULTS, MAX_GAPS = 3, 8


def render(exploration: Exploration, folder: Path, symbols: Symbols, width: int) -> str:
    """Return the report, wrapped to about `width` columns. `folder` holds explore.json."""
    lines = [str(headline(exploration, symbols)), *_indented(summary(exploration), width)]
    for finding in exploration.findings:
        flow = finding.flow_in(folder)
        lines += ["", f"{symbols.verdicts[finding.verdict]} {printable(finding.title)}"]
        lines += _indented([f"Fault: {fault}" for fault in finding.faults[:1]], width)
        lines += ["", *(f"  {line}" for line in request_lines(flow, symbols)), ""]
        lines += _indented(explanation(finding), width)
        lines.append(f"  Next: {command(finding)}")
    lines += ["", "Not tested"]
    lines += _indented([*_first(exploration.gaps, MAX_GAPS), *exploration.not_tested], width)
    return "\n".join([*lines, "", printable(str(folder))])


def headline(exploration: Exploration, symbols: Symbols) -> Headline:
    verdict, expected = exploration.verdict, printable(exploration.expected)
    return search_headline(verdict, exploration.experiment, expected, symbols, is_expected=not exploration.exit_code)


def summary(exploration: Exploration) -> Iterator[str]:
    """Yield the sentences below the headline."""
    yield exploration.why
    faults, messages = count_text(exploration.planned, "fault"), count_text(exploration.messages, "message")
    yield f"chaosctl tried {exploration.tried} of {faults} at {messages} in {exploration.wall_s:.0f} s."


def explanation(finding: Finding) -> Iterator[str]:
    """Yield the sentences below the messages of a finding."""
    yield finding.observed
    if finding.repeated:
        yield f"Repeated alone on new servers: {finding.reproduced} of {finding.repeated} went wrong."
    yield finding.why
    if others := finding.faults[1:]:
        yield f"The same happened with {count_text(len(others), 'other fault')}:"
        yield from (f"  {fault}" for fault in _first(others, MAX_OTHER_FAULTS))


def command(finding: Finding) -> str:
    """Return the command that runs the regression test of a finding."""
    return rerun_command(finding.file)


def _first(lines: list[str], limit: int) -> list[str]:
    return lines if len(lines) <= limit + 1 else [*lines[:limit], f"{len(lines) - limit} more in explore.json"]


def _indented(sentences: Iterable[str], width: int) -> list[str]:
    return [fill(printable(text), width, initial_indent="  ", subsequent_indent="    ") for text in sentences]
