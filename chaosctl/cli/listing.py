"""`chaosctl list`: print an overview of the catalogue, all names of one kind, or the page of one name."""

import sys
from collections.abc import Collection
from enum import StrEnum
from itertools import chain
from textwrap import shorten, wrap
from typing import TYPE_CHECKING, Annotated, NamedTuple

import typer

from chaosctl.catalogue import patterns_by_group
from chaosctl.checkers import CHECKS
from chaosctl.cli.output import print_json, terminal_width
from chaosctl.errors import BadInput
from chaosctl.experiment import library
from chaosctl.experiment.suggestions import unknown
from chaosctl.faults import FAULTS
from chaosctl.metrics import METRICS
from chaosctl.systems import SYSTEMS
from chaosctl.workloads import WORKLOADS

if TYPE_CHECKING:
    from chaosctl.cli.entries import Entry

SECTION_TITLES = {"broken": "broken variants", "when": "what a fault can wait for", "common": "keys of every fault"}

FIRST_EXPERIMENT = "raft-election/leader-crash"
MAX_COLUMNS = 120


class Kind(StrEnum):
    """A section of the catalogue."""

    EXPERIMENTS = "experiments"
    PATTERNS = "patterns"
    SYSTEMS = "systems"
    FAULTS = "faults"
    WORKLOADS = "workloads"
    CHECKS = "checks"
    METRICS = "metrics"


class OverviewLine(NamedTuple):
    """What the overview shows of one kind: the number of its names, an introduction and a few examples."""

    names: Collection[str]
    introduction: str
    examples: tuple[str, ...]

    def text(self) -> str:
        text = self.introduction + ", ".join(self.examples)
        more = len(self.names) - len(self.examples)
        return f"{text}, and {more} more" if more else text


OVERVIEW = {
    Kind.SYSTEMS: OverviewLine(SYSTEMS, "Real ones: ", ("etcd", "redis-sentinel")),
    Kind.FAULTS: OverviewLine(FAULTS, "", ("crash", "pause", "partition", "delay", "loss", "clock")),
    Kind.WORKLOADS: OverviewLine(WORKLOADS, "What clients do: ", ("key-value", "set", "counter")),
    Kind.CHECKS: OverviewLine(CHECKS, "What must be true: ", ("linearizable", "serializable")),
    Kind.METRICS: OverviewLine(METRICS, "What is measured: ", ("availability", "lost-writes")),
}


def list_(
    kind: Annotated[Kind | None, typer.Argument()] = None,
    name: Annotated[str | None, typer.Argument()] = None,
    *,
    as_json: Annotated[bool, typer.Option("--json", help="Print one JSON object.")] = False,
) -> None:
    """Show experiments, patterns, systems, faults, workloads, checks and metrics.

    KIND is one of these words. With NAME, chaosctl shows all about one of them.

    Example: chaosctl list faults partition
    """
    if kind is None and not as_json:
        typer.echo("\n".join(_overview()))
        return
    from chaosctl.cli.entries import details, entries  # noqa: PLC0415 - slow, and not needed for the overview.

    rows = {listed.value: entries(listed.value) for listed in ([kind] if kind else Kind)}
    if kind and name:
        rows = {kind.value: [_find_row(kind, name, rows[kind.value]) | details(kind.value, name)]}
    if as_json:
        print_json(rows)
    elif kind and name:
        typer.echo(_page(rows[kind.value][0]))
    elif kind:
        typer.echo("\n".join(_summary_lines(rows[kind.value])))


def _find_row(kind: Kind, name: str, rows: list["Entry"]) -> "Entry":
    """Return the row with this name, or raise BadInput that suggests the closest one."""
    word = kind.value.removesuffix("s")
    for row in rows:
        if row["name"] == name:
            return row
    raise BadInput(unknown(word, name, [row["name"] for row in rows]))


