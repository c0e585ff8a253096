"""Finds out which pattern (a protocol such as Raft) and which workload a file selects, before the file is validated.

These two declare the valid keys of `[system.options]` and `[workload.options]`, so the loader needs them first. They
are read from the raw TOML, where other errors do not matter. A misspelt name counts as the closest valid one: with
`patern = "rafft"`, the options are still checked against those of Raft. The misspellings are reported later.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.suggestions import find_misspelling, nearest_name
from chaosctl.experiment.values import TomlTable
from chaosctl.node.pattern import Pattern


class Selection(msgspec.Struct, frozen=True):
    """The pattern and workload that a file selects. Each is None if it cannot be determined."""

    pattern: Pattern | None
    workload: str | None
    option_structs: Mapping[str, type[Any]]
    """The struct that declares the options, for the tables "system" and "workload"."""

    @classmethod
    def of(cls, data: TomlTable, catalogue: Catalogue) -> "Selection":
        pattern_name = _selected_name(data, "system", "pattern", catalogue.patterns)
        pattern = catalogue.load_pattern(pattern_name) if pattern_name else None
        workload = _selected_name(data, "workload", "kind", catalogue.workloads)

        option_structs: dict[str, type[Any]] = {}
        if pattern:
            option_structs["system"] = pattern.options
            workload = workload or pattern.workloads[0]  # The first workload of a pattern is its default.
        if workload:
            option_structs["workload"] = catalogue.workload_options(workload)
        return cls(pattern, workload, option_structs)


def _selected_name(data: TomlTable, table: str, key: str, names: Sequence[str]) -> str | None:
    """Return the one of `names` at `table.key`, tolerating misspellings of the table, key and value."""
    content = data.get(find_misspelling(table, data) or table)
    if isinstance(content, list) and content:  # [[system]] instead of [system], which tables.py reports.
        content = content[0]
    if not isinstance(content, dict):
        return None
    word = content.get(find_misspelling(key, content) or key)
    if not isinstance(word, str):
        return None
    return word if word in names else nearest_name(word, names)
