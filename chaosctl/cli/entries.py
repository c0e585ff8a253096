"""Collects the entries of `chaosctl list` from docstrings and declarations.

An entry is the JSON object that `list --json` prints. The terminal output and docs/reference.md are rendered from it.
"""

import inspect
from collections.abc import Callable, Iterable
from typing import Any

import msgspec
import tomli

from chaosctl.catalogue import (
    catalogue,
    load_check,
    load_fault,
    load_metric,
    load_pattern,
    load_workload,
    patterns_by_group,
)
from chaosctl.experiment import library
from chaosctl.experiment.docstrings import key_docstrings, option_docstrings
from chaosctl.experiment.model import FaultTable
from chaosctl.experiment.type_hints import is_duration
from chaosctl.experiment.values import duration_text, toml_text
from chaosctl.node.pattern import Pattern
from chaosctl.node.vocabulary import disk_points, event_names, message_types
from chaosctl.systems.system import load_system

Entry = dict[str, Any]


def entries(kind: str) -> list[Entry]:
    """Return all entries of a kind, such as "faults". Each has `name`, `text`, and keys specific to the kind."""
    known = catalogue()
    sources: dict[str, tuple[Iterable[str], Callable[[str], Entry]]] = {
        "experiments": (library.names(), _experiment),
        "patterns": (known.patterns, _pattern),
        "systems": (known.systems, _system),
        "workloads": (known.workloads, _workload),
        "faults": (known.faults, _fault),
        "checks": (known.checks, _check),
        "metrics": (known.metrics(), _metric),
    }
    names, describe = sources[kind]
    return [{"name": name, **describe(name)} for name in names]


def details(kind: str, name: str) -> Entry:
    """Return the extra keys for the page of a single pattern or fault. They are too slow to compute for a list."""
    if kind == "patterns":
        return {"when": _triggers(load_pattern(name))}
    if kind == "faults":
        common = {key: meaning for key, meaning in key_docstrings(FaultTable).items() if key != "kind"}
        return {"common": common, "example": _example_command(name)}
    return {}


def _example_command(fault_kind: str) -> str:
    """Return a command that shows a built-in experiment with this fault, or "" if there is none."""
    for experiment in library.names():
        if any(fault["kind"] == fault_kind for fault in _read(experiment).get("faults", ())):
            return f"chaosctl validate {experiment}"
    return ""


def _pattern(name: str) -> Entry:
    pattern = load_pattern(name)
    _, _, details = (inspect.getdoc(pattern.options) or "").partition("\n\n")
    return {
        "text": f"{pattern.summary}\n\n{details}".rstrip(),
        "group": next(group for group, names in patterns_by_group().items() if pattern.name in names),
        "roles": list(pattern.roles),
        "workloads": list(pattern.workloads),
        "checks": list(pattern.checks),
        "options": _options(pattern.options),
        "broken": {
            name: (inspect.getdoc(variant) or "").partition("\n")[0] for name, variant in pattern.broken.items()
        },
    }


def _triggers(pattern: Pattern) -> dict[str, list[str]]:
    """Return what a `when` can wait for: messages, events, and points at which a role writes to disk."""
    roles = tuple(pattern.roles.values())
    points = [f"{role}.{point}" for role, kind in pattern.roles.items() for point in disk_points(kind)]
    return {"message": list(message_types(roles)), "event": list(event_names(roles)), "point": points}


def _system(name: str) -> Entry:
    system = load_system(name)
    missing = system.missing()
    status = f"Not installed. Run: {missing}\n\n" if missing else f"Version {system.version()}. "
    return {
        "text": f"{status}{inspect.getdoc(system)}",
        "workloads": list(system.workloads),
        "options": _options(system.Options),
    }


def _workload(name: str) -> Entry:
    workload = load_workload(name)
    return {
        "text": inspect.getdoc(workload) or "",
        "operations": list(workload.operations),
        "options": _options(workload.Options),
    }


def _fault(name: str) -> Entry:
    kind = load_fault(name)
    own = [field.alias or key for key, field in kind.model_fields.items() if key not in FaultTable.model_fields]
    descriptions = key_docstrings(kind)
    return {"text": inspect.getdoc(kind) or "", "keys": {key: descriptions.get(key, "") for key in own}}


def _check(name: str) -> Entry:
    return {"text": inspect.getdoc(load_check(name)) or ""}


def _metric(name: str) -> Entry:
    metric = load_metric(name)
    return {
        "text": inspect.getdoc(metric) or "",
        "unit": metric.unit,
        "better": metric.better,
        "dimensions": list(metric.dimensions),
    }


def _experiment(name: str) -> Entry:
    """Describe a built-in experiment without validating its file."""
    data = _read(name)
    return {
        "text": str(data.get("description", "")),
        "pattern": str(data.get("system", {}).get("pattern", "")),
        "start": library.is_start(name),
    }


def _read(name: str) -> dict[str, Any]:
    return tomli.loads((library.folder() / f"{name}.toml").read_text(encoding="utf-8"))


def _options(options: type[msgspec.Struct]) -> dict[str, dict[str, str]]:
    """Return the default, in TOML syntax, and the description of each option of a struct."""
    descriptions = option_docstrings(options)
    return {
        field.name: {"default": _default(field), "meaning": descriptions[field.name]}
        for field in msgspec.structs.fields(options)
    }


def _default(field: msgspec.structs.FieldInfo) -> str:
    default = field.default_factory() if field.default_factory is not msgspec.NODEFAULT else field.default
    if default is None or default is msgspec.NODEFAULT:
        return "no default"
    return duration_text(default) if isinstance(default, float) and is_duration(field.type) else toml_text(default)
