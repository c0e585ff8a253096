"""Removes the values from an SQL query, and splits it into statements, which sql_statements.py then describes.

For example, `insert into shop.orders values (7)` gets the label `INSERT orders`, and reports show `?` for the 7.

This scans and does not parse. It runs on every query that passes the proxy, and must accept any dialect and text that
was cut off. Literals and comments are removed first, so that no value can reach a label or a report.
"""

import re
from functools import lru_cache

from chaosctl.services.traffic.sql_statements import SqlStatement, describe_statement
from chaosctl.support.masking import mask_bytes
from chaosctl.support.text import shorten

# A dialect is a pattern that finds what must be removed: comments and literals. Each alternative accepts text that was
# cut off. The group `kept` matches text that stays. It covers quoted names, so that a quote inside a name does not
# start a literal. It also covers the plain text around them, because a few long matches cost less than many short ones.
POSTGRESQL = re.compile(
    r"""
      (?P<kept>(?:[^"'$/0-9eE-]+|"[^"]*"|[eE](?!')|\B[0-9]+)+)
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
      (?P<kept>(?:[^`"'\#/0-9-]+|`[^`]*`|\B[0-9]+)+)
    | (?:--(?=\s)|\#)[^\n]*                         # A line comment.
    | /\*.*?(?:\*/|\Z)                              # A block comment.
    | \b[0-9]+\b                                    # A number.
    | '(?:[^'\\]+|\\.)*'?                           # A string in single quotes.
    | "(?:[^"\\]+|\\.)*"?                           # A string in double quotes.
    """,
    re.VERBOSE | re.DOTALL,
)

MAX_CACHED_LENGTH = 8192
"""The length of the longest query whose result we cache, because longer queries would take too much memory."""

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
_TOKEN = re.compile(rf"{_NAME}(?:\.{_NAME})*|[();,]|[-+*/<>=~!@#%^&|:\[]+")


def scan(sql: bytes, dialect: re.Pattern[str]) -> tuple[SqlStatement, ...]:
    """Return the statements of a query: at least one. `dialect` is POSTGRESQL or MARIADB."""
    if len(sql) > MAX_CACHED_LENGTH:
        return _remove_values_and_split.__wrapped__(sql, dialect)  # Past the cache.
    return _remove_values_and_split(sql, dialect)


@lru_cache(maxsize=512)  # A query with parameters repeats byte for byte.
def _remove_values_and_split(sql: bytes, dialect: re.Pattern[str]) -> tuple[SqlStatement, ...]:
    text = dialect.sub(_without_value, sql.decode(errors="replace"))
    if len(text) > MAX_CACHED_LENGTH:
        return _split_statements.__wrapped__(text)
    return _split_statements(text)


def _without_value(match: re.Match[str]) -> str:
    """Return what replaces a match of a dialect: kept text stays, a comment becomes a space, and a literal a `?`."""
    text = match[0]
    if match["kept"]:
        return text
    if text[0] in "-/#":  # A comment.
        has_nested_comment = "/*" in text[2:]
        return _DOUBT if has_nested_comment else " "
    escaped_quote = "\\" + text[0]
    return _DOUBT if escaped_quote in text else "?"


@lru_cache(maxsize=1024)  # A query with literals repeats once they are removed.
def _split_statements(text: str) -> tuple[SqlStatement, ...]:
    """Split a query at its semicolons, and describe each statement. Its literals and comments are already removed."""
    certain, doubt, _ = text.partition(_DOUBT)
    shown = certain + doubt  # Reports show the text only up to the first `_DOUBT`.
    statements = []
    tokens: list[str] = []
    start = 0
    for match in _TOKEN.finditer(f"{text};"):
        if match[0] == ";":
            statement = describe_statement(tokens)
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
