"""Finds the names of tables among the `words` of an SQL statement, which are in upper case.

In `SELECT f(x) FROM a, b JOIN c ON ...`, each function yields the indexes of other words:

    first_source_indexes    a          the label names this one
    read_table_indexes      a, b, c    all that the statement reads
"""

from collections.abc import Iterator
from dataclasses import dataclass

# ruff: noqa: SIM905 - a list of words would take a line for each.

RESERVED_WORDS = frozenset("( ) , SELECT FROM AS VALUES WHERE AND OR NOT IN ANY".split())
"""These are never the name of a table or of a function."""

_WORDS_AFTER_TABLES = frozenset(
    "WHERE GROUP ORDER HAVING LIMIT WINDOW FOR SET RETURNING VALUES WITH THEN INTO CONFLICT DUPLICATE".split()
)


def first_source_indexes(words: list[str]) -> Iterator[int]:
    """Yield the index of the word after each SELECT's FROM. Skip `EXTRACT(x FROM y)` and `IS DISTINCT FROM`."""
    has_select_by_depth = [False]  # For the statement, and for each open bracket.
    for index, word in enumerate(words[:-1]):
        if word == "(":
            has_select_by_depth.append(False)
        elif word == ")" and len(has_select_by_depth) > 1:
            has_select_by_depth.pop()
        elif word == "SELECT":
            has_select_by_depth[-1] = True
        elif word == "FROM" and has_select_by_depth[-1] and not _is_comparison(words, index):
            yield index + 1


def read_table_indexes(words: list[str]) -> Iterator[int]:
    """Yield the index of each table that a statement reads, at any depth."""
    levels = [_Level()]
    is_table_next = False
    for index, word in enumerate(words):
        if word == "(":
            levels.append(_Level(lists_tables=is_table_next))  # As in `FROM (a, b)`.
        elif word == ")":
            if len(levels) > 1:
                levels.pop()
            is_table_next = False
        elif word not in ("ONLY", "LATERAL"):
            is_function = words[index + 1 : index + 2] == ["("]
            if is_table_next and not is_function and word not in RESERVED_WORDS and word != "WITH":
                yield index
            is_table_next = levels[-1].advance(words, index)


def deleted_table_indexes(words: list[str], first_target: int) -> Iterator[int]:
    """Yield the index of each table from which a DELETE removes rows.

    MariaDB allows several targets, which may be aliases: `DELETE o, i.* FROM orders o JOIN items AS i`.
    """
    aliases = _table_indexes_by_alias(words)
    for index in range(first_target, len(words)):
        if index == first_target or words[index - 1] == ",":
            yield aliases.get(words[index].strip("`"), index)
        elif words[index] not in (",", "*"):
            return


def _table_indexes_by_alias(words: list[str]) -> dict[str, int]:
    """Return the tables that a DELETE reads, by the word after each. Aliases of a subquery are not visible outside."""
    tables = set(read_table_indexes(words))
    aliases = {}
    is_subquery_by_depth = [False]
    for index, word in enumerate(words[:-1]):
        if word == "(":
            is_subquery_by_depth.append(is_subquery_by_depth[-1])
        elif word == ")" and len(is_subquery_by_depth) > 1:
            is_subquery_by_depth.pop()
        elif word == "SELECT":
            is_subquery_by_depth[-1] = True
        table_index = index - 1 if word == "AS" else index
        if table_index in tables and not is_subquery_by_depth[-1]:
            aliases[words[index + 1].strip("`")] = table_index
    return aliases


@dataclass
class _Level:
    """The state of the search for tables at one depth of brackets. The statement itself is the outermost level."""

    lists_tables: bool = False
    """Whether we are in a list of tables, such as `FROM a, b`, so that a table follows each comma."""
    is_query: bool = False
    """Whether this level has a verb such as SELECT, so that a table follows FROM. `EXTRACT(x FROM y)` has none."""

    def advance(self, words: list[str], index: int) -> bool:
        """Update the state with the word at `index`, and return whether the next word may be a table that is read."""
        word = words[index]
        if word in ("SELECT", "UPDATE", "DELETE", "MERGE"):
            self.is_query = True
            self.lists_tables = word != "SELECT" and index == 0  # As in `UPDATE a, b` and `MERGE INTO a USING b`.
        elif word == "JOIN" or (word == "FROM" and self.is_query and not _is_comparison(words, index)):
            self.lists_tables = True
            return words[index - 1] != "DELETE"  # The table after DELETE FROM counts as written, and not as read.
        elif word in _WORDS_AFTER_TABLES and words[index - 1] != "MERGE":  # The INTO of MERGE INTO ends no list.
            self.lists_tables = False
        is_using_table = word == "USING" and words[index + 1 : index + 2] != ["("]  # Not the columns of a join.
        return self.lists_tables and (word in (",", "STRAIGHT_JOIN") or is_using_table)


def _is_comparison(words: list[str], from_index: int) -> bool:
    return words[from_index - 1] == "DISTINCT" and words[from_index - 2] in ("IS", "NOT")
