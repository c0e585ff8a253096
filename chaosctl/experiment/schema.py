"""Generates the JSON Schema (2020-12) of experiment files, which editors use for completion and validation.

It is weaker than `chaosctl validate`: a schema cannot check references, such as a target that names an unknown role.
"""

from collections.abc import Iterable
from typing import Any

from pydantic import BaseModel, TypeAdapter
from pydantic.json_schema import JsonSchemaMode, models_json_schema

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.docstrings import key_docstrings
from chaosctl.experiment.model import (
    DISTRIBUTIONS,
    Action,
    Disk,
    EffectQuery,
    Expect,
    Experiment,
    FaultTable,
    Latency,
    LinkRule,
    Match,
    Network,
    Query,
    Request,
    Service,
    Step,
    System,
    Threshold,
    When,
    Workload,
)
from chaosctl.experiment.values import Duration

Schema = dict[str, Any]
"""A JSON Schema, or a part of one."""

REFERENCE = "#/$defs/{model}"

TABLES = (System, Service, Request, Network, LinkRule, Disk, Workload, Step, When, Match, Expect, Threshold)
APPLICATION_TABLES = (Action, Query, EffectQuery)

OWN_FILE = {"type": "string", "pattern": r"\.py$"}
OWN_FAULT = {"type": "object", "properties": {"kind": OWN_FILE}, "required": ["kind"]}


def schema(catalogue: Catalogue) -> Schema:
    """Return the schema, with the catalogue's names as the valid patterns, faults, workloads and metrics."""
    faults = {name: catalogue.fault(name) for name in catalogue.faults}
    models: list[type[BaseModel]] = [Experiment, *TABLES, *APPLICATION_TABLES, FaultTable, *faults.values()]
    models += [Latency, *DISTRIBUTIONS.values()]
    definitions, name_of = _generate(models)

    # Faults and latencies become tagged unions.
    for name, model in faults.items():
        _require_tag(definitions[name_of[model]], "kind", name)
    for name, distribution in DISTRIBUTIONS.items():
        _require_tag(definitions[name_of[distribution]], "distribution", name)
    fault_names = [name_of[model] for model in faults.values()]
    latency_names = [name_of[model] for model in DISTRIBUTIONS.values()]
    definitions[name_of[FaultTable]] = _one_of(fault_names, or_else=OWN_FAULT)
    definitions[name_of[Latency]] = _one_of(latency_names, or_else=TypeAdapter(Duration).json_schema())

    _add_valid_values({model: definitions[name_of[model]]["properties"] for model in TABLES}, catalogue)
    for table, name in name_of.items():
        if properties := definitions[name].get("properties"):  # Unions have none.
            for key, text in key_docstrings(table).items():
                properties[key]["description"] = text

    experiment = definitions.pop(name_of[Experiment])
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "chaosctl experiment",
        **{key: value for key, value in experiment.items() if key != "title"},
        "$defs": dict(sorted(definitions.items())),
    }


def _generate(models: list[type[BaseModel]]) -> tuple[dict[str, Schema], dict[type[BaseModel], str]]:
    """Return pydantic's definitions by name, and the name that it gave to each model."""
    inputs: list[tuple[type[BaseModel], JsonSchemaMode]] = [(model, "validation") for model in models]
    references, generated = models_json_schema(inputs, ref_template=REFERENCE)
    names = {model: references[model, mode]["$ref"].removeprefix("#/$defs/") for model, mode in inputs}
    return _without_defaults(generated["$defs"]), names


def _add_valid_values(properties: dict[type[BaseModel], Schema], catalogue: Catalogue) -> None:
    """Let editors offer the catalogue's names where the model accepts any string, and allow units in thresholds."""
    properties[System]["pattern"] = _name_or_file(catalogue.patterns)
    properties[Workload]["kind"] = _name_or_file(catalogue.workloads)
    properties[Threshold]["metric"] = _name_or_file(catalogue.metrics())
    for key in ("min", "max"):
        properties[Threshold][key] = {"type": ["number", "string"]}
    for key in ("checks", "violates"):
        check = {"anyOf": [{"enum": list(catalogue.checks)}, {"type": "string"}]}
        properties[Expect][key] = {"type": "array", "items": check}


def _name_or_file(names: Iterable[str]) -> Schema:
    return {"anyOf": [{"enum": list(names)}, OWN_FILE]}


def _require_tag(table: Schema, key: str, value: str) -> None:
    """Make `key` a required constant that identifies the table within its union."""
    table["properties"][key] = {"const": value}
    table["required"] = sorted({*table.get("required", ()), key})


def _one_of(names: list[str], or_else: Schema) -> Schema:
    """Return the union of the named definitions and one more schema."""
    references = [{"$ref": REFERENCE.format(model=name)} for name in dict.fromkeys(names)]
    return {"oneOf": [*references, or_else]}


def _without_defaults(node: Any) -> Any:
    """Remove all defaults. They give durations as plain numbers, which are invalid in a file."""
    if isinstance(node, dict):
        return {key: _without_defaults(value) for key, value in node.items() if key != "default"}
    return [_without_defaults(item) for item in node] if isinstance(node, list) else node
