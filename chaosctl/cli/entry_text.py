"""The text of `chaosctl list`: one line for each of many entries, or the page of one."""

import sys
from collections.abc import Mapping, Sequence
from textwrap import shorten, wrap

from chaosctl.cli.entries import (
    Entry,
    ExperimentEntry,
    FaultEntry,
    MetricEntry,
    Option,
    PatternEntry,
    SystemEntry,
    Triggers,
    WorkloadEntry,
)
from chaosctl.cli.output import terminal_width

MAX_COLUMNS = 120
INDENT = "  "


def summary(entries: Sequence[Entry]) -> str:
    """Return one line per entry. Lines are truncated only on a terminal, so that grep sees the full text."""
    width = _width()
    longest = min(max(len(entry.name) for entry in entries), width // 2)
    starts = {entry.name for entry in entries if isinstance(entry, ExperimentEntry) and entry.start}
    lines = []
    for entry in entries:
        marker = "*" if entry.name in starts else " "
        name = f"{marker} {entry.name:<{longest}}  "
        first_paragraph = entry.text.partition("\n\n")[0]
        text = " ".join(first_paragraph.split())
        if sys.stdout.isatty():
            text = shorten(text, width - len(name), placeholder=" ...")
        lines.append(name + text)
    if starts:
        lines += ["", "* Start with this one."]
    return "\n".join(lines)


def page(entry: Entry) -> str:
    """Return all about one entry."""
    lines = _prose(entry.text) + _sections(entry)
    return "\n".join([entry.name, *(f"{INDENT}{line}".rstrip() for line in lines)])


def _sections(entry: Entry) -> list[str]:
    sections: list[list[str]] = []
    match entry:
        case ExperimentEntry():
            sections = [_line("pattern", entry.pattern)]
        case PatternEntry():
            sections = [
                _line("roles", *entry.roles),
                _line("workloads", *entry.workloads),
                _line("checks", *entry.checks),
                _options(entry.options),
                _table("broken variants", entry.broken),
                _triggers(entry.when) if entry.when else [],
            ]
        case SystemEntry():
            sections = [_line("workloads", *entry.workloads), _options(entry.options)]
        case WorkloadEntry():
            sections = [_line("operations", *entry.operations), _options(entry.options)]
        case FaultEntry():
            sections = [
                _table("keys", entry.keys),
                _table("keys of every fault", entry.common),
                _line("example", entry.example),
            ]
        case MetricEntry():
            sections = [
                _line("unit", entry.unit),
                _line("better", entry.better or ""),
                _line("dimensions", *entry.dimensions),
            ]
    return [line for section in sections for line in section]


def _triggers(when: Triggers) -> list[str]:
    """Return a pattern's messages, events and points, with an example `when` for each."""
    rows = {"message": ", ".join(when.message), "event": ", ".join(when.event), "point": ", ".join(when.point)}
    lines = [*_table("what a fault can wait for", rows), "", "for example:"]
    if when.message:
        lines.append(f'  when = {{ message = "{when.message[0]}", nth = 3 }}  # the third one')
    if when.event:
        lines.append(f'  when = {{ event = "{when.event[0]}" }}')
    if when.point:
        lines.append(f'  when = {{ point = "{when.point[0]}:pre" }}  # before it; ":post" is after it')
    return [*lines, "", "Sending a message is a point too: ROLE.send.MESSAGE, or with reply or rpc."]


def _prose(text: str) -> list[str]:
    """Rewrap the paragraphs and lists of a docstring."""
    lines: list[str] = []
    for paragraph in text.split("\n\n"):
        items = paragraph.splitlines() if paragraph.startswith("- ") else [" ".join(paragraph.split())]
        margin = "  " if len(items) > 1 else ""
        lines.append("")
        for item in items:
            lines += _wrapped(item, margin)
    return lines[1:]


def _line(title: str, *values: str) -> list[str]:
    """Return a section of the form "title: a, b", or nothing without values."""
    return ["", *_labelled(f"{title}: ", ", ".join(values))] if any(values) else []


def _options(options: Mapping[str, Option]) -> list[str]:
    longest = max(map(len, options), default=0)
    rows = {f"{name:<{longest}}  {option.default}": option.meaning for name, option in options.items()}
    return _table("options", rows)


def _table(title: str, rows: Mapping[str, str]) -> list[str]:
    """Return a section of aligned labels and texts, or nothing without rows."""
    if not rows:
        return []
    longest = max(map(len, rows))
    lines = ["", f"{title}:"]
    for label, text in rows.items():
        if text:
            lines += _labelled(f"  {label:<{longest}}  ", text)
    return lines


def _labelled(label: str, text: str) -> list[str]:
    return _wrapped(label + text, " " * len(label))


def _wrapped(text: str, margin: str) -> list[str]:
    return wrap(text, _width() - len(INDENT), subsequent_indent=margin, break_on_hyphens=False, break_long_words=False)


def _width() -> int:
    return min(terminal_width(), MAX_COLUMNS)
