"""schemas/commands.schema.json describes the output of `explore --json` for an application."""

import pytest

from chaosctl.applications.records.exploration import ApplicationExploration, Finding, TriedRequest
from tests.cli.json_schema import SCHEMA


@pytest.mark.parametrize(
    ("name", "record"), [("Exploration", ApplicationExploration), ("Finding", Finding), ("TriedRequest", TriedRequest)]
)
def test_the_schema_has_the_fields_of_an_exploration(name, record):
    assert SCHEMA["$defs"][name]["properties"].keys() - {"schema"} == set(record.__struct_fields__)
