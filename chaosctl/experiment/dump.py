"""Writes an `Experiment` as TOML, for run folders and for the results of searches.

`load(dump(x)) == x`. Defaults are omitted. The top two levels get `[table]` or `[[table]]` headers. Deeper tables, and
those within a fault, are written inline.
"""

from chaosctl.experiment.model import Configured, Experiment, Table
from chaosctl.experiment.values import TomlTable, toml_key, toml_text

_TAG_KEYS = ("kind", "distribution")
"""Keys that select a table's model. They are written even though they equal that model's default."""


def dump(experiment: Experiment) -> str:
    """Return TOML that loads as an equal experiment."""
    # A service without the key `faults` would get the default plan when it is loaded again.
    lines = ["faults = []"] if experiment.system.has_services and not experiment.faults else []
    if experiment.code:  # Resumed sweeps and the caches of workers know an experiment by its text.
        lines.insert(0, f"# Digest of the Python files: {experiment.code.digest}")
    _write(as_written(experiment), (), lines)
    return "\n".join(lines).lstrip("\n") + "\n"


def as_written(table: Table) -> TomlTable:
    """Return a table as plain TOML data, with the keys and units of the file and without defaults."""
    nested = {name for name in type(table).model_fields if _holds_tables(getattr(table, name))}
    scalars = table.model_dump(by_alias=True, exclude_defaults=True, exclude_none=True, exclude=nested)
    result: TomlTable = {}
    for name, field in type(table).model_fields.items():
        key, value = field.alias or name, getattr(table, name)
        if name in _TAG_KEYS and value is not None:
            result[key] = value
        elif name in nested and value != field.get_default():
            result[key] = _nested_as_written(value)
        elif name == "options" and isinstance(table, Configured) and value:
            result[key] = table.written_options()
        elif key in scalars:
            result[key] = scalars[key]
    return result


def _nested_as_written(value: Table | list[Table] | dict[str, Table]) -> TomlTable | list[TomlTable]:
    if isinstance(value, dict):
        return {name: as_written(table) for name, table in value.items()}
    return as_written(value) if isinstance(value, Table) else [as_written(table) for table in value]


def _holds_tables(value: object) -> bool:
    value = list(value.values()) if isinstance(value, dict) else value
    return isinstance(value, Table) or (isinstance(value, list) and any(isinstance(item, Table) for item in value))


def _write(table: TomlTable, path: tuple[str, ...], lines: list[str]) -> None:
    """Append a table to `lines`. Plain keys come first, because keys after a header would belong to that header."""
    nested = {key: value for key, value in table.items() if _has_header(value, path)}
    lines += [f"{toml_key(key)} = {toml_text(value)}" for key, value in table.items() if key not in nested]
    for key, value in nested.items():
        child_path = (*path, key)
        name = ".".join(toml_key(part) for part in child_path)
        for item in value if isinstance(value, list) else [value]:
            if isinstance(value, list):
                lines += ["", f"[[{name}]]"]
            elif not item or not all(_has_header(inner, child_path) for inner in item.values()):
                lines += ["", f"[{name}]"]
            _write(item, child_path, lines)


def _has_header(value: object, path: tuple[str, ...]) -> bool:
    if path and path[0] == "faults":
        return False
    is_list = isinstance(value, list) and bool(value) and all(isinstance(item, dict) for item in value)
    return len(path) < 2 and (isinstance(value, dict) or is_list)
