"""Generates the JSON Schema (2020-12) of experiment files, which editors use for completion and validation.

It is weaker than `chaosctl validate`: a schema cannot check references, such as a target that names an unknown role.
"""

from collections.abc import Iterable
from typing import Any

from pydantic import BaseModel, TypeAdapter
from pydantic.json_schema import JsonSchemaMode, models_json_schema

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.model import (
    DISTRIBUTIONS,
    CpuTable,
    DiskTable,
    EffectQuery,
    ExpectTable,
    Experiment,
    FaultTable,
    Latency,
    LinkRule,
    Match,
    NetworkTable,
    OperationTable,
    QueryTable,
    RequestTable,
    ScriptStep,
    ServiceTable,
    Stage,
    SystemTable,
    Threshold,
    VerifyTable,
    When,
    WorkloadTable,
)
from chaosctl.experiment.toml.docstrings import key_docstrings
from chaosctl.experiment.values import ALLOWS_PERCENTAGE, PERCENTAGE_SCHEMA, Duration

Schema = dict[str, Any]
"""A JSON Schema, or a part of one."""

REFERENCE_TEMPLATE = "#/$defs/{model}"

TABLES = (
    SystemTable,
    ServiceTable,
    RequestTable,
    NetworkTable,
    LinkRule,
    DiskTable,
    CpuTable,
    WorkloadTable,
    Stage,
    ScriptStep,
    When,
    Match,
    ExpectTable,
    Threshold,
    VerifyTable,
)
"""The nested tables of a file, except for faults, latencies and those of an application."""

APPLICATION_TABLES = (OperationTable, QueryTable, EffectQuery)

# In place of a built-in name, a file may name one of the user's Python files. Such a fault may have any keys.
OWN_FILE_SCHEMA = {"type": "string", "pattern": r"\.py$"}
OWN_FAULT_SCHEMA = {"type": "object", "properties": {"kind": OWN_FILE_SCHEMA}, "required": ["kind"]}


def schema(catalogue: Catalogue) -> Schema:
    """Return the schema, with the catalogue's names as the valid patterns, faults, workloads and metrics."""
    faults = {name: catalogue.load_fault(name) for name in catalogue.faults}
    models: list[type[BaseModel]] = [Experiment, *TABLES, *APPLICATION_TABLES, FaultTable, *faults.values()]
    models += [Latency, *DISTRIBUTIONS.values()]
    definitions, name_of = _generate_definitions(models)

    # The model declares only the base classes of faults and latencies, so pydantic knows no alternatives. We replace
    # each base class by the union of its subclasses. An editor picks the subclass by its `kind` or `distribution`.
    for kind, fault in faults.items():
        _require_tag(definitions[name_of[fault]], "kind", kind)
    for name, distribution in DISTRIBUTIONS.items():
        _require_tag(definitions[name_of[distribution]], "distribution", name)
    fault_names = [name_of[model] for model in faults.values()]
    latency_names = [name_of[model] for model in DISTRIBUTIONS.values()]
    definitions[name_of[FaultTable]] = _one_of(fault_names, or_else=OWN_FAULT_SCHEMA)
    definitions[name_of[Latency]] = _one_of(latency_names, or_else=TypeAdapter(Duration).json_schema())

    # Editors offer the valid names, and show the docstring of each key.
    _add_valid_values({model: definitions[name_of[model]]["properties"] for model in TABLES}, catalogue)
    for model, name in name_of.items():
        _allow_percentages(definitions[name], model)
        _add_descriptions(definitions[name], model)

    experiment = definitions.pop(name_of[Experiment])  # The root is the schema itself, and not one of its `$defs`.
    del experiment["required"]  # `name` and `duration` have defaults, and a file of trials inherits `system`.
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "chaosctl experiment",
        **{key: value for key, value in experiment.items() if key != "title"},
        "$defs": dict(sorted(definitions.items())),
    }


def _generate_definitions(models: list[type[BaseModel]]) -> tuple[dict[str, Schema], dict[type[BaseModel], str]]:
    """Return pydantic's definitions by name, and the name that it gave to each model."""
    inputs: list[tuple[type[BaseModel], JsonSchemaMode]] = [(model, "validation") for model in models]
    references, generated = models_json_schema(inputs, ref_template=REFERENCE_TEMPLATE)
    names = {model: references[model, mode]["$ref"].removeprefix("#/$defs/") for model, mode in inputs}
    return _without_defaults(generated["$defs"]), names


def _add_valid_values(properties: dict[type[BaseModel], Schema], catalogue: Catalogue) -> None:
    """Let editors offer the catalogue's names where the model accepts any string, and allow what loading converts."""
    properties[ServiceTable]["files"] = {"type": "object", "additionalProperties": {"type": ["string", "object"]}}
    properties[SystemTable]["pattern"] = _name_or_file(catalogue.patterns)
    properties[WorkloadTable]["kind"] = _name_or_file(catalogue.workloads)
    properties[Threshold]["metric"] = _name_or_file(catalogue.dimensions_by_metric())
    for key in ("min", "max"):
        properties[Threshold][key] = {"type": ["number", "string"]}
    for key in ("checks", "violates"):
        # Any string is valid. The enum is there so that editors offer the built-in names.
        check = {"anyOf": [{"enum": list(catalogue.checks)}, {"type": "string"}]}
        properties[ExpectTable][key] = {"type": "array", "items": check}


def _allow_percentages(definition: Schema, model: type[BaseModel]) -> None:
    for key, field in model.model_fields.items():
        if ALLOWS_PERCENTAGE in field.metadata:
            definition["properties"][key] = {"anyOf": [definition["properties"][key], PERCENTAGE_SCHEMA]}


def _add_descriptions(definition: Schema, model: type[BaseModel]) -> None:
    if properties := definition.get("properties"):  # Unions have none.
        for key, text in key_docstrings(model).items():
            properties[key]["description"] = text


def _name_or_file(names: Iterable[str]) -> Schema:
    return {"anyOf": [{"enum": list(names)}, OWN_FILE_SCHEMA]}


def _require_tag(table: Schema, key: str, value: str) -> None:
    """Make `key` a required constant that identifies the table within its union."""
    table["properties"][key] = {"const": value}
    table["required"] = sorted({*table.get("required", ()), key})


def _one_of(names: list[str], or_else: Schema) -> Schema:
    """Return the union of the named definitions and one more schema."""
    references = [{"$ref": REFERENCE_TEMPLATE.format(model=name)} for name in dict.fromkeys(names)]
    return {"oneOf": [*references, or_else]}


def _without_defaults(node: Any) -> Any:
    """Remove all defaults. They give durations as plain numbers, which are invalid in a file."""
    if isinstance(node, dict):
        return {key: _without_defaults(value) for key, value in node.items() if key != "default"}
    return [_without_defaults(item) for item in node] if isinstance(node, list) else node
