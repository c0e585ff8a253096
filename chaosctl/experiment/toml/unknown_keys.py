"""Reports the unknown keys of a table, and corrects or removes them before pydantic sees the table.

The messages say what the user probably meant:

    workload.duration: unknown key "duration". It belongs to the top of the file, above the first [table], ...

Each mistake is reported once. The key in this example is not also reported as missing at the top of the file.
"""

from collections.abc import Collection, Mapping
from typing import Any

from pydantic import ValidationError

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.fault_table import FaultTable
from chaosctl.experiment.model import GENERATED, Experiment, Latency
from chaosctl.experiment.suggestions import join_names, synonym_of
from chaosctl.experiment.table import TableModel, TableWithKinds
from chaosctl.experiment.toml.corrections import Correction, Keys, correction_of
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.fields import convert_to_field_type, fields_by_key, is_table
from chaosctl.experiment.toml.positions import KeyPath, path_text
from chaosctl.experiment.toml.type_hints import dict_value_type, list_item_type, union_members
from chaosctl.experiment.validation.options import option_keys
from chaosctl.experiment.values import TomlTable, short_toml_text

COMMON_KEYS = (
    *("system", "faults", "expect", "workload", "pattern", "nodes", "roles", "thresholds", "kind", "target", "groups"),
    *("shape", "amount", "probability", "at", "duration", "rate", "options"),
)
"""The keys that come first when an error lists the valid keys of a table."""

_TOP_LEVEL = ""
"""The name of the table that holds the keys above the first header."""


class KeyCorrector:
    """Corrects the keys in the tables of one file.

    `root` is the model of the whole file. `option_structs["workload"]` declares the keys of `[workload.options]`, and
    likewise for "system". If the user writes such an *option* directly below `[workload]`, we move it to its place.
    """

    def __init__(
        self,
        root: type[Experiment],
        catalogue: Catalogue,
        diagnostics: Diagnostics,
        option_structs: Mapping[str, type[Any]],
    ) -> None:
        self.root = root
        self.catalogue = catalogue
        self.diagnostics = diagnostics
        self.option_structs = option_structs
        self.misplaced_top_level_keys: set[str] = set()
        """The top-level keys that were found inside a table. They must not be reported as missing too."""

    def correct_keys(self, model: type[TableModel], raw: TomlTable, path: KeyPath) -> TomlTable:
        """Report the unknown keys of a table, and return the table with each of them corrected or removed."""
        fields = fields_by_key(model)
        corrected = {key: value for key, value in raw.items() if key in fields}
        for key, value in raw.items():
            if key in fields:
                continue
            option = self._meant_option(key, value, corrected, path)
            if option and self._is_option(key, path):  # The exact name of an option beats all guesses below.
                self._move_to_options(key, option, corrected, path)
            elif subjects := self._subjects_with_key(key, path):
                self._report_key_of_other_subjects(key, path, subjects)
            elif self._is_misplaced(model, key, path):  # It is valid elsewhere, so do not take it for a typo.
                self._report_unknown_key(model, key, path)
            elif correction := _meant_key(model, key, value, corrected):
                _report_correction(key, value, correction, path, self.diagnostics)
                corrected.setdefault(correction.key, correction.value)
            elif option:  # Its name is misspelt too.
                self._move_to_options(key, option, corrected, path)
            else:
                self._report_unknown_key(model, key, path)
        return corrected

    # What a key may mean.

    def _meant_option(self, key: str, value: object, table: TomlTable, path: KeyPath) -> Correction | None:
        """Return the option that a key names or resembles, unless the table's `options` already have it."""
        keys = self._option_keys(path)
        options = table.get("options", {})
        if keys is None or not isinstance(options, dict):
            return None
        option = correction_of(key, value, keys)
        if option is None and key in keys.annotations:  # An invalid value gets an error of its own.
            option = Correction(key, value)
        return None if option is None or option.key in options else option

    def _is_option(self, key: str, path: KeyPath) -> bool:
        keys = self._option_keys(path)
        return keys is not None and key in keys.annotations

    def _option_keys(self, path: KeyPath) -> Keys | None:
        struct = self.option_structs.get(path_text(path))
        return option_keys(struct) if struct and struct.__struct_fields__ else None

    def _subjects_with_key(self, key: str, path: KeyPath) -> list[str]:
        """Return the nouns of the subjects whose files can have this key at this place."""
        roots = [self.catalogue.load_scope(subject).model for subject in reversed(list(self.catalogue.subjects))]
        return [root.noun for root in roots if _has_key(root, (*path, key))]

    def _tables_with_key(self, model: type[TableModel], key: str) -> list[str]:
        """Return the names of the top-level tables, other than `model`, in which this key would be valid."""
        main_tables = {name: field.annotation for name, field in self.root.model_fields.items() if name != GENERATED}
        tables = []
        for name, other in ({_TOP_LEVEL: self.root} | main_tables).items():
            if is_table(other) and other is not model and key in fields_by_key(other):
                tables.append(name)
        for table, struct in self.option_structs.items():
            if key in struct.__struct_fields__:
                tables.append(f"{table}.options")
        return tables

    def _is_misplaced(self, model: type[TableModel], key: str, path: KeyPath) -> bool:
        """Return whether a key is valid at the top of the file, or in another kind of fault.

        A synonym is not misplaced: a delay has an `amount`, but in a clock fault that word means `offset`.
        """
        belongs_to_top = bool(path) and key in fields_by_key(self.root)
        if belongs_to_top or self._kinds_with_key(model, key):
            return not synonym_of(key, fields_by_key(model))
        return False

    def _kinds_with_key(self, model: type[TableModel], key: str) -> list[str]:
        """If `model` is one of several kinds, as a fault is, return the kinds that have this key."""
        if issubclass(model, TableWithKinds):
            return [name for name, kind in model.kinds().items() if key in fields_by_key(kind)]
        if not issubclass(model, FaultTable):
            return []
        return [name for name in self.catalogue.faults if key in fields_by_key(self.catalogue.load_fault(name))]

    # The errors.

    def _move_to_options(self, key: str, correction: Correction, table: TomlTable, path: KeyPath) -> None:
        """Report a key that belongs into the table's `options`, and move it there."""
        hint = self.diagnostics.nested_assignment((*path, "options"), str(correction))
        problem = f"unknown key {short_toml_text(key)}."
        self.diagnostics.add_corrected((*path, key), f"{problem} Write {hint}.", at_key=True)
        # Later errors in the moved value must point to where the file really has it.
        self.diagnostics.written_by_path[*path, "options", correction.key] = (*path, key)
        table["options"] = table.get("options", {}) | {correction.key: correction.value}

    def _report_key_of_other_subjects(self, key: str, path: KeyPath, nouns: list[str]) -> None:
        # If the file names no valid subject, that is reported elsewhere, and the key may well be right.
        if self.root is Experiment:
            return
        problem = f"unknown key {short_toml_text(key)}. This file is for {self.root.noun}, and the key exists only for"
        self.diagnostics.add((*path, key), f"{problem} {join_names(nouns)}.", at_key=True)

    def _report_unknown_key(self, model: type[TableModel], key: str, path: KeyPath) -> None:
        """Report an unknown key, and remember it if it belongs to the top of the file."""
        if path and _TOP_LEVEL in self._tables_with_key(model, key):
            self.misplaced_top_level_keys.add(key)
        hint = self._unknown_key_hint(model, key, path)
        self.diagnostics.add((*path, key), f"unknown key {short_toml_text(key)}.{hint}", at_key=True)

    def _unknown_key_hint(self, model: type[TableModel], key: str, path: KeyPath) -> str:
        """Return a hint with a leading space: the table or fault to which a key belongs, or else the valid keys."""
        owners = self._tables_with_key(model, key)
        if path and _TOP_LEVEL in owners:
            name = path_text(self.diagnostics.as_written(path))
            table = name if isinstance(path[-1], int) else f"[{name}]"
            return f" It belongs to the top of the file, above the first [table], but is below {table}."
        # We point to another table only from the main tables. Moving a key out of a fault, for example, would apply it
        # to the whole run, and so change the experiment.
        if owners and len(path) <= 1:
            return f" It belongs to [{owners[0]}]."

        valid = f" Valid: {_keys_of(model).listed()}."
        if options := self._option_keys(path):
            valid += f" In `options`: {options.listed()}."
        if kinds := self._kinds_with_key(model, key):
            return f" It belongs to {join_names(kinds)}.{valid}"
        return valid


