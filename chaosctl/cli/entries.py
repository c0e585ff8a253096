"""What `chaosctl list` shows of each name: docstrings, and what a pattern, fault or metric declares of itself."""

import inspect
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
from chaosctl.checkers import CHECKS
from chaosctl.experiment import library
from chaosctl.experiment.meanings import meanings, option_meanings
from chaosctl.experiment.model import FaultTable
from chaosctl.experiment.type_hints import is_duration
from chaosctl.experiment.values import duration_text, toml_text
from chaosctl.metrics import METRICS
from chaosctl.node.pattern import Pattern
from chaosctl.node.vocabulary import disk_points, event_names, message_types
from chaosctl.systems.system import load_system


def entries(kind: str) -> list[dict[str, Any]]:
    """Return the rows of patterns, workloads, faults, checks, figures or experiments: name, text, and more by kind."""
    known = catalogue()
    if kind == "experiments":
        return [_experiment(name) for name in library.names()]
    describe = {
        "patterns": lambda name: _pattern(load_pattern(name)),
        "systems": _system,
        "workloads": _workload,
        "faults": _fault,
        "checks": lambda name: {"text": inspect.getdoc(load_check(name)) or ""},
        "metrics": _figure,
    }[kind]
    names = {"checks": tuple(CHECKS), "metrics": tuple(METRICS)}.get(kind) or getattr(known, kind)
    return [{"name": name, **describe(name)} for name in names]


def _pattern(pattern: Pattern) -> dict[str, Any]:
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


def details(kind: str, name: str) -> dict[str, Any]:
    """Return what only the page of one pattern or fault shows, because it takes a while to find."""
    if kind == "patterns":
        return {"when": _triggers(load_pattern(name))}
    if kind == "faults":
        common = {key: said for key, said in meanings(FaultTable).items() if key != "kind"}
        users = (
            each for each in library.names() if any(fault["kind"] == name for fault in _read(each).get("faults", ()))
        )
        example = next(users, None)
        return {"common": common, "example": f"chaosctl validate {example}" if example else ""}
    return {}


def _triggers(pattern: Pattern) -> dict[str, list[str]]:
    """Return what a `when` can wait for: messages, events, and points at which a role writes to disk."""
    roles = tuple(pattern.roles.values())
    points = [f"{role}.{point}" for role, kind in pattern.roles.items() for point in disk_points(kind)]
    return {"message": list(message_types(roles)), "event": list(event_names(roles)), "point": points}


def _system(name: str) -> dict[str, Any]:
    system = load_system(name)
    missing = system.missing()
    found = f"Not installed. Run: {missing}\n\n" if missing else f"Version {system.version()}. "
    return {
        "text": f"{found}{inspect.getdoc(system)}",
        "workloads": list(system.workloads),
        "options": _options(system.Options),
    }


def _workload(name: str) -> dict[str, Any]:
    workload = load_workload(name)
    return {
        "text": inspect.getdoc(workload) or "",
        "operations": list(workload.operations),
        "options": _options(workload.Options),
    }


def _fault(name: str) -> dict[str, Any]:
    kind = load_fault(name)
    own = [field.alias or key for key, field in kind.model_fields.items() if key not in FaultTable.model_fields]
    said = meanings(kind)
    return {"text": inspect.getdoc(kind) or "", "keys": {shown: said.get(shown, "") for shown in own}}


def _figure(name: str) -> dict[str, Any]:
    figure = load_metric(name)
    return {
        "text": inspect.getdoc(figure) or "",
        "unit": figure.unit,
        "better": figure.better,
        "dimensions": list(figure.dimensions),
    }


def _experiment(name: str) -> dict[str, Any]:
    """Return the description of a built-in experiment; the file is not validated for it."""
    data = _read(name)
    return {
        "name": name,
        "text": str(data.get("description", "")),
        "pattern": str(data.get("system", {}).get("pattern", "")),
        "start": library.is_start(name),
    }


def _read(name: str) -> dict[str, Any]:
    return tomli.loads((library.folder() / f"{name}.toml").read_text(encoding="utf-8"))


def _options(options: Any) -> dict[str, dict[str, str]]:
    """Return the options of a pattern or workload, each with its default as a file writes it, and what it means."""
    said = option_meanings(options)
    return {
        field.name: {"default": _default(field), "meaning": said[field.name]}
        for field in msgspec.structs.fields(options)
    }


def _default(field: Any) -> str:
    default = field.default_factory() if field.default_factory is not msgspec.NODEFAULT else field.default
    if default is None or default is msgspec.NODEFAULT:
        return "no default"
    return duration_text(default) if isinstance(default, float) and is_duration(field.type) else toml_text(default)
