"""Finds the Python files that an experiment names, such as `pattern = "chain.py"`.

The loader first calls `read_own_code`, which reads the files. It then calls `with_own_names`, which adds them to the
catalogue of valid names, so that validation accepts "chain.py" as it accepts "raft".

The name stays "chain.py", and does not become an absolute path. Results contain these names, and results from different
checkouts must be comparable. Only the key `code_folder` of a loaded experiment says where the files are.
"""

import inspect
import os
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Any

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.suggestions import similar_name, unknown_name_text
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.values import TomlTable, children
from chaosctl.node.pattern import Pattern
from chaosctl.node.variables import records_variables
from chaosctl.support.error_messages import place_of
from chaosctl.support.user_code import UserCode, is_user_file

NO_FILE = "<text>"
"""The file name of an experiment that was given as text."""

# The keys whose value may be a Python file. `*` stands for all items of a list or table.
PATTERN_KEYS = ("system.pattern",)
FAULT_KEYS = ("faults.*.kind",)
WORKLOAD_KEYS = ("workload.kind",)
CHECK_KEYS = ("expect.checks.*", "expect.violates.*")
METRIC_KEYS = ("highlight.*", "expect.thresholds.*.metric")
ALL_KEYS = (*PATTERN_KEYS, *FAULT_KEYS, *WORKLOAD_KEYS, *CHECK_KEYS, *METRIC_KEYS, "swarm.*.*")


def read_own_code(data: TomlTable, subject_keys: Sequence[str], diagnostics: Diagnostics) -> UserCode:
    """Read the files that the raw TOML names. Raises BadInput if one is missing.

    `subject_keys` are the further keys at which the subject's model may name one. In `data`, this makes the names at
    those keys absolute, and sets `code_folder`.
    """
    files = _files_at(data, (*ALL_KEYS, *subject_keys))
    if not files:
        folder = data.get("code_folder")
        # chaosctl writes an absolute folder into saved files, and `--set` may have replaced the only Python file.
        if isinstance(folder, str) and not os.path.isabs(folder) and not diagnostics.override_by_path:
            diagnostics.add(
                ("code_folder",), "has no effect, because the experiment names no Python file.", at_key=True
            )
        return UserCode()
    folder = _code_folder(data, diagnostics.file, list(files.values()))
    data["code_folder"] = str(folder)

    for path, name in _files_at(data, subject_keys).items():
        # The process beside each node loads this file, and has no `code_folder`.
        file = folder / name if os.path.isfile(folder / name) else Path(name)
        files[path] = str(file.absolute())
        *steps, key = path
        table: Any = data
        for step in steps:
            table = table[step]
        table[key] = files[path]

    code = UserCode.read(folder, files.values())
    for path, name in files.items():
        if not code.has(name):
            closest = similar_name(name, [file.name for file in folder.glob("*.py")])
            hint = f' Did you mean "{closest}"?' if closest else ""
            diagnostics.add(path, f"no such file: {folder / name}.{hint}")
    diagnostics.raise_if_any()
    return code


def with_own_names(catalogue: Catalogue, data: TomlTable, diagnostics: Diagnostics) -> Catalogue:
    """Return the catalogue with the files that the raw TOML names. Raises BadInput if one cannot be loaded."""
    patterns = _files_at(data, PATTERN_KEYS)
    checks = list(_files_at(data, CHECK_KEYS).values())
    for path, name in patterns.items():
        for problem in _declaration_errors(name, catalogue):
            diagnostics.add(path, f"{name}: {problem}")
        checks += filter(is_user_file, _declared_checks(catalogue.load_pattern(name)))
    diagnostics.raise_if_any()
    invariants = [each for name in patterns.values() for each in catalogue.load_pattern(name).invariants_by_name]

    for name in checks:
        catalogue.load_check(name)  # Report its errors now, and not after the run.

    dimensions = catalogue.dimensions_by_metric()
    if own_metrics := _files_at(data, METRIC_KEYS):
        # The catalogue's mapping can look up a user's file, but does not list it. A plain dict lists these too.
        dimensions = {name: dimensions[name] for name in (*dimensions, *own_metrics.values())}
    return replace(
        catalogue,
        patterns=(*catalogue.patterns, *patterns.values()),
        faults=(*catalogue.faults, *_files_at(data, FAULT_KEYS).values()),
        workloads=(*catalogue.workloads, *_files_at(data, WORKLOAD_KEYS).values()),
        checks=(*catalogue.checks, *checks, *invariants),
        dimensions_by_metric=lambda: dimensions,
    )


