"""The experiment gets the databases of a Compose file, and none of its secrets."""

from pathlib import Path

import pytest
import tomli

from chaosctl.services.compose.project import ComposeProject, ComposeService
from chaosctl.services.openapi import databases
from tests.services.openapi.documents import notes, write_for

SERVERS = {
    "db": {"image": "postgres:16", "environment": {"POSTGRES_USER": "shop", "POSTGRES_PASSWORD": "hunter2"}},
    "cache": {"image": "redis:7"},
}


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        (
            {"DB": "postgresql+asyncpg://shop:hunter2@db:5432/shop", "CACHE": "redis://cache/1", "KEY": "hunter2"},
            {"DB": "postgresql+asyncpg://app@{db:5432}/app", "CACHE": "redis://{cache:6379}/1"},
        ),
        (
            {"PGHOST": "db", "PGUSER": "shop", "PGPASSWORD": "hunter2", "CACHE": "cache:6379"},
            {"PGHOST": "{db:5432|host}", "PGPORT": "{db:5432|port}", "PGUSER": "app", "PGPASSWORD": "app"}
            | {"CACHE": "{cache:6379}"},
        ),
        ({}, {"DATABASE_URL": "postgresql://app@{db:5432}/app", "REDIS_URL": "redis://{cache:6379}"}),
    ],
)
def test_the_variables_of_the_api_lead_to_the_servers_of_the_run(given, expected, monkeypatch):
    settings = SERVERS | {"web": {"image": "shop", "environment": given}}
    project = ComposeProject({name: ComposeService(name, each, []) for name, each in settings.items()}, {})
    monkeypatch.setattr(databases, "read_project", lambda *_: project)  # It needs Compose.

    written = write_for(notes(), compose=Path("compose.yaml"))
    system = tomli.loads(written.text)["system"]
    assert system["environment"] == expected
    assert [service.get("kind") for service in system["services"].values()] == ["postgresql", "redis", None]
    assert written.service["replicas"] == 2
    assert "hunter2" not in written.text


def test_without_compose_the_file_says_that_it_lacks_the_databases(monkeypatch):
    monkeypatch.setenv("PATH", "")
    assert "No database was taken" in write_for(notes(), compose=Path("compose.yaml")).guesses
