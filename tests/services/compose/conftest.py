"""Compose reads each file, and comes with the private engine."""

from tests.services.containers.conftest import private_engine  # noqa: F401 - a fixture.
