"""Reads a node's stderr, and picks the lines that most likely explain why it exited.

Some languages print the cause first (Go, Java), and others last (Python), so both edges of the log matter.
chaosctl's own lines need no guessing: they carry the prefixes of `chaosctl.support.errors`.
"""

import re
from pathlib import Path
from typing import NamedTuple

import msgspec

from chaosctl.support.errors import (
    ADAPTER_EXIT_PREFIX,
    BUG_PREFIX,
    FATAL_PREFIX,
    NODE_EXIT_PREFIX,
    SERVICE_EXIT_PREFIX,
    USER_ERROR_PREFIX,
)

EDGE_BYTES = 4096
"""How much is read from the start and from the end of a log."""

MAX_LINE_CHARS = 200
"""Longer lines are truncated."""

ERROR_LINE = re.compile(r"(error|exception|panic|panicked|fatal)\b", re.IGNORECASE)


class StderrExcerpt(NamedTuple):
    """Three lines of a log, which may be the same. All are empty if the log is."""

    first: str = ""
    cause: str = ""
    """The last line that looks like an error, or else simply the node's last line."""
    last: str = ""


def excerpt_of(text: str) -> StderrExcerpt:
    """Return the excerpt of a log, ignoring blank lines."""
    lines = [line for line in text.splitlines() if line.strip()]
    if not lines:
        return StderrExcerpt()
    return StderrExcerpt(first=_shorten(lines[0]), cause=_shorten(_likely_cause(lines)), last=_shorten(lines[-1]))


def read_excerpt(path: Path, offset: int) -> StderrExcerpt:
    """Return the excerpt of a file from a byte offset on. It is empty if the file cannot be read."""
    try:
        with path.open("rb") as log:
            log.seek(offset)
            head = log.read(EDGE_BYTES)
            log.seek(max(log.tell(), path.stat().st_size - EDGE_BYTES))
            return excerpt_of((head + log.read()).decode("utf-8", "replace"))
    except OSError:
        return StderrExcerpt()


class NodeStderr(msgspec.Struct, frozen=True):
    """What the latest process of a node wrote to stderr.

    chaosctl's own code says why it exits in its last line. A prefix tells a bug in chaosctl from an error in the user's
    code, and from a refusal to run.
    """

    excerpt: StderrExcerpt
    has_prefix: bool
    """See `NodeProgram.explains_its_exit`."""

    @property
    def bug(self) -> str | None:
        return self._last_line_after(BUG_PREFIX)

    @property
    def user_error(self) -> str | None:
        return self._last_line_after(USER_ERROR_PREFIX)

    @property
    def refusal(self) -> str | None:
        return self._last_line_after(FATAL_PREFIX)

    def explain(self, failure: str) -> str:
        """Return a text such as "ended (exit status 1)", followed by the bug or by the first and last line."""
        if self.bug:
            return f"{failure} by a bug in chaosctl: {self.bug}"
        if not self.excerpt.first:
            return failure
        text = f"{failure}; its stderr begins with {self.excerpt.first!r}"
        if self.excerpt.last != self.excerpt.first:
            text += f" and ends with {self.excerpt.last!r}"
        return text

    def _last_line_after(self, prefix: str) -> str | None:
        if not self.has_prefix or not self.excerpt.last.startswith(prefix):
            return None
        return self.excerpt.last.removeprefix(prefix) or None


def _shorten(line: str) -> str:
    return line.strip()[:MAX_LINE_CHARS]


def _likely_cause(lines: list[str]) -> str:
    """Return the last line if chaosctl wrote it, or else the last line that looks like an error.

    When a real service exits, the adapter that started it adds a line that only says so. We skip such lines, because
    the cause is in the service's own output before them.
    """
    node_lines = [line for line in lines if not line.startswith(SERVICE_EXIT_PREFIX)] or lines
    if node_lines[-1].startswith((NODE_EXIT_PREFIX, ADAPTER_EXIT_PREFIX, FATAL_PREFIX)):
        return node_lines[-1]
    for line in reversed(node_lines):
        is_stack_frame = line[0].isspace()
        if ERROR_LINE.search(line) and not is_stack_frame:
            return line
    return node_lines[-1]
