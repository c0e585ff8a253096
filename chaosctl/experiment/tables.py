"""Builds the model's tables from parsed TOML, and recovers from errors so that one does not hide another.

A misspelt key is reported and then treated as the key that was meant. An invalid value is reported and replaced by its
default. Faults and latencies have a tag, `kind` or `distribution`, which selects their model first.
"""

from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple, TypeGuard, TypeVar, cast

from pydantic import ConfigDict, TypeAdapter, ValidationError
from pydantic.fields import FieldInfo

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.diagnostics import Diagnostics
from chaosctl.experiment.model import (
    DISTRIBUTIONS,
    FaultTable,
    Latency,
    Table,
)
from chaosctl.experiment.suggestions import misspelling, nearest, unknown
from chaosctl.experiment.table_errors import TableErrors, fields_by_key
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.experiment.type_hints import element, members, wrong_type
from chaosctl.experiment.values import TomlTable, parse_duration, toml_value

T = TypeVar("T", bound=Table)


class _Dispatched(NamedTuple):
    """The model that a table's tag selects, and the table with its tag corrected."""

    model: type[Table]
    raw: TomlTable
    is_known: bool
    """False if the tag matches no model. Then `model` is the base class, and unknown keys are not reported."""


class TableBuilder:
    """Builds the tables of one file. `options` maps "system" and "workload" to the names of their options."""

    def __init__(self, catalogue: Catalogue, diagnostics: Diagnostics, options: Mapping[str, Collection[str]]) -> None:
        self.catalogue = catalogue
        self.diagnostics = diagnostics
        self.errors = TableErrors(catalogue, diagnostics, options)

    def build(self, model: type[T], raw: TomlTable, path: KeyPath = ()) -> T:
        """Build a table and report its errors. Invalid fields get their default, or None if they have none."""
        chosen, raw, is_known = self._dispatch(model, raw, path)
        fields = fields_by_key(chosen)
        if is_known:
            raw = self.errors.correct_keys(chosen, raw, path, list(fields))

        # Nested tables come first. They have reported their own errors when pydantic sees them.
        built = {key: self._build_value(fields[key], raw[key], (*path, key)) for key in raw if key in fields}
        values = {key: value for key, value in built.items() if value is not None}
        try:
            return cast("T", chosen.model_validate(values))
        except ValidationError as errors:
            invalid = {self.errors.report(error, fields, raw, path) for error in errors.errors(include_url=False)}

        valid = {key: value for key, value in values.items() if key not in invalid}
        return cast("T", _with_fallbacks(chosen, valid))

    def _dispatch(self, model: type[Table], raw: TomlTable, path: KeyPath) -> _Dispatched:
        """Select the subclass of a tagged model. Other models stay as they are."""
        if model is FaultTable:
            return self._dispatch_on(raw, (*path, "kind"), "fault", self.catalogue.faults, self.catalogue.fault)
        if model is Latency:
            return self._dispatch_on(
                raw, (*path, "distribution"), "distribution", tuple(DISTRIBUTIONS), DISTRIBUTIONS.__getitem__
            )
        return _Dispatched(model, raw, is_known=True)

    def _dispatch_on(
        self, raw: TomlTable, path: KeyPath, noun: str, names: tuple[str, ...], load: Callable[[str], type[Table]]
    ) -> _Dispatched:
        """Select a model by the tag at `path`, or by the closest valid name if the tag is misspelt."""
        key = str(path[-1])
        written = misspelling(key, raw)
        if written is not None:
            raw = self.errors.rename_key(raw, written, key, path[:-1])
        tag = raw.get(key)
        if isinstance(tag, str) and tag in names:
            return _Dispatched(load(tag), raw, is_known=True)

        if tag is None:
            self.diagnostics.add(path, f"is missing. Valid: {', '.join(sorted(names))}.", at_key=True)
        elif not isinstance(tag, str):
            self.diagnostics.add(path, wrong_type(str, (), tag))
        else:
            self.diagnostics.add(path, unknown(noun, tag, names))
            closest = nearest(tag, names)
            if closest is not None:
                return _Dispatched(load(closest), {**raw, key: closest}, is_known=True)
        base_model = FaultTable if key == "kind" else Latency
        return _Dispatched(base_model, {**raw, key: ""}, is_known=False)

    def _build_value(self, field: FieldInfo, value: object, path: KeyPath) -> object:
        """Build the tables within a field's value. Return None if a table is required and the value is not one."""
        alternatives = members(field.annotation)
        for member in alternatives:
            if _is_table(member):
                return self._build_table(member, value, path, must_be_table=len(alternatives) == 1)
            list_item = element(member, 0)
            if _is_table(list_item):
                return self._build_list(list_item, value, path)
            dict_value = element(member, "")
            if _is_table(dict_value) and isinstance(value, dict):
                return self._build_named_tables(dict_value, value, path)
        return value

    def _build_named_tables(self, model: type[Table], raw: TomlTable, path: KeyPath) -> dict[str, object]:
        """Build tables whose names the user chooses, as in `[system.services]`. Other values are left out."""
        tables = {}
        for name, value in raw.items():
            table = self._build_table(model, value, (*path, name), must_be_table=True)
            if table is not None:
                tables[name] = table
        return tables

    def _build_table(self, model: type[Table], value: object, path: KeyPath, *, must_be_table: bool) -> object:
        """Build one nested table. Any other value is an error if `must_be_table`, and is otherwise left as it is."""
        if isinstance(value, dict):
            return self.build(model, value, path)
        if model is Latency and not isinstance(value, list):
            return self._constant_latency(value, path)
        if not must_be_table:
            return value
        if isinstance(value, list) and value and all(isinstance(item, dict) for item in value):
            name = _header_name(path)
            self.diagnostics.add((*path, 0), f"must be one table, not a list. Write [{name}].", at_key=True)
            return self.build(model, value[0], (*path, 0))
        hint = ' such as { distribution = "constant", mean = "5ms" }' if model is Latency else ""
        self.diagnostics.add(path, f"must be a table{hint}, not {toml_value(value)}.")
        return None

    def _constant_latency(self, value: object, path: KeyPath) -> Latency | None:
        """Expand the shorthand `latency = "100ms"`. Return None if the value is not a duration."""
        try:
            parse_duration(value)
        except ValueError as error:
            self.diagnostics.add(path, str(error))
            return None
        return self.build(Latency, {"distribution": "constant", "mean": value}, path)

    def _build_list(self, model: type[Table], value: object, path: KeyPath) -> list[object] | None:
        """Build a list of tables such as `[[faults]]`. A single table is reported, and counts as a list of one."""
        name = _header_name(path)
        if isinstance(value, dict):
            self.diagnostics.add(path, f"must be a list of tables. Write [[{name}]] with two brackets.", at_key=True)
            return [self.build(model, value, path)]
        if not isinstance(value, list):
            self.diagnostics.add(path, f"must be a list of tables, each under [[{name}]], not {toml_value(value)}.")
            return None
        built = [
            self._build_table(model, item, (*path, number), must_be_table=True) for number, item in enumerate(value)
        ]
        return [item for item in built if item is not None]