def _declared_checks(pattern: Pattern) -> list[str]:
    return list(chain(pattern.checks, *pattern.checks_by_workload.values()))


def _declaration_errors(file: str, catalogue: Catalogue) -> Iterator[str]:
    """Yield the errors in the workloads, checks and invariants that the user's pattern declares."""
    pattern = catalogue.load_pattern(file)
    yield from _name_errors("workload", pattern.workloads, catalogue.workloads)
    yield from _name_errors("check", _declared_checks(pattern), catalogue.all_checks)
    yield from _invariant_errors(pattern, catalogue.all_checks)


def _invariant_errors(pattern: Pattern, check_names: Sequence[str]) -> Iterator[str]:
    invariants: object = pattern.invariants
    if not isinstance(invariants, tuple | list) or not all(map(_is_named_function, invariants)):
        yield "`invariants` must be a tuple of functions with `def` and one argument, such as (one_leader,)."
        return
    for name, invariant in pattern.invariants_by_name.items():
        if name in check_names:
            yield f'{place_of(invariant)}: a built-in check is called "{name}" too. Rename this invariant.'
    for invariant in invariants:
        if invariant not in pattern.invariants_by_name.values():
            yield f"{place_of(invariant)}: another invariant is called {invariant.__name__} too. Rename one of them."
    if invariants and not any(map(records_variables, pattern.roles.values())):
        yield "`invariants` have nothing to read. Give a role the method `variables()`."


def _is_named_function(value: object) -> bool:
    """Return whether a value can be an invariant. A lambda has no name for its check."""
    if not inspect.isfunction(value) or inspect.iscoroutinefunction(value) or not value.__name__.isidentifier():
        return False
    try:
        inspect.signature(value).bind("nodes")
    except TypeError:
        return False
    return True


def _name_errors(noun: str, names: object, known_names: Sequence[str]) -> Iterator[str]:
    """Yield the errors in one declaration. `names` comes from the user's code, so it may have any type."""
    if not names or not isinstance(names, tuple | list):
        yield f'`{noun}s` must be a tuple of at least one name, such as ("{known_names[0]}",).'
        return
    for name in names:
        if name not in known_names and not is_user_file(name):
            yield unknown_name_text(noun, name, known_names)


def _code_folder(data: TomlTable, experiment_file: str, names: Sequence[str]) -> Path:
    """Return the absolute folder of the files."""
    declared_folder = Path(str(data.get("code_folder", ".")))
    experiment_folder = Path(experiment_file).parent.resolve()
    if not declared_folder.is_absolute():
        return (experiment_folder / declared_folder).resolve()
    # chaosctl writes an absolute folder into the experiments that it saves. A user may copy such a file into another
    # checkout, as a regression test. It must then test the code beside it, and not the code at the old path.
    are_files_beside = experiment_file != NO_FILE and all(os.path.isfile(experiment_folder / name) for name in names)
    return experiment_folder if are_files_beside else declared_folder


def _files_at(data: TomlTable, keys: Sequence[str]) -> dict[KeyPath, str]:
    """Return the names of the Python files at these dotted keys, by their paths."""
    files: dict[KeyPath, str] = {}
    for key in keys:
        values = _values_at(data, key.split("."), path=())
        files |= {path: value for path, value in values if is_user_file(value)}
    return files


def _values_at(value: object, parts: Sequence[str], path: KeyPath) -> Iterator[tuple[KeyPath, object]]:
    """Yield each value that the remaining `parts` of a dotted key select within `value`, which is at `path`."""
    if not parts:
        yield path, value
        return
    key_pattern, *rest = parts
    for key, child in children(value):
        if key_pattern in ("*", key):
            yield from _values_at(child, rest, (*path, key))
