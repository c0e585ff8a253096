"""These tests store runs as those of the other reports do."""

from tests.reports.conftest import store  # noqa: F401 - a fixture.
