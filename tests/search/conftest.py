"""The fixtures that decide where the jobs of a search run."""

import pytest

from chaosctl.search.pool.local import Pool


@pytest.fixture(scope="session")
def distributed():
    """The module. It is imported only for the tests that need it, because that takes half a second."""
    return pytest.importorskip("distributed", reason="the extra `cluster` is not installed")


@pytest.fixture
def without_workers(monkeypatch):
    """Run the jobs of every pool in this process, which is quicker than starting workers."""
    monkeypatch.setattr(Pool, "run", lambda pool, jobs, _seconds=None: ((job, pool._work(job)) for job in jobs))
