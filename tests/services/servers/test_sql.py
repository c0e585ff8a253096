"""Which database errors make a transaction failed, and which make it indeterminate.

SQLite stands in for a server. If the rollback after an error fails too, the connection counts as lost.
"""

import sqlite3
from contextlib import closing

import pytest

from chaosctl.services.adapter.driver import Instructions, ServerRecipe, SystemDriver
from chaosctl.services.servers.system import Indeterminate, Rejected, ServerNode

READ = {"type": "read", "msg_id": 1}

DESCRIPTION = f"""
from chaosctl.services.servers.sql import SqlSystem
from {__name__} import FlakyConnection

class Flaky(SqlSystem):
    ports = (1,)

    def connect(self):
        return FlakyConnection()
"""
"""A user's file that describes the system."""


class FlakyConnection(sqlite3.Connection):
    """Raises at the `failing_steps`. A new connection works again, as after a restart of the server."""

    failing_steps: frozenset[str] = frozenset()

    def __init__(self):
        super().__init__(":memory:")
        FlakyConnection.failing_steps = frozenset()
        self.execute("CREATE TABLE elements (element int)")

    def cursor(self):
        self._raise_if_failing("statement")
        return closing(super().cursor())

    def commit(self):
        self._raise_if_failing("commit")
        super().commit()

    def rollback(self):
        self._raise_if_failing("rollback")
        super().rollback()

    def _raise_if_failing(self, step):
        if step in self.failing_steps:
            raise sqlite3.OperationalError(step)


@pytest.fixture
def driver(tmp_path):
    """Return a driver that already has a working connection."""
    file = tmp_path / "flaky.py"
    file.write_text(DESCRIPTION)
    node = ServerNode(name="n1", names=["n1"], folder=str(tmp_path), listening={}, addresses={})
    driver = SystemDriver(
        Instructions(ServerRecipe(str(file), options={}), node=node, namespaces=[], start_timeout=1, timeout=1)
    )
    assert driver.perform(READ) == []
    return driver


@pytest.mark.parametrize("step", ["statement", "commit"])
def test_an_error_on_a_working_connection_is_a_definite_failure(driver, step):
    FlakyConnection.failing_steps = frozenset({step})
    with pytest.raises(Rejected):
        driver.perform(READ)


@pytest.mark.parametrize(("step", "error"), [("statement", Rejected), ("commit", Indeterminate)])
def test_a_lost_connection_is_indeterminate_only_during_the_commit_and_is_replaced(driver, step, error):
    FlakyConnection.failing_steps = frozenset({step, "rollback"})
    with pytest.raises(error):
        driver.perform(READ)

    assert driver.perform(READ) == []
