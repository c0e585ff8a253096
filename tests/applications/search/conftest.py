"""These tests need Dask as those of the other searches do."""

from tests.search.conftest import distributed  # noqa: F401 - a fixture.
