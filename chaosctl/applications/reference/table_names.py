"""Matches the tables and keys that chaosctl reads from a server with their names in the application's messages."""

from collections.abc import Collection, Iterable
from fnmatch import fnmatchcase


def bare_name(table: str) -> str:
    """Return a table as statements name it: without its server, database and schema."""
    return table.rpartition("/")[2].rpartition(".")[2].lower()


def is_among(table: str, names: Collection[str]) -> bool:
    """Return whether a table or Redis key is among `names`, which are spelled as in the application's messages.

    For example, the name "orders" means the table "db/public.orders", and "cart:*" means the key "cart:{id}".
    """
    if table.replace("{id}", "*") in names or table in names:
        return True
    bare_table = bare_name(table)
    for name in names:
        pattern = bare_name(name)
        is_too_wide = pattern.startswith("*")  # The key "cart.*" has the bare name "*", which matches any table.
        if bare_table == pattern or (not is_too_wide and fnmatchcase(bare_table, pattern)):
            return True
    return False


def tables_among(tables: Iterable[str], names: Collection[str]) -> set[str]:
    """Return the tables and keys that one of these names means, by the rules of `is_among`."""
    return {table for table in tables if is_among(table, names)}
