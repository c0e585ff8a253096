"""Formats the entries of `chaosctl list` for the terminal: one line for each of many entries, or the page of one.

A page is the entry's name, its description, and then *sections*. A section is a list of lines that begins with a blank
one, or an empty list if there is nothing to show.
"""

import sys
from collections.abc import Mapping, Sequence
from textwrap import shorten

from chaosctl.cli.entries import (
    CheckEntry,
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
from chaosctl.experiment.values import toml_assignments, toml_text
from chaosctl.search.crash_rows import CrashRow, CrashTable
from chaosctl.support.text import first_paragraph, wrap_words

MAX_COLUMNS = 120
INDENT = "  "
CRASHES_TITLE = "what if it crashes here?"


def entry_lines(entries: Sequence[Entry]) -> str:
    """Return one line per entry. Lines are truncated only on a terminal, so that grep sees the full text."""
    width = _page_width()
    label_width = min(max(len(entry.name) for entry in entries), width // 2)
    starting_points = {entry.name for entry in entries if isinstance(entry, ExperimentEntry) and entry.start}
    lines = []
    for entry in entries:
        marker = "*" if entry.name in starting_points else " "
        name = f"{marker} {entry.name:<{label_width}}  "
        text = first_paragraph(entry.text)
        if sys.stdout.isatty():
            text = shorten(text, width - len(name), placeholder=" ...")
        lines.append(name + text)
    if starting_points:
        lines += ["", "* Start with this one."]
    return "\n".join(lines)


def entry_page(entry: Entry, *, show_all: bool) -> str:
    """Return the page of one entry. Without `show_all`, each crash step of a pattern gets only one line."""
    lines = _description_lines(entry.text) + _sections(entry, show_all=show_all)
    return "\n".join([entry.name, *(f"{INDENT}{line}".rstrip() for line in lines)])


def _sections(entry: Entry, *, show_all: bool) -> list[str]:
    sections: list[list[str]] = []
    match entry:
        case ExperimentEntry():
            sections = [_list_section("pattern", entry.pattern)]
        case PatternEntry():
            sections = [
                _list_section("roles", *entry.roles),
                _list_section("workloads", *entry.workloads),
                _list_section("checks", *entry.checks),
                _table_section("checks of this pattern only", entry.own_checks),
                _options_section(entry.options),
                _table_section("broken variants, for system.broken", entry.broken),
                _commands_section(entry.commands),
            ]
            if entry.crashes and not show_all:
                sections.append(_crash_summary_section(entry.name, entry.crashes))
            else:
                sections.append(_crashes_section(entry.crashes) if entry.crashes else [])
                sections.append(_triggers_section(entry.when) if entry.when else [])
        case SystemEntry():
            sections = [_list_section("workloads", *entry.workloads), _options_section(entry.options)]
        case WorkloadEntry():
            sections = [_list_section("operations", *entry.operations), _options_section(entry.options)]
        case FaultEntry():
            sections = [
                _table_section("keys", entry.keys),
                _table_section("keys common to all kinds", entry.common),
                _list_section("example", entry.example),
            ]
        case CheckEntry():
            sections = [_table_section("levels", entry.levels)]
        case MetricEntry():
            sections = [
                _list_section("unit", entry.unit),
                _list_section("better", entry.better or ""),
                _list_section("dimensions", *entry.dimensions),
            ]
    return [line for section in sections for line in section]


def _commands_section(commands: Mapping[str, Mapping[str, list[str]]]) -> list[str]:
    """Return each command of an operator as a fault spells it, or nothing if the pattern has none."""
    if not commands:
        return []
    lines = ["", 'commands, for a fault of the kind "operator":']
    for command, arguments in commands.items():
        text = f'command = "{command}"'
        if arguments:
            pairs = [f'{name} = "{"|".join(values) or "..."}"' for name, values in arguments.items()]
            text += f", arguments = {{ {', '.join(pairs)} }}"
        lines += _wrap(f"  {text}", "    ")
    return lines


def _crash_summary_section(pattern_name: str, table: CrashTable) -> list[str]:
    """Return one line for the crash at each step, numbered as in `_crashes_section`."""
    rows = [("", "who crashes", "after", "outcome")]
    for number, row in enumerate(table.rows, 1):
        outcome = f"{row.outcome}*" if row.blocked else row.outcome
        rows.append((f"{number}.", row.actor, row.after, outcome))
    actor_width = max(len(actor) for _, actor, _, _ in rows)
    after_width = max(len(after) for _, _, after, _ in rows)

    lines = ["", CRASHES_TITLE, *_wrap_with_label(INDENT, table.introduction), ""]
    for label, actor, after, outcome in rows:
        lines.append(f"{label:>4} {actor:<{actor_width}}  {after:<{after_width}}  {outcome}")
    if any(row.blocked for row in table.rows):
        lines.append(f"{INDENT}* Other nodes stay in doubt until the crashed one restarts.")
    return [*lines, "", f"Recovery and triggers: chaosctl list patterns {pattern_name} --all"]


def _crashes_section(table: CrashTable) -> list[str]:
    """Return what a crash at each step of one operation does, and how to try it."""
    introduction = (
        f"{table.introduction} Each step below is one simulation, in which the node is down for {table.restart_after}."
        " A client with no response cannot know the outcome."
    )
    lines = ["", CRASHES_TITLE, *_wrap_with_label(INDENT, introduction)]
    for number, row in enumerate(table.rows, 1):
        lines += ["", *_crash_lines(number, row)]

    advice = (
        "To try a step, copy its `when` into a fault without a `target`, which crashes the node that reaches the step."
        " Under load, a trigger counts the steps of all operations, and the one that it catches may involve other"
        " nodes, or only one. With the default nodes and this script, you get the outcomes above, though"
        " the verdict is unknown if no request succeeds:"
    )
    fault = {"kind": "crash", "when": table.rows[0].when, "restart_after": table.restart_after}
    example = ["[[faults]]", *toml_assignments(fault)]
    for entry in table.script:
        example += ["[[workload.script]]", *toml_assignments(entry)]
    return [*lines, "", *_wrap_with_label(INDENT, advice), *(f"    {line}" for line in example)]


def _crash_lines(number: int, row: CrashRow) -> list[str]:
    heading = f"The {row.actor} {row.node} crashes after {row.after}"
    if row.before:
        heading += f", before {row.before}"
    facts = {
        "outcome": f"{row.outcome}; the client sees {row.client}",
        "while down": "; ".join(filter(None, [*row.while_down, row.blocked])),
        "on restart": "; ".join(row.after_restart) or "nothing to recover",
    }
    lines = _wrap_with_label(f"{number:>3}. ", f"{heading}.")
    lines.append(f"     when = {toml_text(row.when)}")  # Never wrapped, because TOML needs it on one line.
    for label, text in facts.items():
        if text:
            lines += _wrap_with_label(f"     {label:<12}", text)
    return lines


def _triggers_section(when: Triggers) -> list[str]:
    """Return a pattern's messages, events and failpoints, with an example of a fault's `when` for each."""
    rows = {"message": ", ".join(when.message), "event": ", ".join(when.event), "failpoint": ", ".join(when.failpoint)}
    lines = [*_table_section("what can trigger a fault", rows), "", "for example:"]
    if when.message:
        lines.append(f'  when = {{ message = "{when.message[0]}", nth = 3 }}  # the third one')
    if when.event:
        lines.append(f'  when = {{ event = "{when.event[0]}" }}')
    if when.failpoint:
        lines.append(f'  when = {{ failpoint = "{when.failpoint[0]}:pre" }}')
    sending = "Each send is a failpoint too: ROLE.send.MESSAGE, and likewise reply and rpc."
    return [*lines, "", sending, '":pre" is before its step, and ":post" after it, or after an rpc\'s response.']


def _description_lines(text: str) -> list[str]:
    """Rewrap the paragraphs and lists of a docstring."""
    lines: list[str] = []
    for paragraph in text.split("\n\n"):
        items = paragraph.splitlines() if paragraph.startswith("- ") else [" ".join(paragraph.split())]
        margin = "  " if len(items) > 1 else ""  # Aligns the wrapped lines of a list item with the text after "- ".
        lines.append("")
        for item in items:
            lines += _wrap(item, margin)
    return lines[1:]  # No blank line before the first paragraph.


def _list_section(title: str, *values: str) -> list[str]:
    """Return a section of the form "title: a, b", or nothing without values."""
    return ["", *_wrap_with_label(f"{title}: ", ", ".join(values))] if any(values) else []


def _options_section(options: Mapping[str, Option]) -> list[str]:
    label_width = max(map(len, options), default=0)
    rows = {f"{name:<{label_width}}  {option.default}": option.meaning for name, option in options.items()}
    return _table_section("options", rows)


def _table_section(title: str, rows: Mapping[str, str]) -> list[str]:
    """Return a section of aligned labels and texts, or nothing without rows."""
    if not rows:
        return []
    label_width = max(map(len, rows))
    lines = ["", f"{title}:"]
    for label, text in rows.items():
        if text:
            lines += _wrap_with_label(f"  {label:<{label_width}}  ", text)
    return lines


def _wrap_with_label(label: str, text: str) -> list[str]:
    return _wrap(label + text, " " * len(label))


def _wrap(text: str, margin: str) -> list[str]:
    return wrap_words(text, _page_width() - len(INDENT), indent=margin)


def _page_width() -> int:
    return min(terminal_width(), MAX_COLUMNS)
