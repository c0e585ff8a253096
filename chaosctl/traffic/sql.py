"""Labels for SQL: the verb and table of each statement, and the writes of each transaction.

This scans and does not parse. It runs on every query that passes the proxy, and must accept any dialect and text that
was cut off. Literals and comments are removed first, so that no value can reach a label.

For example, `insert into shop.orders values (7, 'book')` has the label `INSERT orders`. Below, `tokens` are the names,
keywords, brackets and commas of a statement as written, and `words` are the same in upper case.
"""

import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import chain
from typing import NamedTuple

from chaosctl.traffic.labels import MAX_NAME_LENGTH, Meaning, Summary

# ruff: noqa: SIM905 - a list of words would take a line for each.

POSTGRESQL = re.compile(
    r"""(?P<name>"[^"]*") | --[^\n]* | /\*.*?(?:\*/|\Z) | \b[0-9]+\b
    | \b[eE]'(?:[^'\\]+|\\.|'')*'? | '[^']*'? | (?<!\w)(?P<tag>\$\w*\$).*?(?:(?P=tag)|\Z)""",
    re.VERBOSE | re.DOTALL,
)
MARIADB = re.compile(
    r"""(?P<name>`[^`]*`) | (?:--(?=\s)|\#)[^\n]* | /\*.*?(?:\*/|\Z) | \b[0-9]+\b
    | '(?:[^'\\]+|\\.)*'? | "(?:[^"\\]+|\\.)*"? """,
    re.VERBOSE | re.DOTALL,
)
"""A dialect matches its comments and literals. It also matches quoted names, because these may contain quotes."""

MAX_CACHED_LENGTH = 8192

_NAME = r"""(?:"[^"]*"|`[^`]*`|\w+)"""
_TOKEN = re.compile(rf"{_NAME}(?:\.{_NAME})*|[();,]")
_GENERATED = re.compile(r"[0-9a-f]{8}[0-9a-f_-]*|[0-9]{2,}|[^\w-]+")

_ROW_WRITES = frozenset("INSERT UPDATE DELETE REPLACE MERGE".split())
_NAMED_WRITES = _ROW_WRITES | {"TRUNCATE", "CALL", "COPY", "NOTIFY"}
_OTHER_WRITES = frozenset("CREATE ALTER DROP GRANT REVOKE REFRESH DO EXECUTE LOAD XA".split())
_NO_WRITES = frozenset("BEGIN COMMIT ROLLBACK SAVEPOINT RELEASE LOCK UNLOCK LISTEN FETCH EXPLAIN VALUES TABLE".split())
_HOUSEKEEPING = frozenset("SET RESET SHOW USE DISCARD PREPARE DEALLOCATE CLOSE UNLISTEN DESCRIBE".split())
_SYNONYMS = {"START": "BEGIN", "END": "COMMIT", "ABORT": "ROLLBACK"}
_BEFORE_TABLE = frozenset("INTO FROM ONLY TABLE IGNORE LOW_PRIORITY HIGH_PRIORITY DELAYED QUICK LATERAL".split())
_NO_NAMES = frozenset("( ) , SELECT FROM AS VALUES WHERE AND OR NOT IN ANY".split())
_READING_FUNCTION = re.compile(
    r"pg_(?!notify).*|current_.*|jsonb?_.*|to_.*|(get|release)_lock|version|database|now|count|cast|coalesce|extract"
    r"|exists|unnest|generate_series|set_config|last_insert_id|convert_tz",
    re.IGNORECASE,
)


class Statement(NamedTuple):
    """One SQL statement. Pings and settings have an empty label."""

    label: str
    may_write: bool = False


UNKNOWN = Statement("SQL", may_write=True)


class Transactions:
    """Follows the transactions of a connection.

    A request needs its label before the server has seen it, so the state is predicted from the statements. The
    server's status corrects it, for example after a deadlock.
    """

    def __init__(self) -> None:
        self.autocommit = True
        self._is_open = False
        self._writes = Summary()
        self._number = 0

    def execute(self, statements: Iterable[Statement]) -> Meaning:
        """Return the meaning of a request with these statements."""
        if not self._is_open:
            self._number += 1
        summary = Summary()
        commits = False
        for statement in statements:
            meaning = self._execute(statement)
            summary.add(meaning.label)
            commits |= meaning.commits
        return Meaning("; ".join(summary.labels), self._number, commits)

    def set_status(self, *, is_open: bool) -> None:
        """Note whether a transaction is open after all requests so far."""
        self._is_open = is_open
        if not is_open:
            self._writes = Summary()

    def _execute(self, statement: Statement) -> Meaning:
        label = statement.label
        if label in ("COMMIT", "ROLLBACK"):
            writes = self._writes
            self.set_status(is_open=False)
            return Meaning(writes.after(label), commits=label == "COMMIT" and bool(writes.labels))
        if label == "BEGIN" or not self.autocommit:
            self._is_open = True
        if statement.may_write and self._is_open:
            self._writes.add(label)
        return Meaning(label, commits=statement.may_write and not self._is_open)


