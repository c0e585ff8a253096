"""Reports the errors within a table of an experiment file: unknown keys, missing keys and invalid values.

Each mistake is reported once. A key in the wrong table, for example, is not also reported as missing in the right one.
"""

from collections.abc import Collection, Mapping
from typing import Any

from pydantic.fields import FieldInfo

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.diagnostics import Diagnostics
from chaosctl.experiment.model import (
    Disk,
    Expect,
    Experiment,
    FaultTable,
    Network,
    System,
    Table,
    Workload,
)
from chaosctl.experiment.suggestions import listing, nearest, suggestion
from chaosctl.experiment.toml_positions import KeyPath, path_text
from chaosctl.experiment.type_hints import element, explain, members, wrong_type
from chaosctl.experiment.values import TomlTable, toml_value

_TOP_LEVEL = ""

_MAIN_TABLES: dict[str, type[Table]] = {
    _TOP_LEVEL: Experiment,
    "system": System,
    "network": Network,
    "disk": Disk,
    "workload": Workload,
    "expect": Expect,
}
"""The tables to search when a key appears in the wrong one."""

_MISSING_MESSAGES = {
    "name": 'is missing. Write name = "my-test" at the top of the file.',
    "duration": 'is missing. Write duration = "10s" at the top of the file.',
    "system": "is missing. Add a table [system].",
}
"""Messages for the required top-level keys."""


class TableErrors:
    """Adds errors to `diagnostics`. `options` maps "system" and "workload" to the names of their options."""

    def __init__(self, catalogue: Catalogue, diagnostics: Diagnostics, options: Mapping[str, Collection[str]]) -> None:
        self.catalogue = catalogue
        self.diagnostics = diagnostics
        self.options = options
        self.misplaced: set[str] = set()
        """Top-level keys that were found inside a table. They are not reported as missing too."""

    def correct_keys(self, model: type[Table], raw: TomlTable, path: KeyPath, keys: list[str]) -> TomlTable:
        """Report unknown keys. Return the table with misspelt keys corrected and the other unknown keys removed."""
        corrected = {key: value for key, value in raw.items() if key in keys}
        for key, value in raw.items():
            if key in keys:
                continue
            closest = nearest(key, keys)
            if closest is None or closest in corrected or self._belongs_elsewhere(model, key, path):
                self._report_unknown_key(model, key, path, keys)
            else:
                corrected = self.rename_key({**corrected, key: value}, key, closest, path)
        return corrected

    def rename_key(self, raw: TomlTable, written: str, key: str, path: KeyPath) -> TomlTable:
        """Report a misspelt key and correct it, so that its value is validated too."""
        problem = f"unknown key {toml_value(written)}.{suggestion(written, [key])}"
        self.diagnostics.add((*path, written), problem, at_key=True)
        self.diagnostics.misspelt[*path, key] = written
        return {key if item == written else item: value for item, value in raw.items()}

    def _report_unknown_key(self, model: type[Table], key: str, path: KeyPath, keys: list[str]) -> None:
        """Report an unknown key, and name the table or fault to which it belongs, if any."""
        owners = [name for name, owner in _MAIN_TABLES.items() if owner is not model and key in fields_by_key(owner)]
        owners += [f"{name}.options" for name, options in self.options.items() if key in options]

        if _TOP_LEVEL in owners and path:
            self.misplaced.add(key)
            table = path_text(path) if isinstance(path[-1], int) else f"[{path_text(path)}]"
            hint = f" It belongs to the top of the file, above the first [table], but is below {table}."
        elif owners and (self._is_option(key, path) or nearest(key, keys) is None):
            hint = f" It belongs to [{owners[0]}]."
        elif faults := self._faults_with(model, key):
            kind = model.model_fields["kind"].default
            hint = f" It belongs to {listing(faults)}. For the keys of {kind}: chaosctl list faults {kind}"
        else:
            hint = suggestion(key, sorted(keys))
        self.diagnostics.add((*path, key), f"unknown key {toml_value(key)}.{hint}", at_key=True)

    def _belongs_elsewhere(self, model: type[Table], key: str, path: KeyPath) -> bool:
        """Return whether a key is valid at the top of the file, among the options, or in another kind of fault."""
        if path and key in Experiment.model_fields:
            return True
        return self._is_option(key, path) or bool(self._faults_with(model, key))

    def _is_option(self, key: str, path: KeyPath) -> bool:
        """Return whether a key is an option of this table. Then it is misplaced, and not misspelt."""
        return key in self.options.get(path_text(path), ())

    def _faults_with(self, model: type[Table], key: str) -> list[str]:
        """If `model` is a fault, return the kinds of faults that have this key."""
        if not issubclass(model, FaultTable):
            return []
        return [name for name in self.catalogue.faults if key in self.catalogue.fault(name).model_fields]

    def report(self, error: Mapping[str, Any], fields: dict[str, FieldInfo], raw: TomlTable, path: KeyPath) -> str:
        """Report one of pydantic's errors. Return its key, or "" if it concerns the whole table."""
        if not error["loc"]:
            if not self.diagnostics.has_error_at(*path):  # Otherwise this is probably a follow-up error.
                self.diagnostics.add(path, explain(error, None, ()), at_key=True)
            return ""
        key = str(error["loc"][0])
        field = fields[key]
        if error["type"] == "missing":
            is_reported = key in raw or (not path and key in self.misplaced)
            if not is_reported:
                self.diagnostics.add((*path, key), "is missing." if path else _MISSING_MESSAGES[key], at_key=True)
            return key
        self._report_invalid_value(error, field, raw[key], (*path, key))
        return key

    def _report_invalid_value(self, error: Mapping[str, Any], field: FieldInfo, value: Any, path: KeyPath) -> None:
        """Report an error in a field's value, at the innermost item of a list or table that it concerns."""
        error_path = path
        annotation = field.annotation
        for step in error["loc"][1:]:
            item_type = element(annotation, step)
            container_type = dict if isinstance(step, str) else list
            fits_value = isinstance(value, container_type)
            if item_type is None or not fits_value:
                continue  # pydantic inserts the name of a union's member into the path.
            error_path = (*error_path, step)
            annotation = item_type
            value = value[step]

        is_from_our_validator = error["type"] == "value_error"
        if not is_from_our_validator and self.diagnostics.has_error_at(*error_path):
            return  # Already reported for another member of the union.
        if not is_from_our_validator and len(members(annotation)) > 1:
            message = wrong_type(annotation, field.metadata, value)
        else:
            constraints = field.metadata if error_path == path else ()
            message = explain(error, annotation, constraints)
        self.diagnostics.add(error_path, message)


def fields_by_key(model: type[Table]) -> dict[str, FieldInfo]:
    """Return the fields of a table by their keys in the file."""
    return {field.alias or name: field for name, field in model.model_fields.items()}