def correct_misspelt_key(
    raw: TomlTable, misspelt_key: str, key: str, path: KeyPath, diagnostics: Diagnostics
) -> TomlTable:
    """Report a misspelt key, and return the table with the right one, so that its value is validated too."""
    _report_correction(misspelt_key, raw[misspelt_key], Correction(key, raw[misspelt_key]), path, diagnostics)
    return {(key if name == misspelt_key else name): value for name, value in raw.items()}


def _meant_key(model: type[TableModel], key: str, value: object, table: TomlTable) -> Correction | None:
    """Return the key of this table of which `key` is a misspelling or a synonym."""
    # If the table already has a key, a synonym of that key must mean something else, so we do not suggest it. A typo
    # may still mean a key that is present, for example if `--set` was meant to override it.
    taken = [name for name in table if synonym_of(key, [name])]
    return correction_of(key, value, _keys_of(model, without=taken))


def _report_correction(
    key: str, value: object, correction: Correction, path: KeyPath, diagnostics: Diagnostics
) -> None:
    problem = f"unknown key {short_toml_text(key)}. {correction.hint(key, value)}"
    diagnostics.add_corrected((*path, key), problem, at_key=True)
    diagnostics.misspelling_by_path[*path, correction.key] = key


def _keys_of(model: type[TableModel], without: Collection[str] = ()) -> Keys:
    """Return the keys that messages offer for a table, the common ones first."""
    fields = fields_by_key(model)

    def accepts(key: str, value: object) -> bool:
        if is_table(fields[key].annotation):
            return _may_be_tables(fields[key].annotation, value)
        try:
            convert_to_field_type(fields[key], value)
        except ValidationError:
            return _may_be_tables(fields[key].annotation, value)
        return True

    names = [name for name in dict.fromkeys([*COMMON_KEYS, *fields]) if name in fields]
    return Keys({name: fields[name].annotation for name in names if name not in (GENERATED, *without)}, accepts)


def _may_be_tables(annotation: object, value: object) -> bool:
    """Return whether a key of this type holds tables, and the value has a form that could be built into them.

    The content is not checked here, because each table reports its own errors when it is built.
    """
    for member in union_members(annotation):
        if member is Latency and isinstance(value, str):
            return True
        if is_table(list_item_type(member) or dict_value_type(member) or member):
            return isinstance(value, dict | list)
    return False


def _has_key(model: object, path: KeyPath) -> bool:
    """Return whether a path leads through single tables of a model to one of its keys."""
    for step in path:
        fields = fields_by_key(model) if is_table(model) else {}
        if step not in fields:
            return False
        model = union_members(fields[str(step)].annotation)[0]
    return True
