"""Which database errors make a transaction failed, and which make it indeterminate.

SQLite stands in for a server. A failing rollback stands for a lost connection. DESCRIPTION is a user's file
that describes this system.
"""

import sqlite3
from contextlib import closing

import pytest

from chaosctl.adapter.driver import Instructions, SystemDriver
from chaosctl.systems.system import Indeterminate, Node, Refused

DESCRIPTION = f"""
from chaosctl.systems.sql import SqlSystem
from {__name__} import Connection

class Fake(SqlSystem):
    ports = (1,)
    connect = lambda self: Connection()
"""


class Connection(sqlite3.Connection):
    """Fails at the steps in `fails`; each new connection empties it, as after a restart of the server."""

    fails: frozenset[str] = frozenset()

    def __init__(self):
        super().__init__(":memory:")
        Connection.fails = frozenset()
        self.execute("CREATE TABLE elements (element int)")

    def cursor(self):
        self._fail("work")
        return closing(super().cursor())

    def commit(self):
        self._fail("commit")
        super().commit()

    def rollback(self):
        self._fail("rollback")
        super().rollback()

    def _fail(self, step):
        if step in self.fails:
            raise sqlite3.OperationalError(step)


@pytest.mark.parametrize(
    ("fails", "raised"),
    [
        ({"work"}, Refused),
        ({"commit"}, Refused),
        ({"work", "rollback"}, Refused),
        ({"commit", "rollback"}, Indeterminate),
    ],
)
def test_only_a_disconnect_during_commit_is_indeterminate(tmp_path, fails, raised):
    (tmp_path / "fake.py").write_text(DESCRIPTION)
    node = Node("n1", ["n1"], str(tmp_path), {}, {})
    fake = SystemDriver(Instructions(str(tmp_path / "fake.py"), {}, node, [], 1, 1))
    assert fake.do({"type": "read", "msg_id": 1}) == []
    Connection.fails = frozenset(fails)
    with pytest.raises(raised):
        fake.do({"type": "read", "msg_id": 2})
    if "rollback" in fails:
        assert fake.do({"type": "read", "msg_id": 3}) == []  # Through a new connection.
