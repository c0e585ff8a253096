"""The fixture for tests on a Dask cluster."""

import pytest


@pytest.fixture(scope="session")
def distributed():
    """The module. It is imported only for the tests that need it, because that takes half a second."""
    return pytest.importorskip("distributed", reason="the extra `cluster` is not installed")
