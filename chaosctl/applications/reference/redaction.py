"""How can changes be recorded and compared, although their texts may be passwords or tokens?

Each word is replaced by a digest whose key is never stored, so that equal texts stay equal and none can be read.
Reports need status values such as "paid", however. Those stay in a column on which all reference runs agree.
"""

import re
import secrets
from collections import defaultdict
from collections.abc import Sequence
from hashlib import blake2b

from msgspec.structs import replace

from chaosctl.applications.records.changes import CALL_LABEL, ROW_REFERENCE, TIME, Cell, Change
from chaosctl.applications.reference.cells import ID

DIGEST_MARK = "#"
"""Begins the digest that replaces a word."""

WORD = re.compile(r"[\w<>#]+")

MAX_WORDS = 200
"""How many words of a text get a digest of their own. The rest share a single digest."""
WORD_WITH_SIGNS = re.compile(rf"{ID}|{TIME}|[^\w<]*\w+|[^\w<]+|<")
"""Splits a text without losing a character: each word keeps the spaces and signs before it."""

_TOKEN = re.compile(
    r"(?<![\w+-])"  # Trying each position within a word would take quadratic time.
    r"(?:(?=[\w+-]*\d[\w+-]*\d)[\w+-]{16,}|(?=[\w+-]*[a-z][A-Z])(?![A-Za-z]*(?:Error|Exception))[\w+-]{24,})"
)
_STATUS = re.compile(r"[A-Za-z][A-Za-z_ -]{0,23}")


class Redactor:
    """Redacts the changes and the output of one instance of the application, all with the same key."""

    def __init__(self) -> None:
        self._key = secrets.token_bytes(16)
        self._status_columns: set[tuple[str, str]] = set()
        self._random_columns: set[tuple[str, str]] = set()

    def learn(self, reference_runs: Sequence[Sequence[Change]]) -> None:
        """Find the columns with status values, in the reference runs of one request."""
        first, *others = [_texts_by_column(changes) for changes in reference_runs]
        if not others:
            return
        for column, texts in first.items():
            is_constant = all(run[column] == texts for run in others)
            if is_constant and all(_STATUS.fullmatch(text) for text in texts):
                self._status_columns.add(column)
            has_new_text_in_each_run = all(run[column] - texts for run in others)
            if has_new_text_in_each_run:
                self._random_columns.add(column)
        # One request may keep a status in the very column in which another keeps a token.
        self._status_columns -= self._random_columns

    def redact(self, changes: Sequence[Change]) -> list[Change]:
        return [self._redact_change(change) for change in changes]

    def redact_output(self, line: str) -> str:
        """Return a line of a scenario's output, without what looks like a token, and without long rulers."""
        return _TOKEN.sub(lambda found: self.digest(found[0]), re.sub(r"([=_-])\1{3,}", r"\1\1\1", line))

    def digest(self, text: str) -> str:
        return DIGEST_MARK + blake2b(text.encode(errors="replace"), key=self._key, digest_size=4).hexdigest()

    def _redact_change(self, change: Change) -> Change:
        cells = {}
        for path, (old, new) in change.cells.items():
            cells[path] = self._redact_cell(change.table, path, old), self._redact_cell(change.table, path, new)
        passed = {}
        for path, values in change.passed.items():
            passed[path] = [self._redact_cell(change.table, path, value) for value in values]
        return replace(change, cells=cells, passed=passed)

    def _redact_cell(self, table: str, path: str, cell: Cell) -> Cell:
        if not isinstance(cell, str):
            return cell
        is_from_chaosctl = cell in ("true", "false") or path == CALL_LABEL or ROW_REFERENCE.fullmatch(cell)
        is_status = (table, path) in self._status_columns and _STATUS.fullmatch(cell)
        if is_from_chaosctl or is_status:
            return cell
        return self._redact_text(cell)

    def _redact_text(self, text: str) -> str:
        """Return a digest for each word: "to a@b" becomes "#1f.. #9c..-#07..", with a dash where there was no space.

        A sign belongs to its word, so "-5" differs from "5". All that follows after MAX_WORDS gets a single digest.
        """
        parts = []
        word_count = 0
        chunks = text.split()
        for position, chunk in enumerate(chunks):
            words = WORD_WITH_SIGNS.findall(chunk)
            word_count += len(words)
            if word_count > MAX_WORDS:
                parts.append(self.digest(" ".join(chunks[position:])))
                break
            parts.append("-".join(word if word in (ID, TIME) else self.digest(word) for word in words))
        leading_space = " " if text[:1].isspace() else ""
        trailing_space = " " if text[-1:].isspace() else ""
        return leading_space + " ".join(parts) + trailing_space


def _texts_by_column(changes: Sequence[Change]) -> defaultdict[tuple[str, str], set[str]]:
    texts: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for change in changes:
        for path, (_old, new) in change.cells.items():
            if isinstance(new, str) and new:
                texts[change.table, path].add(new)
    return texts
