"""A history as a flat table with one row for each run, for `report --history` with `--csv` or `--json`."""

import csv
import io
from typing import Any, Literal

import msgspec

from chaosctl.recording.files.folder import SCHEMA_VERSION
from chaosctl.reports.ci.tidy_csv import safe_cells
from chaosctl.reports.run_history.runs import Caveat, History, PastRun
from chaosctl.reports.run_history.screen import edit_text
from chaosctl.support.errors import ExitCode

SUFFIXES = ("", "_at_least", "_at_most")
"""The columns of a quantity, in the order of `RunValue`."""


class HistoryRow(msgspec.Struct, kw_only=True):
    """One run of `report --history`. What a damaged run does not tell is null.

    Three numbers follow for each quantity, such as `downtime`, `downtime_at_least` and `downtime_at_most`. The last two
    enclose the real value. If the value is only a lower bound, `_at_most` is null.
    """

    experiment: str
    started_at: str | None
    commit: str | None
    seed: int | None
    verdict: Literal["pass", "fail", "unknown", "error"]
    baseline: str | None
    as_expected: bool
    caveat: Caveat
    problem: str
    changed_keys: list[str]
    changes: str
    variant: str | None
    runtime: str | None
    system_version: str | None
    chaosctl_version: str | None
    run: str


def rows_of(history: History) -> list[dict[str, Any]]:
    """Return a `HistoryRow` with its numbers for each run, the oldest first. All rows have the same keys."""
    rows = [msgspec.to_builtins(_row_of(history.name, run)) for run in history.runs]
    for series in history.series:
        columns = [series.name + suffix for suffix in SUFFIXES]
        for row, reading in zip(rows, series.readings, strict=True):
            row.update(zip(columns, reading[: len(columns)] if reading else (None, None, None), strict=True))
    return rows


def as_csv(rows: list[dict[str, Any]]) -> str:
    """Return rows as CSV, in which spaces separate the changed keys. Rows may have different quantities."""
    columns = list(dict.fromkeys(column for row in rows for column in row))
    text = io.StringIO()
    writer = csv.DictWriter(text, columns, lineterminator="\n")
    writer.writerow(safe_cells(dict(zip(columns, columns, strict=True))))  # A user's file names a metric.
    writer.writerows(safe_cells(row | {"changed_keys": " ".join(row["changed_keys"])}) for row in rows)
    return text.getvalue()


def schema() -> dict[str, Any]:
    """Return the JSON Schema that schemas/ publishes as history.schema.json."""
    row = msgspec.json.schema(HistoryRow)["$defs"]["HistoryRow"]
    row["properties"] = {"schema": {"enum": [SCHEMA_VERSION]}, **row["properties"]}
    row["required"].insert(0, "schema")
    row["additionalProperties"] = {"type": ["number", "null"]}
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", **row}


def _row_of(experiment: str, run: PastRun) -> HistoryRow:
    return HistoryRow(
        experiment=experiment,
        started_at=run.started_at or None,
        commit=run.commit or None,
        seed=run.seed,
        verdict=run.result.verdict.value if run.result else "error",
        baseline=run.result.baseline if run.result else None,
        as_expected=run.exit_code == ExitCode.PASSED,
        caveat=run.caveat,
        problem=run.problem,
        changed_keys=[edit.key for edit in run.edits],
        changes="; ".join(map(edit_text, [*run.edits, *run.setup_edits])),
        variant=run.origin.text if run.origin else None,
        runtime=run.runtime or None,
        system_version=run.system_version or None,
        chaosctl_version=run.chaosctl_version or None,
        run=str(run.folder),
    )
