"""Labels for SQL statements: the verb and the table, such as `INSERT orders` for `insert into shop.orders values (7)`.

This scans and does not parse. It runs on every query that passes the proxy, and must accept any dialect and text that
was cut off. Literals and comments are removed first, so that no value can reach a label or a report.

Below, `tokens` are the names, keywords, brackets and commas of a statement as written, and `words` are the same in
upper case. If in doubt, a statement counts as one that may write.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain, pairwise
from typing import NamedTuple

from chaosctl.services.traffic.labels import BRANCH_ENDS, BRANCH_PREPARES, MAX_NAME_LENGTH, LabelList, Meaning
from chaosctl.support.masking import mask_bytes
from chaosctl.support.text import shorten

# ruff: noqa: SIM905 - a list of words would take a line for each.

# A dialect is a pattern that finds what must be removed: comments and literals. Each alternative accepts text that was
# cut off. The group `name` matches text that is kept. It covers quoted names, so that a quote inside a name does not
# start a literal. It also covers the plain text around them, because a few long matches cost less than many short ones.
POSTGRESQL = re.compile(
    r"""
      (?P<name>(?:[^"'$/0-9eE-]+|"[^"]*"|[eE](?!')|\B[0-9]+)+)
    | --[^\n]*                                      # A line comment.
    | /\*.*?(?:\*/|\Z)                              # A block comment.
    | \b[0-9]+\b                                    # A number.
    | \b[eE]'(?:[^'\\]+|\\.|'')*'?                  # A string with backslash escapes.
    | '[^']*'?                                      # A plain string.
    | (?<!\w)(?P<tag>\$\w*\$).*?(?:(?P=tag)|\Z)     # A string between dollar signs.
    """,
    re.VERBOSE | re.DOTALL,
)
MARIADB = re.compile(
    r"""
      (?P<name>(?:[^`"'\#/0-9-]+|`[^`]*`|\B[0-9]+)+)
    | (?:--(?=\s)|\#)[^\n]*                         # A line comment.
    | /\*.*?(?:\*/|\Z)                              # A block comment.
    | \b[0-9]+\b                                    # A number.
    | '(?:[^'\\]+|\\.)*'?                           # A string in single quotes.
    | "(?:[^"\\]+|\\.)*"?                           # A string in double quotes.
    """,
    re.VERBOSE | re.DOTALL,
)

MAX_CACHED_LENGTH = 8192
"""The length of the longest query whose result we cache, because longer queries would take too much memory.

The cache pays off because an application's queries repeat once their literals are removed.
"""

MAX_TEXT_CHARS = 300
MAX_LIST_CHARS = 60

_DOUBT = "\x01"
"""Replaces a literal or a comment whose end we cannot be sure of.

That is a nested comment, or a literal with a backslash before a quote, whose meaning depends on the server's settings.
The text after this mark may still be part of a value, so reports must not show it.
"""

_OTHER_VALUE = re.compile(r"(?:\$\?|(?:\b[xbn])?\?|\b[0-9]\w*|\b(?:true|false)\b)(?:[.?]|[0-9]\w*)*", re.IGNORECASE)
"""Matches the values that a dialect removes only in part or not at all, such as `1.5`, `0xff`, `$1` and `true`."""
_REPEATED_VALUES = re.compile(r"(\?(?:::\w+)?)(?:, ?(?:\?|NULL\b)(?:::\w+)?){3,}")
"""Matches four or more values in a row, such as `?, ?::int, NULL, ?`, and captures the first."""
_LONG_LIST = re.compile(
    rf"\b(SELECT|SET|RETURNING|INTO \S+) ((?:(?! FROM | WHERE |[ (]VALUES\b|\bSELECT ).){{{MAX_LIST_CHARS},}})",
    re.IGNORECASE,
)
"""Captures a keyword such as SELECT, and the long list of columns between it and the next clause."""

_NAME = r"""(?:"[^"]*"|`[^`]*`|\w+)"""
_TOKEN = re.compile(rf"{_NAME}(?:\.{_NAME})*|[();,]")


class SqlStatement(NamedTuple):
    """One SQL statement. Pings and settings have an empty label."""

    label: str
    may_write: bool = False
    reads: frozenset[str] = frozenset()
    writes: frozenset[str] = frozenset()
    locks: bool = False
    text: str = ""
    """The statement as reports show it: abridged, and with `?` for each value."""


UNKNOWN_STATEMENT = SqlStatement("SQL", may_write=True)


def scan(sql: bytes, dialect: re.Pattern[str]) -> tuple[SqlStatement, ...]:
    """Return the statements of a query: at least one. `dialect` is POSTGRESQL or MARIADB."""
    return _scan_query_cached(sql, dialect) if len(sql) <= MAX_CACHED_LENGTH else _scan_query(sql, dialect)


def _scan_query(sql: bytes, dialect: re.Pattern[str]) -> tuple[SqlStatement, ...]:
    text = dialect.sub(_without_value, sql.decode(errors="replace"))
    return _scan_cached(text) if len(text) <= MAX_CACHED_LENGTH else _scan(text)


def _without_value(match: re.Match[str]) -> str:
    """Return what replaces a match of a dialect: a name stays, a comment becomes a space, and a literal a `?`."""
    text = match[0]
    if match["name"]:
        return text
    if text[0] in "-/#":  # A comment.
        has_nested_comment = "/*" in text[2:]
        return _DOUBT if has_nested_comment else " "
    escaped_quote = "\\" + text[0]
    return _DOUBT if escaped_quote in text else "?"


def _scan(text: str) -> tuple[SqlStatement, ...]:
    """Split a query at its semicolons, and describe each statement. Its literals and comments are already removed."""
    certain, doubt, _ = text.partition(_DOUBT)
    shown = certain + doubt  # Reports show the text only up to the first `_DOUBT`.
    statements = []
    tokens: list[str] = []
    start = 0
    for match in _TOKEN.finditer(f"{text};"):
        if match[0] == ";":
            statement = _describe_statement(tokens)
            statements.append(statement._replace(text=_abridged(shown[start : match.start()])))
            tokens = []
            start = match.end()
        else:
            tokens.append(match[0])
    return tuple(statements)


def _abridged(text: str) -> str:
    """Return a statement as one short line. Lists of columns are cut first, because a condition or lock tells more."""
    text = mask_bytes(text.encode(), replacement=b"*").decode(errors="replace")
    if len(text) > MAX_CACHED_LENGTH:  # Drop the middle of a huge statement, so that the patterns below stay cheap.
        half = MAX_CACHED_LENGTH // 2
        _cut_word, _, tail = text[-half:].partition(" ")
        text = f"{text[:half]} ... {tail}"
    text = re.sub('["`\0]', "", text).replace(_DOUBT, "? ...")
    text = " ".join(text.split())
    text = _OTHER_VALUE.sub("?", text)
    text = _REPEATED_VALUES.sub(r"\1, ...", text)
    if len(text) > MAX_TEXT_CHARS // 2:
        text = _LONG_LIST.sub(lambda found: f"{found[1]} {shorten(found[2], MAX_LIST_CHARS)}", text)
    if len(text) > MAX_TEXT_CHARS:  # Keep the start, and give a third of the room to the end, which has the condition.
        text = shorten(text, MAX_TEXT_CHARS * 2 // 3) + text[-MAX_TEXT_CHARS // 3 :]
    return text


_scan_cached = lru_cache(maxsize=1024)(_scan)
# A query with parameters repeats byte for byte, so this second cache saves even the removal of literals.
_scan_query_cached = lru_cache(maxsize=512)(_scan_query)


_VERB_SYNONYMS = {"START": "BEGIN", "END": "COMMIT", "ABORT": "ROLLBACK"}

# These verbs write, and their label also has the table, procedure or channel.
_ROW_WRITE_VERBS = frozenset("INSERT UPDATE DELETE REPLACE MERGE".split())
_WRITE_VERBS_WITH_TARGET = _ROW_WRITE_VERBS | {"TRUNCATE", "CALL", "COPY", "NOTIFY"}

# For the next two groups, the label is only the verb. The third group has no label.
_OTHER_WRITE_VERBS = frozenset("CREATE ALTER DROP GRANT REVOKE REFRESH DO EXECUTE LOAD".split())
_NON_WRITING_VERBS = frozenset(
    "BEGIN COMMIT ROLLBACK SAVEPOINT RELEASE LOCK UNLOCK LISTEN FETCH EXPLAIN VALUES TABLE".split()
)
_UNLABELLED_VERBS = frozenset("SET RESET SHOW USE DISCARD PREPARE DEALLOCATE CLOSE UNLISTEN DESCRIBE".split())

# The labels of two-phase commit, by the first two words. `TransactionTracker` knows what they do.
_TWO_PHASE_LABELS = {label: label for label in (*BRANCH_PREPARES, *BRANCH_ENDS, "XA END", "XA RECOVER")}
_TWO_PHASE_LABELS |= {"XA START": "BEGIN", "XA BEGIN": "BEGIN"}


def _describe_statement(tokens: list[str]) -> SqlStatement:
    words = [token.upper() for token in tokens]
    statement = _describe_label_and_writes(tokens, words)
    if not statement.label:
        return statement
    text = " ".join(words)
    # A name that the statement defines itself, as in `WITH old AS (...)`, is not a table.
    own_names = _COMMON_TABLE_NAME.findall(text) if "WITH" in words else ()
    reads = frozenset(
        _clean_name(tokens[index]).lower() for index in _table_indexes(words) if words[index] not in own_names
    )
    if _LOOKS_FOR_CONFLICT.search(text):  # What such an insert does depends on the rows that are there.
        reads |= statement.writes
    return statement._replace(reads=reads, locks=bool(_LOCK.search(text)))


def _describe_label_and_writes(tokens: list[str], words: list[str]) -> SqlStatement:
    first_word = words[0] if words else ""
    verb = _VERB_SYNONYMS.get(first_word, first_word)
    if verb == "WITH":
        return _describe_with(tokens, words)
    if verb in ("SELECT", "DECLARE", "("):
        return _describe_select(tokens, words)
    if verb in _WRITE_VERBS_WITH_TARGET:
        return _describe_writes(tokens, verb_indexes=[0])
    if verb == "ROLLBACK" and "TO" in words:
        return SqlStatement("ROLLBACK TO SAVEPOINT")
    if label := _TWO_PHASE_LABELS.get(" ".join(words[:2])):
        # `XA COMMIT ... ONE PHASE` skips the prepare, and so is a plain commit.
        return SqlStatement("COMMIT" if words[-2:] == ["ONE", "PHASE"] else label)
    return _describe_by_verb(verb)


def _describe_by_verb(verb: str) -> SqlStatement:
    """Describe a statement whose label is at most its verb. An empty statement has no verb."""
    if verb in _NON_WRITING_VERBS:
        return SqlStatement(verb)
    if verb in _OTHER_WRITE_VERBS:
        return SqlStatement(verb, may_write=True)
    if not verb or verb in _UNLABELLED_VERBS:
        return SqlStatement("")
    return UNKNOWN_STATEMENT


def _describe_with(tokens: list[str], words: list[str]) -> SqlStatement:
    """Name a WITH after its writes, or like a SELECT if it has none.

    `WITH old AS (DELETE FROM jobs RETURNING *) INSERT INTO done ...` gets the label "DELETE jobs, INSERT done". A verb
    counts only directly after a bracket, which rules out FOR UPDATE and DO UPDATE. It does not count before an opening
    bracket, where it is a function such as `replace(...)`.
    """
    verb_indexes = []
    for index in range(1, len(words) - 1):
        is_function = words[index + 1] == "("
        if words[index] in _ROW_WRITE_VERBS and words[index - 1] in ("(", ")") and not is_function:
            verb_indexes.append(index)
    return _describe_writes(tokens, verb_indexes) if verb_indexes else _describe_select(tokens, words)


# These words are never the name of a table or of a function.
_RESERVED_WORDS = frozenset("( ) , SELECT FROM AS VALUES WHERE AND OR NOT IN ANY".split())
_LOCK_STRENGTHS = ("UPDATE", "NO")  # FOR UPDATE, and FOR NO KEY UPDATE.
_READ_ONLY_FUNCTION = re.compile(
    r"pg_(?!notify).*|current_.*|jsonb?_.*|to_.*|(get|release)_lock|version|database|now|count|cast|coalesce|extract"
    r"|exists|unnest|generate_series|set_config|last_insert_id|convert_tz",
    re.IGNORECASE,
)


def _describe_select(tokens: list[str], words: list[str]) -> SqlStatement:
    """Name a SELECT after the first table or unknown function that it uses. Those after a FROM come first.

    SELECT count(*) FROM orders          SELECT orders
    SELECT unnest(defer_jobs())          SELECT defer_jobs()    may write, because we do not know the function
    SELECT now()                         SELECT now()           a read-only function, for lack of anything better
    SELECT 1                             no label
    """
    fallback_label = ""  # The first read-only function.
    for index in chain(_source_indexes(words), _function_indexes(words)):
        if words[index] in _RESERVED_WORDS:
            continue
        name = _clean_name(tokens[index])
        is_function = index + 1 < len(words) and words[index + 1] == "("
        if not is_function:
            is_locking = any(word == "FOR" and after in _LOCK_STRENGTHS for word, after in pairwise(words))
            return SqlStatement(f"SELECT {name} FOR UPDATE" if is_locking else f"SELECT {name}")
        if not _READ_ONLY_FUNCTION.fullmatch(name):
            return SqlStatement(f"SELECT {name}()", may_write=True, writes=frozenset([f"{name.lower()}()"]))
        fallback_label = fallback_label or f"SELECT {name}()"
    return SqlStatement(fallback_label)


def _source_indexes(words: list[str]) -> Iterator[int]:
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


def _is_comparison(words: list[str], from_index: int) -> bool:
    return words[from_index - 1] == "DISTINCT" and words[from_index - 2] in ("IS", "NOT")


# These three search the words of a statement, joined by spaces.
_LOOKS_FOR_CONFLICT = re.compile(r" ON (?:CONFLICT|DUPLICATE KEY) |^INSERT (?:\w+ )?IGNORE INTO ")
_COMMON_TABLE_NAME = re.compile(r"(?:WITH|RECURSIVE|,) (\S+) (?:\( [^()]*\) )?AS (?:NOT )?(?:MATERIALIZED )?\(")
_LOCK = re.compile(
    r"^LOCK | FOR (?:NO KEY |KEY )?(?:UPDATE|SHARE)\b| LOCK IN SHARE MODE"
    r"|[ .](?:GET_LOCK|PG_(?:TRY_)?ADVISORY_(?:XACT_)?LOCK(?:_SHARED)?) \("
)

_WORDS_AFTER_TABLES = frozenset(
    "WHERE GROUP ORDER HAVING LIMIT WINDOW FOR SET RETURNING VALUES WITH THEN INTO CONFLICT DUPLICATE".split()
)


@dataclass
class _Level:
    """The state of the search for tables at one depth of brackets. The statement itself is the outermost level."""

    lists_tables: bool = False
    """Whether we are in a list of tables, such as `FROM a, b`, so that a table follows each comma."""
    is_query: bool = False
    """Whether this level has a verb such as SELECT, so that a table follows FROM. `EXTRACT(x FROM y)` has none."""

    def precedes_table(self, words: list[str], index: int) -> bool:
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


def _table_indexes(words: list[str]) -> Iterator[int]:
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
            if is_table_next and not is_function and word not in _RESERVED_WORDS and word != "WITH":
                yield index
            is_table_next = levels[-1].precedes_table(words, index)


def _function_indexes(words: list[str]) -> Iterator[int]:
    """Yield the index of each word before an opening bracket. After AS, such a word is a type or an alias."""
    for index in range(1, len(words) - 1):
        if words[index + 1] == "(" and words[index - 1] != "AS":
            yield index


_WORDS_BEFORE_TABLE = frozenset("INTO FROM ONLY TABLE IGNORE LOW_PRIORITY HIGH_PRIORITY DELAYED QUICK LATERAL".split())
MAX_TOKENS_TO_TABLE = 6
"""How far we look for the table of a write: its verb, at most four `_WORDS_BEFORE_TABLE`, and then the table."""

_GENERATED_PART = re.compile(r"[0-9a-f]{8}[0-9a-f_-]*|[0-9]{2,}|[^\w-]+")


def _describe_writes(tokens: list[str], verb_indexes: list[int]) -> SqlStatement:
    """Name a statement after each of these verbs with its table, such as "DELETE orders"."""
    labels = LabelList()
    tables = set()
    for index in verb_indexes:
        verb = tokens[index].upper()
        rest = tokens[index + 1 : index + MAX_TOKENS_TO_TABLE]
        name = _clean_name(next((token for token in rest if token.upper() not in _WORDS_BEFORE_TABLE), ""))
        labels.add(f"{verb} {name}".rstrip())
        # NOTIFY names a channel, and no table. A procedure stands for the unknown tables that it writes.
        if name and verb != "NOTIFY":
            tables.add(f"{name.lower()}()" if verb == "CALL" else name.lower())
    return SqlStatement(", ".join(labels.labels), may_write=True, writes=frozenset(tables))


def _clean_name(token: str) -> str:
    """Return a name without its schema, its quotes, and generated parts such as the date of a partition."""
    unqualified = token.rpartition(".")[2]
    unquoted = unqualified.strip('"`')
    return _GENERATED_PART.sub("*", unquoted)[:MAX_NAME_LENGTH]


class TransactionTracker:
    """Gives each request of one connection its meaning, which depends on the transaction that is open.

        statement                 label                    commits
        BEGIN                     BEGIN                    no
        INSERT INTO orders ...    INSERT orders            no
        COMMIT                    COMMIT (INSERT orders)   yes
        DELETE FROM jobs ...      DELETE jobs              yes, because no transaction is open

    A two-phase commit has two lasting steps: `XA PREPARE (INSERT orders)`, and then `XA COMMIT` or `XA ROLLBACK`. The
    second lists no writes, because any connection may send it, and its label must not depend on which one does.

    The proxy must know a label before it forwards the request, so it cannot wait for the server to say whether a
    transaction is open. The tracker predicts that from the statements. The prediction can be wrong, for example when
    the server rolls back after a deadlock. So the parsers correct it with the status in the server's answers.
    """

    def __init__(self) -> None:
        self.autocommit = True
        """False if every statement opens a transaction. Only MariaDB has that mode."""
        self._is_open = False
        self._writes = LabelList()
        self._transaction_number = 0
        # The number of the transaction that this connection has prepared and not yet ended, or 0.
        self._prepared_number = 0

    def execute(self, statements: Iterable[SqlStatement]) -> Meaning:
        """Return the meaning of a request with these statements."""
        if not self._is_open:
            # All requests of a transaction share one number, their *exchange*. It links a COMMIT to the request IDs in
            # its writes.
            self._transaction_number += 1
        request_labels = LabelList()
        exchange = self._transaction_number
        commits = locks = False
        text = ""
        reads: frozenset[str] = frozenset()
        writes: frozenset[str] = frozenset()
        for statement in statements:
            meaning = self._execute_one(statement)
            request_labels.add(meaning.label)
            exchange = meaning.exchange or exchange  # Only the end of a two-phase commit brings its own number.
            commits |= meaning.commits
            reads |= statement.reads
            writes |= statement.writes
            locks |= statement.locks
            if statement.text:
                text = shorten(f"{text}; {statement.text}", MAX_TEXT_CHARS) if text else statement.text
        label = "; ".join(request_labels.labels)
        return Meaning(label, exchange, commits, reads=reads, writes=writes, locks=locks, sql=text)

    def set_status(self, *, is_open: bool) -> None:
        """Note whether a transaction is open after all requests so far."""
        self._is_open = is_open
        if not is_open:
            self._writes = LabelList()

    def _execute_one(self, statement: SqlStatement) -> Meaning:
        label = statement.label
        if label in BRANCH_PREPARES or label in BRANCH_ENDS:
            return self._execute_phase(label)
        if label in ("COMMIT", "ROLLBACK"):
            writes = self._writes
            self.set_status(is_open=False)
            return Meaning(writes.label_for(label), commits=label == "COMMIT" and bool(writes.labels))

        if label == "BEGIN" or not self.autocommit:
            self._is_open = True
        if statement.may_write and self._is_open:
            self._writes.add(label)
        return Meaning(label, commits=statement.may_write and not self._is_open)

    def _execute_phase(self, label: str) -> Meaning:
        """Return the meaning of a statement that prepares or ends a *branch*, a server's part of a two-phase commit."""
        writes = self._writes
        self.set_status(is_open=False)
        if label in BRANCH_PREPARES:
            self._prepared_number = self._transaction_number
            return Meaning(writes.label_for(label), commits=True)
        if writes.labels:  # XA ROLLBACK also ends a branch that was never prepared.
            return Meaning(writes.label_for(label))
        exchange = self._prepared_number  # This links the end of the branch to its writes.
        self._prepared_number = 0
        return Meaning(label, exchange, commits=True)
