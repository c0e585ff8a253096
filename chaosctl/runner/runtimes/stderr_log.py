"""Reads a node's stderr, and picks the line that most likely explains why it exited.

A runtime prints a frame around the error, such as a stack, a box or its version, so the last line is rarely the cause.
The choice only selects a quote, and decides no verdict. chaosctl's own lines need no guessing: they carry the prefixes
of `chaosctl.support.errors`.
"""

import re
from collections import Counter
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import msgspec

from chaosctl.recording.files.log_entries import log_entries, may_continue_exception
from chaosctl.recording.files.node_logs import LogLine, with_data_placeholder
from chaosctl.support.errors import (
    ADAPTER_EXIT_PREFIX,
    BUG_PREFIX,
    FATAL_PREFIX,
    NODE_EXIT_PREFIX,
    SERVICE_EXIT_PREFIX,
    USER_ERROR_PREFIX,
)

TAIL_BYTES = 256 * 1024
"""How much is read from the end of a log. Go prints the stacks of all goroutines after the error."""

MAX_LINE_CHARS = 200
"""Longer lines are truncated."""

MAX_REFUSAL_CHARS = 2000
"""A refusal to run is our own error message, which may quote a request and its response."""

MAX_LAST_MESSAGES = 20
"""A program may log its shutdown after the error. If it has logged more than this, it has survived the error."""

GROUP_MARGIN = re.compile(r"^ +(?:\| |\+ Exception Group )", re.MULTILINE)
"""The left edge of the box that Python draws around each member of an exception group."""

THROWN_OBJECT = re.compile(r"(?<=\^\n)(?:\w+ )?[{\[]\n(?:  .*\n)+[}\]]$", re.MULTILINE)
"""A value that is no `Error`, as Node.js prints it below the `^` that marks the `throw`, if it needs several lines."""

FRAME = re.compile(
    r"""
      (?!\ *\^+$) (?: \s | \W*$ | \( )                  # Stack frames, rules, brackets and remarks, but no `^`.
    | Node\.js\ v\d | Emitted\ 'error'\ event           # Node.js ends with a second stack, and its version.
    | ERROR:\ +Application\ startup\ failed             # Uvicorn says so below the exception.
    | make(?:\[\d+\])?:\ \*\*\*\ \[                     # Make says that its command has failed.
    | stack\ backtrace: | note:\ .*RUST_BACKTRACE       # Rust.
    | goroutine\ \d | created\ by\ | \[signal\ | exit\ status\ \d | [\w./*()\[\]-]+\([^'\x22]*\)$      # Go.
    """,
    re.VERBOSE,
)

ERROR_WORD = re.compile(r"(error|exception|panic|panicked|fatal|command not found)\b", re.IGNORECASE)

ANNOUNCEMENT = re.compile(r"Traceback \(most recent call last\):$|thread .* panicked at .*:$| *\^+$")
"""In Python, Rust and Node.js, the next message after such a line is the error, whatever its words."""

NUMBER = re.compile(r"\d+")

PREAMBLE = re.compile(r'^(?:Exception in thread ".*?" |Caused by: )')
"""What Java prints before an exception."""


class StderrExcerpt(NamedTuple):
    """Some lines of a log, which may be the same. All are empty if the log is."""

    cause: str = ""
    """The last error, or else simply the node's last message."""
    last: str = ""
    error_of_service: str = ""
    """If an adapter has given up on its service, which ends the log: the error that the service logged most."""


def excerpt_of(text: str) -> StderrExcerpt:
    """Return the excerpt of a log, ignoring blank lines."""
    unframed = THROWN_OBJECT.sub(lambda thrown: " ".join(thrown[0].split()), GROUP_MARGIN.sub("", text))
    lines = [line for line in unframed.splitlines() if line.strip()]
    if not lines:
        return StderrExcerpt()
    error = _most_frequent_error(text) if lines[-1].startswith(ADAPTER_EXIT_PREFIX) else ""
    last = lines[-1].strip()[:MAX_REFUSAL_CHARS] if lines[-1].startswith(FATAL_PREFIX) else _shorten(lines[-1])
    return StderrExcerpt(_shorten(_likely_cause(lines)), last=last, error_of_service=_shorten(error))


def read_excerpt(path: Path, offset: int) -> StderrExcerpt:
    """Return the excerpt of a file from a byte offset on. It is empty if the file cannot be read."""
    try:
        with path.open("rb") as log:
            log.seek(max(offset, path.stat().st_size - TAIL_BYTES))
            return excerpt_of(log.read(TAIL_BYTES).decode("utf-8", "replace"))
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
        """Return a text such as "exited with status 1", followed by the bug or by the likely cause."""
        if self.bug:
            return f"{failure} by a bug in chaosctl: {self.bug}"
        return f'{failure}, after logging "{self.excerpt.cause}"' if self.excerpt.cause else failure

    def _last_line_after(self, prefix: str) -> str | None:
        if not self.has_prefix or not self.excerpt.last.startswith(prefix):
            return None
        return self.excerpt.last.removeprefix(prefix) or None


def _shorten(line: str) -> str:
    return with_data_placeholder(line.strip())[:MAX_LINE_CHARS]


def _most_frequent_error(text: str) -> str:
    """Return the error that a log has most often apart from its numbers, without the stack, or ""."""
    lines = (LogLine(0, "", line.expandtabs(4)) for line in text.splitlines() if line.strip())
    errors = [entry.text for entry in log_entries(lines) if entry.is_error]
    counts = Counter(NUMBER.sub("", error) for error in errors)
    return max(reversed(errors), key=lambda error: counts[NUMBER.sub("", error)], default="")


def _likely_cause(lines: list[str]) -> str:
    """Return the last line if chaosctl wrote it, or else the last error, or else the last message.

    When a real service exits, the adapter that started it adds a line that only says so. We skip such lines, because
    the cause is in the service's own output before them.
    """
    node_lines = [line for line in lines if not line.startswith(SERVICE_EXIT_PREFIX)] or lines
    if node_lines[-1].startswith((NODE_EXIT_PREFIX, ADAPTER_EXIT_PREFIX, FATAL_PREFIX)):
        return node_lines[-1]
    messages = [line for line in node_lines if not FRAME.match(line[:MAX_LINE_CHARS])][-MAX_LAST_MESSAGES:]
    cause = (messages or node_lines)[-1]
    is_in_exception = False  # The message of an exception may have several lines, and its first one says most.
    for previous, message in pairwise(["", *messages]):
        if ANNOUNCEMENT.match(previous):
            cause, is_in_exception = message, True
            continue
        is_in_exception = is_in_exception and may_continue_exception(message)
        if ERROR_WORD.search(message) and not is_in_exception:
            cause = message
    return PREAMBLE.sub("", cause)