def _is_table(annotation: object) -> TypeGuard[type[Table]]:
    return isinstance(annotation, type) and issubclass(annotation, Table)


def _header_name(path: KeyPath) -> str:
    """Return a table's name as in its TOML header, which has no list indexes."""
    return ".".join(part for part in path if isinstance(part, str))


def _with_fallbacks(model: type[Table], values: TomlTable) -> Table:
    """Construct a table from its valid `values`, with fallbacks for all other fields."""
    fields: TomlTable = {}
    for name, field in model.model_fields.items():
        key = field.alias or name
        fields[name] = _validated(field, values[key]) if key in values else _fallback(field)
    return model.model_construct(**fields)


def _fallback(field: FieldInfo) -> object:
    """Return the replacement for an invalid or missing value: its default, a table of defaults, or None."""
    kind = members(field.annotation)[0]
    if not field.is_required():
        return field.get_default(call_default_factory=True)
    return _with_fallbacks(kind, {}) if _is_table(kind) else None


def _validated(field: FieldInfo, value: object) -> object:
    """Convert a valid value to the field's type. Nested tables are already built."""
    if isinstance(value, Table) or (isinstance(value, list) and any(isinstance(item, Table) for item in value)):
        return value
    strict = ConfigDict(strict=True, arbitrary_types_allowed=True)
    return TypeAdapter(field.rebuild_annotation(), config=strict).validate_python(value)
