"""Write the parts of the documentation that come from the program: docs/reference/ and report.schema.json.

    python scripts/write_reference.py

Tests fail if these files are out of date.
"""

import inspect
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, get_type_hints

from pydantic import BaseModel

from chaosctl.analysis.checks.isolation.levels import LEVELS
from chaosctl.analysis.metrics.consistency import LostWrites
from chaosctl.cli.entries import catalogue_entries
from chaosctl.experiment import model
from chaosctl.experiment.toml.docstrings import key_docstrings
from chaosctl.experiment.values import Duration, duration_text, toml_text
from chaosctl.faults.link_faults import LinkFault
from chaosctl.reports.ci import document
from chaosctl.runner.catalogue import catalogue, load_fault

ROOT = Path(__file__).parents[1]
FOLDER = ROOT / "docs" / "reference"
CATALOGUE_COLUMNS = {
    "patterns": ("roles", "own_checks"),
    "workloads": ("operations",),
    "checks": (),
    "metrics": ("unit",),
}


def pages() -> dict[str, str]:
    """Return the text of each page, by the name of its file."""
    return {
        source.stem: re.sub(
            r"(?m)^@(.+)", lambda line: "\n".join(_expand(*line[1].split())).strip(), source.read_text("utf-8")
        )
        for source in (ROOT / "scripts" / "reference").glob("*.md.in")
    }


def _expand(directive: str, name: str = "") -> list[str]:
    if directive == "file":
        return [(ROOT / name).read_text("utf-8")]
    if directive == "lost-writes":
        return _prose(LostWrites)
    if directive == "keys":
        table = getattr(model, name)
        key_rows = [(f"`{key}`", default, text) for key, default, text in _own_keys(table)]
        return [*_prose(table), "", *_table(("key", "default", "meaning"), key_rows)]
    if directive == "faults":
        lines = _describe_fault(LinkFault)
        for kind in catalogue().faults:
            lines += [f"### {kind}", "", *_describe_fault(load_fault(kind))]
        return lines
    columns = CATALOGUE_COLUMNS[name]
    rows = [
        (f"`{entry.name}`", entry.text.partition("\n")[0], *(_cell(getattr(entry, column)) for column in columns))
        for entry in catalogue_entries(name)
    ]
    lines = _table(("name", "meaning", *(column.replace("_", " ") for column in columns)), rows)
    if name == "checks":
        lines.append("The levels of `isolation`: " + ", ".join(f"`{level}`" for level in LEVELS) + ".")
    return lines


def _table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> list[str]:
    """Return the lines of a Markdown table. A `|` would end its cell, even inside code."""
    heading, *body = ("| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in (headings, *rows))
    return [heading, "|---" * len(headings) + "|", *body, ""]


def _describe_fault(kind: type[BaseModel]) -> list[str]:
    keys = [f"- `{key}`: {text}" for key, _, text in _own_keys(kind)]
    return [*_prose(kind), "", *keys, ""] if keys else [*_prose(kind), ""]


def _own_keys(table: type[BaseModel]) -> Iterator[tuple[str, str, str]]:
    """Yield key, default and meaning of each key of a table, unless the page explains it for a parent class."""
    parent = next(
        (each for each in table.__mro__[1:] if each in (LinkFault, model.FaultTable, model.RequestTable)), None
    )
    inherited = key_docstrings(parent) if parent else {}
    texts, types = key_docstrings(table), get_type_hints(table, include_extras=True)
    for name, field in table.model_fields.items():
        key = field.alias or name
        if key in texts and texts[key] != inherited.get(key):
            value = field.default
            if types[name] is Duration and isinstance(value, float):
                value = duration_text(value)
            yield key, "required" if field.is_required() else _cell(value), " ".join(texts[key].split())


def _cell(value: Any) -> str:
    if value in (None, "", [], {}) or isinstance(value, BaseModel):
        return ""
    if isinstance(value, list | dict):
        return ", ".join(value)
    return value if isinstance(value, str) else f"`{toml_text(value)}`"


def _prose(thing: Any) -> list[str]:
    return (inspect.getdoc(thing) or "").splitlines()


def main() -> None:
    """Write the files."""
    for name, text in pages().items():
        (FOLDER / name).write_text(text, encoding="utf-8")
    schema = json.dumps(document.schema(), indent=2) + "\n"
    (ROOT / "schemas" / "report.schema.json").write_text(schema, encoding="utf-8")


if __name__ == "__main__":
    main()