def scan(sql: bytes, dialect: re.Pattern[str]) -> tuple[Statement, ...]:
    """Return the statements of a query: at least one."""
    text = dialect.sub(lambda match: match["name"] or " ", sql.decode(errors="replace"))
    return _scan_cached(text) if len(text) <= MAX_CACHED_LENGTH else _scan(text)


def _scan(text: str) -> tuple[Statement, ...]:
    statements: list[list[str]] = [[]]
    for token in _TOKEN.findall(text):
        if token == ";":  # noqa: S105 - no password.
            statements.append([])
        else:
            statements[-1].append(token)
    return tuple(map(_describe, statements))


_scan_cached = lru_cache(maxsize=1024)(_scan)


def _describe(tokens: list[str]) -> Statement:
    words = [token.upper() for token in tokens]
    verb = _SYNONYMS.get(words[0], words[0]) if words else ""
    if verb in ("SELECT", "WITH", "DECLARE", "("):
        return _describe_writing_parts(tokens, words) or _describe_select(tokens, words)
    if verb in _NAMED_WRITES:
        return Statement(_write_label(tokens, 0), may_write=True)
    if verb == "ROLLBACK" and "TO" in words:
        return Statement("ROLLBACK TO SAVEPOINT")
    if words[:2] in (["PREPARE", "TRANSACTION"], ["COMMIT", "PREPARED"]):
        return Statement(" ".join(words[:2]), may_write=True)
    if verb in _NO_WRITES or verb in _OTHER_WRITES:
        return Statement(verb, may_write=verb in _OTHER_WRITES)
    return Statement("") if not verb or verb in _HOUSEKEEPING else UNKNOWN


def _describe_writing_parts(tokens: list[str], words: list[str]) -> Statement | None:
    """Name a WITH after its writes. Each follows a bracket, unlike the UPDATE of FOR UPDATE and DO UPDATE."""
    if words[0] != "WITH":
        return None
    writes = Summary()
    for index in range(1, len(words) - 1):
        is_function = words[index + 1] == "("
        if words[index] in _ROW_WRITES and words[index - 1] in ("(", ")") and not is_function:
            writes.add(_write_label(tokens, index))
    return Statement(", ".join(writes.labels), may_write=True) if writes.labels else None


def _describe_select(tokens: list[str], words: list[str]) -> Statement:
    """Name a SELECT after its first source, or else a function that it calls. An unknown function may write."""
    built_in = ""  # The last choice: `unnest(defer_jobs())` is about the jobs.
    for index in chain(_sources(words), _function_calls(words)):
        if words[index] in _NO_NAMES:
            continue
        name = _name(tokens[index])
        is_function = index + 1 < len(words) and words[index + 1] == "("
        if not is_function:
            return Statement(f"SELECT {name}")
        if not _READING_FUNCTION.fullmatch(name):
            return Statement(f"SELECT {name}()", may_write=True)
        built_in = built_in or f"SELECT {name}()"
    return Statement(built_in)


def _sources(words: list[str]) -> Iterator[int]:
    """Yield the index after the FROM of each SELECT. `EXTRACT(x FROM y)` and `IS DISTINCT FROM` have none."""
    is_select = [False]  # One entry per open bracket.
    for index, word in enumerate(words[:-1]):
        if word == "(":
            is_select.append(False)
        elif word == ")" and len(is_select) > 1:
            is_select.pop()
        elif word == "SELECT":
            is_select[-1] = True
        elif word == "FROM" and is_select[-1] and not _is_comparison(words, index):
            yield index + 1


def _function_calls(words: list[str]) -> Iterator[int]:
    """Yield the index of each word before an opening bracket. After AS, such a word is a type or an alias."""
    for index in range(1, len(words) - 1):
        if words[index + 1] == "(" and words[index - 1] != "AS":
            yield index


def _is_comparison(words: list[str], index: int) -> bool:
    return words[index - 1] == "DISTINCT" and words[index - 2] in ("IS", "NOT")


def _write_label(tokens: list[str], index: int) -> str:
    verb, *rest = tokens[index : index + 6]  # At most four keywords stand between verb and table.
    table = next((token for token in rest if token.upper() not in _BEFORE_TABLE), "")
    return f"{verb.upper()} {_name(table)}".rstrip()


def _name(token: str) -> str:
    """Return a name without its schema, its quotes, and generated parts such as the date of a partition."""
    unqualified = token.rpartition(".")[2]
    unquoted = unqualified.strip('"`')
    return _GENERATED.sub("*", unquoted)[:MAX_NAME_LENGTH]
