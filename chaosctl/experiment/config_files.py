"""Configuration files of a program, in which chaosctl fills in addresses: `files = { "app.ini" = "app.ini.in" }`.

Loading reads each template, and replaces its path by a `FileTable` that lists its placeholders and variables. So these
count like those in `start`: they declare ports and links. The text may hold secrets, and stays out of the experiment.

A configuration file has braces of its own, as in the log format "{asctime} {message}". So only a word with a port, such
as `{db:5432}`, and the words of a node, such as `{data}`, are placeholders here.
"""

import re
from collections.abc import Iterator
from pathlib import Path

from chaosctl.experiment.placeholders import ADDRESS_WORDS, PROPERTY_WORDS, PlaceholderValues, fill_text, placeholders
from chaosctl.support.masking import REFERENCE, expand

_BRACES = re.compile(r"\$?\$\{\w+\}|\{\{[\w:|]+\}\}|\{[\w:|]+\}")


def read_template(path: str) -> str:
    """Return the text of a template, with its line ends and any bytes that are not UTF-8. Raises OSError."""
    return Path(path).read_bytes().decode(errors="surrogateescape")


def words_to_fill(text: str) -> Iterator[re.Match[str]]:
    """Yield the placeholders and variables of a template, and those that are escaped."""
    return (match for match in _BRACES.finditer(text) if _is_ours(match[0]))


def write_filled(template: str, target: Path, values: PlaceholderValues) -> None:
    """Write a template with its values. A file of an earlier start stays, because the program may have added to it."""
    if target.exists():
        return

    def fill(braces: re.Match[str]) -> str:
        return str(expand(fill_text(braces[0], values))) if _is_ours(braces[0]) else braces[0]

    text = _BRACES.sub(fill, read_template(template))
    target.parent.mkdir(parents=True, exist_ok=True)
    target.touch(mode=0o600)
    target.write_bytes(text.encode(errors="surrogateescape"))


def _is_ours(braces: str) -> bool:
    if reference := REFERENCE.fullmatch(braces):
        return reference["name"].isupper()  # `${host}` is a variable of the program itself.
    unescaped = braces[1:-1] if braces.startswith("{{") else braces
    return any(match["port"] or match["word"] in (*ADDRESS_WORDS, *PROPERTY_WORDS) for match in placeholders(unescaped))
