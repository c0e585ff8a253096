"""Validates the JSON output of commands against the published schema."""

import json
from pathlib import Path

import jsonschema

SCHEMA = json.loads((Path(__file__).parents[2] / "schemas" / "commands.schema.json").read_text(encoding="utf-8"))


def schema_errors(definition, document):
    """Return how a document violates one of the definitions in the schema."""
    validator = jsonschema.Draft202012Validator({"$ref": f"#/$defs/{definition}", "$defs": SCHEMA["$defs"]})
    return [f"{list(error.path)}: {error.message}" for error in validator.iter_errors(document)]
