"""Write the parts of the documentation that come from the program: reference.md and report.schema.json.

    python scripts/write_reference.py

Tests fail if these files are out of date.
"""

import inspect
import json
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
TABLES: dict[str, type[BaseModel]] = {
    "The main table": model.Experiment,
    "`[system]`": model.SystemTable,
    "`[system.service]`": model.ServiceTable,
    "A request of a service": model.RequestTable,
    "`[system.service.operations]`": model.OperationTable,
    "`[network]`": model.NetworkTable,
    "`[[network.links]]`": model.LinkRule,
    "`[disk]`": model.DiskTable,
    "`[cpu]`": model.CpuTable,
    "`[workload]`": model.WorkloadTable,
    "`[[workload.stages]]`": model.Stage,
    "`[[workload.script]]`": model.ScriptStep,
    "`[[faults]]`": model.FaultTable,
    "`when`": model.When,
    "`match`": model.Match,
    "`[expect]`": model.ExpectTable,
    "`[expect.effects]` and `[expect.pending]`": model.EffectQuery,
    "`[[expect.thresholds]]`": model.Threshold,
    "`[verify]`": model.VerifyTable,
}
CATALOGUE_COLUMNS = {
    "patterns": ("roles", "own_checks"),
    "workloads": ("operations",),
    "checks": (),
    "metrics": ("unit",),
}
INTRODUCTION = """# Reference

<!-- Written by scripts/write_reference.py. -->

`chaosctl new my-test --pattern raft-election` writes an experiment file with comments. `chaosctl list patterns
raft-election` shows all about one name of this page. `chaosctl new --schema` prints a JSON Schema for editors.

## Experiment file

A duration is a string with a unit: `"250ms"`, `"5s"`, `"2m"`. A share is a number or a percentage: `0.2`, `"20%"`.
"""


METRIC_RULES = """### The phase of an operation

An operation counts in the phase in which it was due, even if it ends in a later one. There are two exceptions:

- A fault starts while the operation is still within its usual latency, and it then fails or is slow. It counts in
  `faults`.
- It is due just before a fault ends, and gets its answer after that, at the usual latency. It counts in `after`,
  unless its node gave similar answers during the fault.

The usual latency is up to four times the median without faults. An answer that had to wait for the end of a fault
counts in `faults`, and is no success there. Without a `rate`, a slow operation is divided among the phases by its
time in each. `throughput` counts an operation when it completes, `stale-reads` when it is sent, and `lost-writes`
when it is acknowledged.

### Lower bounds

When `duration` is over, chaosctl repairs what the file has left broken: it restarts nodes, heals partitions, and ends
all other faults. A time that this repair cuts off is a lower bound, shown as `>=`. A `max` on it fails if it is
exceeded, and is `unknown` otherwise. To get an exact time, end the fault in the file, with `restart_after` or its own
`duration`.

A time is cut off if it began before the repair and was not seen to end before it. It must also be longer than every
such time that began after the last fault's start and ended before the repair. Times that start at the repair, such as
`recovery-time`, stay exact.

### Lost writes
"""


def reference() -> str:
    """Return the text of reference.md."""
    lines = [INTRODUCTION]
    for title, table in TABLES.items():
        lines += [f"### {title}", "", *_prose(table), ""]
        key_rows = [(f"`{key}`", default, text) for key, default, text in _own_keys(table)]
        lines += _table(("key", "default", "meaning"), key_rows)
    lines += [
        "### Latency",
        "",
        "The default timeouts of patterns and clients suit a round trip of up to 20 ms: the mean latency there and",
        "back between the two nodes that are farthest apart, plus `disk.sync`. They are twice as long up to 40 ms, and",
        "so on. A slow link to clients lengthens only their own timeout. Faults, and link rules for one type of",
        "message, change no timeout. `chaosctl validate` shows the defaults, and names timeouts that are too short.",
        "",
        '`latency = "100ms"`, or `latency = { distribution = "exponential", mean = "1ms" }`. Distributions:',
        "",
    ]
    for name, distribution in model.DISTRIBUTIONS.items():
        keys = ", ".join(f"`{key}`" for key in distribution.model_fields if key != "distribution")
        lines.append(f"- `{name}` ({keys}): {_prose(distribution)[0]}")
    lines += ["", _services(), "## Faults", "", *_describe_fault(LinkFault)]
    for name in catalogue().faults:
        lines += [f"### {name}", "", *_describe_fault(load_fault(name))]
    for topic, columns in CATALOGUE_COLUMNS.items():
        rows = [
            (f"`{entry.name}`", entry.text.partition("\n")[0], *(_cell(getattr(entry, column)) for column in columns))
            for entry in catalogue_entries(topic)
        ]
        headings = ("name", "meaning", *(column.replace("_", " ") for column in columns))
        lines += [f"## {topic.title()}", "", *_table(headings, rows)]
        if topic == "checks":
            levels = ", ".join(f"`{level}`" for level in LEVELS)
            lines += [f"The levels of `isolation`, which `chaosctl list checks isolation` explains: {levels}.", ""]
    return "\n".join([*lines, METRIC_RULES, *_prose(LostWrites), ""])


def _table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> list[str]:
    """Return the lines of a Markdown table. A `|` would end its cell, even inside code."""
    heading, *body = ("| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in (headings, *rows))
    return [heading, "|---" * len(headings) + "|", *body, ""]


def _describe_fault(kind: type[BaseModel]) -> list[str]:
    keys = [f"- `{key}`: {text}" for key, _, text in _own_keys(kind)]
    return [*_prose(kind), "", *keys, ""] if keys else [*_prose(kind), ""]


def _own_keys(table: type[BaseModel]) -> Iterator[tuple[str, str, str]]:
    """Yield key, default and meaning of each key of a table, unless the page explains it for a parent class."""
    parent = next((each for each in table.__mro__[1:] if each is LinkFault or each in TABLES.values()), None)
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


def _services() -> str:
    """Return the hand-written sections on HTTP APIs and system descriptions, with the example as it is now."""
    example = (ROOT / "examples/redis/replicated.py").read_text("utf-8")
    return (ROOT / "scripts" / "reference-services.md.in").read_text("utf-8").replace("EXAMPLE\n", example)


def _prose(thing: Any) -> list[str]:
    return (inspect.getdoc(thing) or "").splitlines()


def main() -> None:
    """Write the files."""
    (ROOT / "docs" / "reference.md").write_text(reference(), encoding="utf-8")
    schema = json.dumps(document.schema(), indent=2) + "\n"
    (ROOT / "schemas" / "report.schema.json").write_text(schema, encoding="utf-8")


if __name__ == "__main__":
    main()
