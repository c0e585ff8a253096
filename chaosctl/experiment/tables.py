"""Builds the model's tables from parsed TOML, and recovers from errors so that one does not hide another.

A misspelt key is reported and then treated as the key that was meant. An invalid value is reported and replaced by its
default. Faults and latencies have a tag, `kind` or `distribution`, which selects their model first.
"""

from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple, TypeVar, cast

from pydantic import ConfigDict, TypeAdapter, ValidationError
from pydantic.fields import FieldInfo

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.diagnostics import Diagnostics
from chaosctl.experiment.model import (
    DISTRIBUTIONS,
    Disk,
    Expect,
    Experiment,
    FaultTable,
    Latency,
    Network,
    System,
    Table,
    Workload,
)
from chaosctl.experiment.suggestions import listing, misspelling, nearest, suggestion, unknown
from chaosctl.experiment.toml_positions import KeyPath, path_text
from chaosctl.experiment.type_hints import element, explain, members, wrong_type
from chaosctl.experiment.values import parse_duration, toml_value

T = TypeVar("T", bound=Table)

_MAIN_TABLES: dict[str, type[Table]] = {
    "": Experiment,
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


class _Dispatched(NamedTuple):
    """The model that a table's tag selects, and the table with its tag corrected."""

    model: type[Table]
    raw: dict[str, Any]
    is_known: bool
    """False if the tag matches no model. Then `model` is the base class, and unknown keys are not reported."""


class TableBuilder:
    """Builds the tables of one file. `options` maps "system" and "workload" to the names of their options."""

    def __init__(self, catalogue: Catalogue, diagnostics: Diagnostics, options: Mapping[str, Collection[str]]) -> None:
        self.catalogue = catalogue
        self.diagnostics = diagnostics
        self.options = options
        self.misplaced: set[str] = set()
        """Top-level keys that were found inside a table. They are not reported as missing too."""

    def build(self, model: type[T], raw: dict[str, Any], path: KeyPath = ()) -> T:
        """Build a table and report its errors. Invalid fields get their default, or None if they have none."""
        chosen, raw, is_known = self._dispatch(model, raw, path)
        fields = _fields(chosen)
        values = {}
        raw = self._correct_keys(chosen, raw, path, list(fields)) if is_known else raw
        for key in [key for key in raw if key in fields]:
            child = self._build_value(fields[key], raw[key], (*path, key))
            if child is not None:
                values[key] = child
        try:
            return cast("T", chosen.model_validate(values))
        except ValidationError as errors:
            invalid = {self._report_error(error, fields, raw, path) for error in errors.errors(include_url=False)}
        return cast("T", _partial(chosen, {key: value for key, value in values.items() if key not in invalid}))

    def _dispatch(self, model: type[Table], raw: dict[str, Any], path: KeyPath) -> _Dispatched:
        """Select the subclass of a tagged model. Other models stay as they are."""
        if model is FaultTable:
            return self._dispatch_on(raw, (*path, "kind"), "fault", self.catalogue.faults, self.catalogue.fault)
        if model is Latency:
            return self._dispatch_on(
                raw, (*path, "distribution"), "distribution", tuple(DISTRIBUTIONS), DISTRIBUTIONS.__getitem__
            )
        return _Dispatched(model, raw, is_known=True)

    def _dispatch_on(
        self, raw: dict[str, Any], path: KeyPath, noun: str, names: tuple[str, ...], load: Callable[[str], type[Table]]
    ) -> _Dispatched:
        """Select a model by the tag at `path`, or by the closest valid name if the tag is misspelt."""
        key = str(path[-1])
        written = misspelling(key, raw)
        if written is not None:
            raw = self._rename_key(raw, written, key, path[:-1])
        word = raw.get(key)
        if isinstance(word, str) and word in names:
            return _Dispatched(load(word), raw, is_known=True)
        if word is None:
            self.diagnostics.add(path, f"is missing. Valid: {', '.join(sorted(names))}.", at_key=True)
        elif not isinstance(word, str):
            self.diagnostics.add(path, wrong_type(str, (), word))
        else:
            self.diagnostics.add(path, unknown(noun, word, names))
        closest = nearest(word, names) if isinstance(word, str) else None
        if closest is not None:
            return _Dispatched(load(closest), {**raw, key: closest}, is_known=True)
        return _Dispatched((FaultTable if key == "kind" else Latency), {**raw, key: ""}, is_known=False)

    def _build_value(self, field: FieldInfo, value: Any, path: KeyPath) -> Any:
        """Build the tables within a field's value. Return None if a table is required and the value is not one."""
        for member in members(field.annotation):
            item_type = element(member, 0)
            if isinstance(member, type) and issubclass(member, Table):
                return self._build_table(member, value, path, alone=len(members(field.annotation)) == 1)
            if isinstance(item_type, type) and issubclass(item_type, Table):
                return self._build_list(item_type, value, path)
        return value

    def _build_table(self, model: type[Table], value: Any, path: KeyPath, *, alone: bool) -> Any:
        """Build one nested table. `alone` means that the field accepts nothing but a table."""
        if isinstance(value, dict):
            return self.build(model, value, path)
        if model is Latency and not isinstance(value, list):
            return self._constant_latency(value, path)
        if not alone:
            return value
        if isinstance(value, list) and value and all(isinstance(item, dict) for item in value):
            name = ".".join(str(part) for part in path if isinstance(part, str))
            self.diagnostics.add((*path, 0), f"must be one table, not a list. Write [{name}].", at_key=True)
            return self.build(model, value[0], (*path, 0))
        hint = ' such as { distribution = "constant", mean = "5ms" }' if model is Latency else ""
        self.diagnostics.add(path, f"must be a table{hint}, not {toml_value(value)}.")
        return None

    def _constant_latency(self, value: Any, path: KeyPath) -> Latency | None:
        """Expand the shorthand `latency = "100ms"`. Return None if the value is not a duration."""
        try:
            parse_duration(value)
        except ValueError as error:
            self.diagnostics.add(path, str(error))
            return None
        return self.build(Latency, {"distribution": "constant", "mean": value}, path)

    def _build_list(self, model: type[Table], value: Any, path: KeyPath) -> Any:
        name = ".".join(str(part) for part in path if isinstance(part, str))
        if isinstance(value, dict):
            self.diagnostics.add(path, f"must be a list of tables. Write [[{name}]] with two brackets.", at_key=True)
            return [self.build(model, value, path)]
        if not isinstance(value, list):
            self.diagnostics.add(path, f"must be a list of tables, each under [[{name}]], not {toml_value(value)}.")
            return None
        built = [self._build_table(model, item, (*path, number), alone=True) for number, item in enumerate(value)]
        return [item for item in built if item is not None]

    def _correct_keys(self, model: type[Table], raw: dict[str, Any], path: KeyPath, keys: list[str]) -> dict[str, Any]:
        """Report unknown keys. Return the table with misspelt keys corrected and the other unknown keys removed."""
        corrected = {key: value for key, value in raw.items() if key in keys}
        for key, value in raw.items():
            if key in keys:
                continue
            closest = None if self._faults_with(model, key) else nearest(key, keys)
            if closest is None or closest in corrected or (path and key in Experiment.model_fields):
                self._report_unknown_key(model, key, path, keys)
            else:
                corrected = self._rename_key({**corrected, key: value}, key, closest, path)
        return corrected

    def _rename_key(self, raw: dict[str, Any], written: str, key: str, path: KeyPath) -> dict[str, Any]:
        """Report a misspelt key and correct it, so that its value is validated too."""
        problem = f"unknown key {toml_value(written)}.{suggestion(written, [key])}"
        self.diagnostics.add((*path, written), problem, at_key=True)
        self.diagnostics.misspelt[*path, key] = written
        return {key if item == written else item: value for item, value in raw.items()}

    def _report_unknown_key(self, model: type[Table], key: str, path: KeyPath, keys: list[str]) -> None:
        """Report an unknown key, and name the table or fault to which it belongs, if any."""
        owners = [name for name, owner in _MAIN_TABLES.items() if owner is not model and key in _fields(owner)]
        owners += [f"{name}.options" for name, options in self.options.items() if key in options]
        if "" in owners and path:
            self.misplaced.add(key)
            table = path_text(path) if isinstance(path[-1], int) else f"[{path_text(path)}]"
            hint = f" It belongs to the top of the file, above the first [table], but is below {table}."
        elif owners and nearest(key, keys) is None:
            hint = f" It belongs to [{owners[0]}]."
        elif faults := self._faults_with(model, key):
            kind = model.model_fields["kind"].default
            hint = f" It belongs to {listing(faults)}. For the keys of {kind}: chaosctl list faults {kind}"
        else:
            hint = suggestion(key, sorted(keys))
        self.diagnostics.add((*path, key), f"unknown key {toml_value(key)}.{hint}", at_key=True)

    def _faults_with(self, model: type[Table], key: str) -> list[str]:
        """If `model` is a fault, return the kinds of faults that have this key."""
        if not issubclass(model, FaultTable):
            return []
        return [name for name in self.catalogue.faults if key in self.catalogue.fault(name).model_fields]

    def _report_error(
        self, error: Mapping[str, Any], fields: dict[str, FieldInfo], raw: dict[str, Any], path: KeyPath
    ) -> str:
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
        error_path, annotation = path, field.annotation
        for step in error["loc"][1:]:
            item_type = element(annotation, step)
            if item_type is None or not isinstance(value, dict if isinstance(step, str) else list):
                continue  # pydantic inserts the name of a union's member into the path.
            error_path, annotation, value = (*error_path, step), item_type, value[step]
        if self.diagnostics.has_error_at(*error_path) and error["type"] != "value_error":
            return  # Already reported for another member of the union.
        message = explain(error, annotation, field.metadata if error_path == path else ())
        if len(members(annotation)) > 1 and error["type"] != "value_error":
            message = wrong_type(annotation, field.metadata, value)
        self.diagnostics.add(error_path, message)


def _fields(model: type[Table]) -> dict[str, FieldInfo]:
    """Return the fields of a table by their keys in the file."""
    return {field.alias or name: field for name, field in model.model_fields.items()}


def _partial(model: type[Table], values: dict[str, Any]) -> Any:
    """Construct a table from its valid `values`, with fallbacks for all other fields."""
    fields: dict[str, Any] = {}
    for name, field in model.model_fields.items():
        key = field.alias or name
        fields[name] = _validated(field, values[key]) if key in values else _fallback(field)
    return model.model_construct(**fields)


def _fallback(field: FieldInfo) -> Any:
    """Return the replacement for an invalid or missing value: its default, a table of defaults, or None."""
    kind = members(field.annotation)[0]
    if not field.is_required():
        return field.get_default(call_default_factory=True)
    return _partial(kind, {}) if isinstance(kind, type) and issubclass(kind, Table) else None


def _validated(field: FieldInfo, value: Any) -> Any:
    """Convert a valid value to the field's type. Nested tables are already built."""
    if isinstance(value, Table) or (isinstance(value, list) and any(isinstance(item, Table) for item in value)):
        return value
    strict = ConfigDict(strict=True, arbitrary_types_allowed=True)
    return TypeAdapter(field.rebuild_annotation(), config=strict).validate_python(value)