def _overview() -> list[str]:
    """Return the lines of the overview: a count and some examples per kind."""
    groups = patterns_by_group()
    lines = [
        _overview_row(Kind.EXPERIMENTS, library.names(), f"Start with {FIRST_EXPERIMENT}."),
        _overview_row(Kind.PATTERNS, list(chain(*groups.values())), "Built-in systems under test:"),
    ]
    for group, names in groups.items():
        text, margin = ", ".join(names), " " * 16
        lines += wrap(text, 80, initial_indent=f"  {group:<14}", subsequent_indent=margin, break_on_hyphens=False)
    lines += [_overview_row(kind, line.names, line.text()) for kind, line in OVERVIEW.items()]
    lines += ["", "To see all names of one kind:  chaosctl list faults"]
    return [*lines, "To see all about one name:     chaosctl list faults partition"]


def _overview_row(kind: Kind, known: Collection[str], text: str) -> str:
    return f"{kind.value:<12} {len(known):<3}  {text}"


def _summary_lines(rows: list["Entry"]) -> list[str]:
    """Return one line per name. Lines are truncated only on a terminal, so that grep sees the full text."""
    width = _width()
    longest = min(max(len(row["name"]) for row in rows), width // 2)
    lines = []
    for row in rows:
        name = f"{'*' if row.get('start') else ' '} {row['name']:<{longest}}  "
        text = " ".join(row["text"].partition("\n\n")[0].split())
        if sys.stdout.isatty():
            text = shorten(text, width - len(name), placeholder=" ...")
        lines.append(name + text)
    if any(row.get("start") for row in rows):
        lines += ["", "* Start with this one."]
    return lines


def _page(row: "Entry") -> str:
    """Render the full entry of one name."""
    width = _width() - 2
    lines = _prose(row["text"], width)
    for key, value in row.items():
        if isinstance(value, dict) and value:
            lines += ["", f"{SECTION_TITLES.get(key, key)}:", *_table(value, width)]
        elif key not in {"name", "text", "group", "start"} and value:
            text = f"{key}: {', '.join(value) if isinstance(value, list) else value}"
            lines += ["", *_wrapped(text, width, " " * (len(key) + 2))]
    if row.get("when"):
        lines += _trigger_examples(row["when"])
    return "\n".join([row["name"], *(f"  {line}".rstrip() for line in lines)])


def _trigger_examples(names: dict[str, list[str]]) -> list[str]:
    """Return example `when` lines for a pattern's messages, events and points."""
    lines = ["", "for example:"]
    if names["message"]:
        lines.append(f'  when = {{ message = "{names["message"][0]}", nth = 3 }}  # the third one')
    if names["event"]:
        lines.append(f'  when = {{ event = "{names["event"][0]}" }}')
    if names["point"]:
        lines.append(f'  when = {{ point = "{names["point"][0]}:pre" }}  # before it; ":post" is after it')
    return [*lines, "", "Sending a message is a point too: ROLE.send.MESSAGE, or with reply or rpc."]


def _prose(text: str, width: int) -> list[str]:
    """Rewrap the paragraphs and lists of a docstring."""
    lines: list[str] = []
    for paragraph in text.split("\n\n"):
        items = paragraph.splitlines() if paragraph.startswith("- ") else [" ".join(paragraph.split())]
        margin = "  " if len(items) > 1 else ""
        lines.append("")
        for item in items:
            lines += _wrapped(item, width, margin)
    return lines[1:]


def _table(rows: dict[str, str | list[str] | dict[str, str]], width: int) -> list[str]:
    """Render aligned rows. A value is a description, a list of names, or an option with default and meaning."""
    longest = max(map(len, rows))
    defaults = max((len(row["default"]) for row in rows.values() if isinstance(row, dict)), default=0)
    lines: list[str] = []
    for name, row in rows.items():
        text = f"  {name:<{longest}}  "
        if isinstance(row, dict):
            text += f"{row['default']:<{defaults}}  "
            meaning = row["meaning"]
        else:
            meaning = ", ".join(row) if isinstance(row, list) else row
        if meaning:
            lines += _wrapped(text + meaning, width, " " * len(text))
    return lines


def _wrapped(text: str, width: int, margin: str) -> list[str]:
    return wrap(text, width, subsequent_indent=margin, break_on_hyphens=False, break_long_words=False)


def _width() -> int:
    return min(terminal_width(), MAX_COLUMNS)
