"""Reports the errors within a table of an experiment file: unknown keys, missing keys and invalid values.

`TableBuilder` calls this module for what pydantic rejects. The messages say what the user probably meant:

    workload.duration: unknown key "duration". It belongs to the top of the file, above the first [table], ...

Each mistake is reported once. The key in this example is not also reported as missing at the top of the file.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

from pydantic.fields import FieldInfo

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.model import (
    DiskTable,
    ExpectTable,
    Experiment,
    FaultTable,
    NetworkTable,
    SystemTable,
    Table,
    WorkloadTable,
)
from chaosctl.experiment.suggestions import join_names, nearest_name, suggestion
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath, path_text
from chaosctl.experiment.toml.type_hints import (
    dict_value_type,
    list_item_type,
    pydantic_error_text,
    union_members,
    wrong_type_text,
)
from chaosctl.experiment.values import TomlTable, short_toml_text

_TOP_LEVEL = ""
"""The name of the table that holds the keys above the first header."""

_MAIN_TABLES: dict[str, type[Table]] = {
    _TOP_LEVEL: Experiment,
    "system": SystemTable,
    "network": NetworkTable,
    "disk": DiskTable,
    "workload": WorkloadTable,
    "expect": ExpectTable,
}
"""The tables to search when a key appears in the wrong one."""

_MISSING_TOP_LEVEL_MESSAGES = {
    "name": 'is missing. Write name = "my-test" at the top of the file.',
    "duration": 'is missing. Write duration = "10s" at the top of the file.',
    "system": "is missing. Add a table [system].",
}


class _Item(NamedTuple):
    """A value in the file, with the type that it should have."""

    path: KeyPath
    annotation: Any
    value: Any


class TableErrorReporter:
    """Adds the errors in the tables of one file to `diagnostics`."""

    def __init__(
        self, catalogue: Catalogue, diagnostics: Diagnostics, option_names_by_table: Mapping[str, Collection[str]]
    ) -> None:
        self.catalogue = catalogue
        self.diagnostics = diagnostics
        self.option_names_by_table = option_names_by_table
        self._misplaced_top_level_keys: set[str] = set()
        """They were found inside a table, so they are not reported as missing too."""

    def correct_keys(self, model: type[Table], raw: TomlTable, path: KeyPath, valid_keys: list[str]) -> TomlTable:
        """Report unknown keys. Return the table with misspelt keys corrected and the other unknown keys removed."""
        corrected = {key: value for key, value in raw.items() if key in valid_keys}
        for key, value in raw.items():
            if key in valid_keys:
                continue
            closest = nearest_name(key, valid_keys)
            # A similar name is not always a misspelling. The table may have the similar key too, or this key may be
            # spelt correctly and only stand in the wrong table.
            if closest is None or closest in corrected or self._belongs_elsewhere(model, key, path):
                self._report_unknown_key(model, key, path, valid_keys)
            else:
                corrected = self.correct_misspelt_key({**corrected, key: value}, key, closest, path)
        return corrected

    def correct_misspelt_key(self, raw: TomlTable, misspelt_key: str, key: str, path: KeyPath) -> TomlTable:
        """Report a misspelt key and correct it, so that its value is validated too."""
        problem = f"unknown key {short_toml_text(misspelt_key)}.{suggestion(misspelt_key, [key])}"
        self.diagnostics.add((*path, misspelt_key), problem, at_key=True)
        self.diagnostics.misspelling_by_path[*path, key] = misspelt_key
        return {(key if name == misspelt_key else name): value for name, value in raw.items()}

    def _report_unknown_key(self, model: type[Table], key: str, path: KeyPath, valid_keys: list[str]) -> None:
        """Report an unknown key, and remember it if it belongs to the top of the file."""
        if path and _TOP_LEVEL in self._tables_with_key(model, key):
            self._misplaced_top_level_keys.add(key)
        hint = self._unknown_key_hint(model, key, path, valid_keys)
        self.diagnostics.add((*path, key), f"unknown key {short_toml_text(key)}.{hint}", at_key=True)

    def _unknown_key_hint(self, model: type[Table], key: str, path: KeyPath, valid_keys: list[str]) -> str:
        """Return a hint with a leading space: the table or fault to which a key belongs, or else the valid keys."""
        owners = self._tables_with_key(model, key)
        if path and _TOP_LEVEL in owners:
            name = path_text(self.diagnostics.as_written(path))
            table = name if isinstance(path[-1], int) else f"[{name}]"
            return f" It belongs to the top of the file, above the first [table], but is below {table}."
        # The best guess is an option of this table, then a similar key of this table, and then a key of another table.
        has_similar_key = nearest_name(key, valid_keys) is not None
        if owners and (self._is_option(key, path) or not has_similar_key):
            return f" It belongs to [{owners[0]}]."
        if faults := self._fault_kinds_with_key(model, key):
            kind = model.model_fields["kind"].default
            return f" It belongs to {join_names(faults)}. For the keys of {kind}: chaosctl list faults {kind}"
        return suggestion(key, sorted(valid_keys))

    def _tables_with_key(self, model: type[Table], key: str) -> list[str]:
        """Return the names of the tables, other than `model`, in which this key would be valid."""
        tables = [name for name, table in _MAIN_TABLES.items() if table is not model and key in fields_by_key(table)]
        option_tables = [f"{table}.options" for table, names in self.option_names_by_table.items() if key in names]
        return tables + option_tables

    def _belongs_elsewhere(self, model: type[Table], key: str, path: KeyPath) -> bool:
        """Return whether a key is valid at the top of the file, among the options, or in another kind of fault."""
        if path and key in Experiment.model_fields:
            return True
        return self._is_option(key, path) or bool(self._fault_kinds_with_key(model, key))

    def _is_option(self, key: str, path: KeyPath) -> bool:
        """Return whether a key is an option of this table. Then it is misplaced, and not misspelt."""
        return key in self.option_names_by_table.get(path_text(path), ())

    def _fault_kinds_with_key(self, model: type[Table], key: str) -> list[str]:
        """If `model` is a fault, return the kinds of faults that have this key."""
        if not issubclass(model, FaultTable):
            return []
        return [name for name in self.catalogue.faults if key in self.catalogue.load_fault(name).model_fields]

    def report_pydantic_error(
        self, error: Mapping[str, Any], fields: dict[str, FieldInfo], raw: TomlTable, path: KeyPath
    ) -> None:
        """Report one entry of pydantic's `ValidationError.errors()` for the table at `path`.

        Its "loc" leads from the table to the invalid value: ("violates", 1) is the second item under that key.
        """
        if not error["loc"]:  # It concerns the whole table.
            if not self.diagnostics.has_error_at(*path):  # Otherwise this is probably a follow-up error.
                self.diagnostics.add(path, pydantic_error_text(error, annotation=None, constraints=()), at_key=True)
            return

        key = str(error["loc"][0])
        if error["type"] != "missing":
            self._report_invalid_value(error, fields[key], raw[key], (*path, key))
            return

        # A key that the file has is "missing" only because its invalid value was reported and dropped.
        is_reported = key in raw or (not path and key in self._misplaced_top_level_keys)
        if not is_reported:
            message = "is missing." if path else _MISSING_TOP_LEVEL_MESSAGES[key]
            self.diagnostics.add((*path, key), message, at_key=True)

    def _report_invalid_value(self, error: Mapping[str, Any], field: FieldInfo, value: Any, path: KeyPath) -> None:
        """Report an error in a field's value, at the innermost item of a list or table that it concerns."""
        item = _innermost_item(_Item(path, field.annotation, value), error["loc"][1:])

        # Our validators raise ValueError with a finished message. All other errors are pydantic's own. For a union it
        # gives one error per member, and we give a single message that lists all members.
        is_from_our_validator = error["type"] == "value_error"
        if not is_from_our_validator and self.diagnostics.has_error_at(*item.path):
            return  # Already reported for another member of the union.
        if not is_from_our_validator and len(union_members(item.annotation)) > 1:
            message = wrong_type_text(item.annotation, field.metadata, item.value)
        else:
            constraints = field.metadata if item.path == path else ()  # They limit the field, not its items.
            message = pydantic_error_text(error, item.annotation, constraints)
        self.diagnostics.add(item.path, message)


def fields_by_key(model: type[Table]) -> dict[str, FieldInfo]:
    """Return the fields of a table by their keys in the file."""
    return {field.alias or name: field for name, field in model.model_fields.items()}


def _innermost_item(item: _Item, steps: Sequence[str | int]) -> _Item:
    """Follow the steps of pydantic's "loc" into the lists and tables within a value."""
    for step in steps:
        inner_type = None
        if isinstance(step, int) and isinstance(item.value, list):
            inner_type = list_item_type(item.annotation)
        elif isinstance(step, str) and isinstance(item.value, dict):
            inner_type = dict_value_type(item.annotation)
        if inner_type is not None:  # Otherwise the step is the name of a union's member, which pydantic inserts.
            item = _Item((*item.path, step), inner_type, item.value[step])
    return item
