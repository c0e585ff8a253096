"""These tests share the private engine with those of services."""

from tests.services.containers.conftest import private_engine  # noqa: F401 - a fixture.
