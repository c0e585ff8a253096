"""Statements that only MariaDB has are labelled with the tables that they write."""

import pytest

from chaosctl.services.traffic import sql


@pytest.mark.parametrize(
    ("query", "label", "writes"),
    [
        ("SET STATEMENT max_statement_time=5, sql_mode='FOR' FOR UPDATE a SET x = 1", "UPDATE a", "a"),
        ("set statement max_statement_time=0.5 for select x from a for update", "SELECT a FOR UPDATE", ""),
        ("delete o1_0 from orders o1_0 where x = 1", "DELETE orders", "orders"),
        ("DELETE LOW_PRIORITY QUICK `y` FROM a x JOIN b AS y USING (id)", "DELETE b", "b"),
        ("DELETE x.*, b FROM (a x JOIN b)", "DELETE a, DELETE b", "a b"),
        ("DELETE FROM x, y USING a x, b y, c", "DELETE a, DELETE b", "a b"),
        ("DELETE FROM a WHERE id IN (SELECT id FROM b a)", "DELETE a", "a"),
    ],
)
def test_neither_settings_nor_an_alias_hide_a_table(query, label, writes):
    (statement,) = sql.scan(query.encode(), sql.MARIADB)
    assert (statement.label, statement.writes, statement.may_write) == (label, set(writes.split()), bool(writes))
