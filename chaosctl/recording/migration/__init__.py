"""Brings results of an older format up to date as they are read, so that no other code knows of older formats.

The readers of documents, logs and experiments pass everything through here. Only the content in memory changes,
and never a file. A *step* leads from one format to the next. It is a table with a function for each file that differs:

    def _add_workload_kind(run: Table, source: OldFile) -> None:
        run["declared"]["workload_kind"] = source.read("experiment.toml")["workload"]["kind"]

    STEP = {"run.json": _add_workload_kind}

Such a function changes a document, or one row of a log, in place. It must leave alone what already has the new shape,
because `check --write` puts new findings into an old folder. CONTRIBUTING.md says how to add a step.

The format of a run is `format` in its run.json, and the document of a search has that key itself.
"""

import copy
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec
import tomli

from chaosctl.support.errors import BadInput, Diagnostic
from chaosctl.support.registry import load

STEPS = (
    "chaosctl.recording.migration.from_format_0:STEP",
    "chaosctl.recording.migration.from_format_1:STEP",
    "chaosctl.recording.migration.from_format_2:STEP",
    "chaosctl.recording.migration.from_format_3:STEP",
    "chaosctl.recording.migration.from_format_4:STEP",
    "chaosctl.recording.migration.from_format_5:STEP",
)
"""The step from each older format to the next one. It is imported only when such results are read."""

FORMAT_VERSION = len(STEPS)
"""The format that this chaosctl writes."""

Table = dict[str, Any]
Change = Callable[[Any, "OldFile"], None]
Step = Mapping[str, Change]

_MISSHAPEN = (LookupError, TypeError, AttributeError, ValueError)
"""What a step raises for content that its format never had. Results are untrusted, and steps do not validate them."""


@dataclass
class OldFile:
    """The file that a step changes, and the format from which that step leads."""

    file: Path
    format: int
    _siblings: dict[str, Table] = field(default_factory=dict)

    def read(self, name: str) -> Table:
        """Return a JSON or TOML file beside this one, in the same format. It is empty if it cannot be read."""
        if name not in self._siblings:
            sibling = self.file.with_name(name)
            content = _read_unchanged(sibling)
            if content:
                _apply(_changes(sibling, _format_of(sibling, content), self.format), content)
            self._siblings[name] = content
        return self._siblings[name]


def migrate_document(file: Path, content: object) -> None:
    """Bring the content of a file to the current format. Raises BadInput if it is newer, or fits no older format."""
    _apply(_changes(file, _format_of(file, content), FORMAT_VERSION), content)


def migrated_table(file: Path) -> Table | None:
    """Return a TOML or JSON file in the current format, or None if that is the same as what it has."""
    stored = _read_unchanged(file)
    migrated = copy.deepcopy(stored)
    migrate_document(file, migrated)
    return None if migrated == stored else migrated


def migrate_lines(log: Path, lines: Iterator[bytes]) -> Iterator[bytes]:
    """Return the lines of a log in the current format, one for each stored line. Raises as `migrate_document` does."""
    changes = _changes(log, _format_of(log, None), FORMAT_VERSION)
    if not changes:
        return lines
    return (_migrate_line(changes, line, number) for number, line in enumerate(lines, 1))


def newer_result_error(file: Path, key: str, stored: int, known: int) -> BadInput:
    """Return the refusal of a file whose version, under this key, is above the `known` one."""
    message = (
        f"a newer chaosctl wrote this result ({key} {stored}, and this one reads up to {known}). Upgrade chaosctl."
    )
    return BadInput([Diagnostic(str(file), 1, 1, key, message)])


def _migrate_line(changes: list[tuple[Change, OldFile]], line: bytes, number: int) -> bytes:
    try:
        row = msgspec.json.decode(line, type=Table)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return line  # The reader of the log decides whether it is truncated or invalid.
    _apply(changes, row, number)
    return msgspec.json.encode(row) + b"\n"


def _changes(file: Path, stored: int, wanted: int) -> list[tuple[Change, OldFile]]:
    changes = []
    for version in range(stored, wanted):
        step: Step = load(STEPS[version])
        if file.name in step:
            changes.append((step[file.name], OldFile(file, version)))
    return changes


def _apply(changes: list[tuple[Change, OldFile]], content: object, line: int = 1) -> None:
    for change, source in changes:
        try:
            change(content, source)
        except _MISSHAPEN as error:
            message = f"invalid run file: an older chaosctl wrote it, but not in this shape ({error!r})."
            raise BadInput([Diagnostic(str(source.file), line, 1, "", message)]) from error


def _format_of(file: Path, content: object) -> int:
    """Return the format of a file. Raises BadInput if this chaosctl does not know it."""
    if isinstance(content, dict) and (file.name == "run.json" or "schema" in content):
        document = content
    else:
        file = file.with_name("run.json")
        document = _read_unchanged(file)
    if not document:
        return FORMAT_VERSION

    version = document.get("format", 1)  # The documents of searches began without this key.
    if type(version) is not int or version < 1:
        raise BadInput([Diagnostic(str(file), 1, 1, "format", "invalid run file: this is not the number of a format.")])
    if version > FORMAT_VERSION:
        raise newer_result_error(file, "format", version, FORMAT_VERSION)
    return 0 if version == 1 and _is_format_0(document) else version


def _is_format_0(document: Table) -> bool:
    """Two formats were stored with the number 1. We call the older one 0, and know it by keys that it always had."""
    match document:
        case {"declared": {"timeout_advice": _}} | {"schema": _, "system": _}:
            return True
        case {"schema": _, "columns": _}:
            return "unproven_differences" not in document
    return False


def _read_unchanged(file: Path) -> Table:
    """Return an empty table for a damaged file, which its own reader reports, and for a link or a special file."""
    with suppress(OSError, ValueError, RecursionError):
        if file.is_file() and not file.is_symlink():
            text = file.read_text(encoding="utf-8")
            content = tomli.loads(text) if file.suffix == ".toml" else msgspec.json.decode(text)
            return content if isinstance(content, dict) else {}
    return {}
