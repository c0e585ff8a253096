"""Finds the errors in the log of one node, and gives each in one line, without its stack.

    ERROR:    Exception in ASGI application                     announces the error
    Traceback (most recent call last):                          stack
      File "main.py", line 12, in read                          stack
    INFO:     127.0.0.1:4312 - "GET /orders HTTP/1.1" 500       access log, from another thread
        pool.getconn()                                          stack
    psycopg_pool.PoolClosed: the pool is already closed         the error

Python prints an exception below its stack, and Node.js, Java and Go above it. Any other line is an error by its level,
or if it has none, by its words. That only selects a quote, and decides no verdict.
"""

import json
import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from chaosctl.recording.files.node_logs import LOG_DELAY_NS, LogLine
from chaosctl.support.errors import ADAPTER_EXIT_PREFIX, SERVICE_EXIT_PREFIX

MAX_CHARS = 600
"""We look only at the start of a line, so that no regular expression takes long."""

MAX_MESSAGE_LINES = 8
"""How far above its stack an exception may stand."""

LEVEL = re.compile(
    r"(?:(?<![\w.])|level=\"?)(?P<upper>TRACE|DEBUG|INFO|NOTICE|WARN(?:ING)?|ERR(?:OR)?|SEVERE|CRITICAL|FATAL|PANIC)\b"
    r"|(?:level=\"?|\[|^)(?P<lower>trace|debug|info|notice|warn(?:ing)?|error|crit(?:ical)?|fatal|panic)[\"\]: ]"
)
CALM_LEVELS = ("trace", "debug", "info", "notice")
ERROR_LEVELS = ("err", "severe", "crit", "fatal", "panic")
ERROR_WORD = re.compile(
    r"(?:error|exception)\b"
    r"|\b(?:err|panic(?:ked)?|fatal|fail(?:ed|ure)|cannot|could not|unable to|refused|unavailable|timed out)\b",
    re.IGNORECASE,
)

ACCESS_LINE = re.compile(
    r"HTTP/[\d.]+\"? \d{3}\b|(?:Internal Server Error|Service Unavailable): /|failed with status code 5\d\d$"
)
"""An access log, and what Django and pino-http log for each status of 5xx. They repeat what the client has seen."""

PYTHON_FRAME = re.compile(r'  File "[^"]+", line \d')
PYTHON_EXCEPTION = re.compile(r"(?:[\w<>]+\.)*_?[A-Z]\w*[a-z]\w*(?::|$)|[\w.]+\.(?:error|timeout|gaierror):")
PYTHON_GROUP = re.compile(r"\w*ExceptionGroup: ")
STACK_BELOW = re.compile(r"\s\sat \S|^\s+at \S|^goroutine \d+ \[")
OTHER_PART_OF_STACK = re.compile(
    r"""
      \s | \W*$                                                     # Code, the fields of an error, and rules.
    | Exception\ occurred\ during\ processing | Node\.js\ v\d
    | created\ by\ | \[signal\ | exit\ status\ \d | [\w./*()\[\]{}-]+\([^'\x22]*\)$                    # Go.
    """,
    re.VERBOSE,
)
EXCEPTION_ABOVE_STACK = re.compile(r"[\w.$]*(?:Error|Exception)\w*(?: \[\w+\])?(?::|$)")
CAUSE = re.compile(r"Caused by: |\s*\[cause\]: ")

JSON_LEVELS = ("level", "levelname", "severity", "log.level", "lvl")
JSON_MESSAGES = ("msg", "message", "event")
JSON_ERRORS = ("err", "error", "exception", "exc_info", "error.message", "stack", "stack_trace", "traceback")
PINO_LEVELS = {10: "trace", 20: "debug", 30: "info", 40: "warn", 50: "error", 60: "fatal"}


class LogEntry(NamedTuple):
    """One message of a program, which may have filled many lines. Its text is not yet `printable`."""

    time_ns: int
    node: str
    message: str
    is_error: bool
    has_stack: bool = False
    cause: str = ""
    """The innermost exception, if the `message` wraps another one."""
    level: str = ""
    """In lower case, or "" if the entry has none."""

    @property
    def is_informational(self) -> bool:
        return not self.is_error and self.level.startswith(CALM_LEVELS)

    @property
    def text(self) -> str:
        if self.cause.partition(": ")[2] in self.message:  # Many wrappers repeat the words of their cause.
            return self.message
        return f"{self.message} (caused by {self.cause})"


def log_entries(lines: Iterable[LogLine]) -> list[LogEntry]:
    """Return the messages in the lines of one node, without stacks, access logs and the lines of chaosctl."""
    reader = _Reader()
    for line in lines:
        reader.read(line)
    return reader.entries


class _Reader:
    """Joins lines to entries. A later line may replace the last entry, as an exception replaces its announcement."""

    def __init__(self) -> None:
        self.entries: list[LogEntry] = []
        self._margin: str | None = None  # Inside a traceback of Python: what stands before each of its lines.
        self._cause = ""  # The exception that Python has called the direct cause of the next one.
        self._unstacked_count = 0  # The entries since the last frame of any stack.

    def read(self, line: LogLine) -> None:
        if entry := _json_entry(line):
            if not ACCESS_LINE.search(entry.message):
                self.entries.append(entry)
            self._unstacked_count = 0
            return
        line = line._replace(text=line.text[:MAX_CHARS])
        if line.text.startswith((ADAPTER_EXIT_PREFIX, SERVICE_EXIT_PREFIX)) or _is_access_line(line.text):
            return
        if not (self._read_python(line) or self._read_other_stack(line) or self._continues_exception(line)):
            level = _level_of(line.text)
            is_error = _is_error(line.text, level)
            self.entries.append(LogEntry(line.time, line.node, message_of(line.text), is_error, level=level))
            self._unstacked_count += 1

    def _read_python(self, line: LogLine) -> bool:
        """Take a line if it belongs to a traceback of Python, and return whether it does."""
        text = line.text
        if "Traceback (most recent call last)" in text:
            self._drop_announcement(line)
        elif "he above exception" in text:  # The exception that follows is the one that was finally raised.
            if self.entries and self.entries[-1].has_stack:
                handled = self.entries.pop()
                self._cause = (handled.cause or handled.message) if "direct cause" in text else ""
        elif frame := PYTHON_FRAME.search(text):
            self._margin = text[: frame.start()]
        elif self._margin is None or not _begins_like(text, self._margin):
            return False
        elif PYTHON_EXCEPTION.match(exception := text[len(self._margin) :]):
            if not PYTHON_GROUP.match(exception):  # Its members follow.
                entry = LogEntry(line.time, line.node, exception, is_error=True, has_stack=True, cause=self._cause)
                self.entries.append(entry)
            self._margin, self._cause = None, ""
        elif not exception.startswith(" "):  # Another thread has written in between.
            return False
        self._unstacked_count = 0
        return True

    def _read_other_stack(self, line: LogLine) -> bool:
        """Take a line if it belongs to a stack below its exception, and return whether it does."""
        last = self.entries[-1] if self.entries else None
        if last and last.has_stack and (cause := CAUSE.match(line.text)):
            self.entries[-1] = last._replace(cause=line.text[cause.end() :])
            return True
        if STACK_BELOW.search(line.text):
            if self._unstacked_count:
                self._take_exception_above()
            return True
        return bool(OTHER_PART_OF_STACK.match(line.text))

    def _take_exception_above(self) -> None:
        """Make one entry of the lines above a stack. The message of an exception may have several lines."""
        last = self.entries[-1]
        count = 1
        above = self.entries[-min(self._unstacked_count, MAX_MESSAGE_LINES) :]
        for back, entry in enumerate(reversed(above), 1):
            if last.time_ns - entry.time_ns > LOG_DELAY_NS:
                break
            if EXCEPTION_ABOVE_STACK.search(entry.message):
                count = back
                break
        exception = self.entries[-count]
        del self.entries[-count:]
        self._unstacked_count -= count
        self._drop_announcement(LogLine(exception.time_ns, exception.node, exception.message))
        self.entries.append(exception._replace(is_error=True, has_stack=True))
        self._unstacked_count = 0

    def _drop_announcement(self, line: LogLine) -> None:
        """Forget an error such as "request failed" just before an exception. It may announce all kinds of them."""
        last = self.entries[-1] if self._unstacked_count else None
        if last and last.is_error and line.time - last.time_ns <= LOG_DELAY_NS:
            self.entries.pop()

    def _continues_exception(self, line: LogLine) -> bool:
        """Return whether a line is more of the last exception, such as the statement that SQLAlchemy adds."""
        last = self.entries[-1] if self.entries else None
        if last is None or not last.has_stack or line.time != last.time_ns:
            return False
        return may_continue_exception(line.text)


def may_continue_exception(text: str) -> bool:
    """Return whether a line lacks all that begins a new message: a timestamp, a level and the name of an exception."""
    has_timestamp = message_of(text) != text
    return not (has_timestamp or LEVEL.search(text) or EXCEPTION_ABOVE_STACK.search(text))


def _begins_like(text: str, margin: str) -> bool:
    """Return whether a line begins with the margin of a stack, in which a timestamp may have moved on."""
    return re.sub(r"\d", "0", text[: len(margin)]) == re.sub(r"\d", "0", margin)


def _is_access_line(text: str) -> bool:
    """An error may quote a request too, but then it says more after the status than a few words and numbers."""
    found = ACCESS_LINE.search(text)
    return found is not None and ": " not in text[found.end() :]


def _level_of(text: str) -> str:
    found = LEVEL.search(text)
    return (found["upper"] or found["lower"]).lower() if found else ""


def _is_error(text: str, level: str) -> bool:
    if level.startswith(CALM_LEVELS):
        return False
    return level.startswith(ERROR_LEVELS) or bool(ERROR_WORD.search(text))


def _json_entry(line: LogLine) -> LogEntry | None:
    """Return the message of a line of JSON with its error, such as "query failed: timeout". None for other lines."""
    try:
        fields = json.loads(line.text) if line.text.startswith("{") else None
    except (ValueError, RecursionError):
        return None
    if not isinstance(fields, dict):
        return None
    message = _gist(next(_texts_in(fields, JSON_MESSAGES), ""), line)
    error = _gist(next(_errors_in(fields), ""), line)
    if message in error:
        text = error or line.text[:MAX_CHARS]
    else:
        text = message if error in message else f"{message}: {error}"
    level = next(_texts_in(fields, JSON_LEVELS), "").lower()
    if isinstance(number := fields.get("level"), int):
        level = PINO_LEVELS.get(number, "")
    is_error = _is_error(f"error {text}" if error else message, level)
    return LogEntry(line.time, line.node, text, is_error, has_stack=bool(error), level=level)


def _errors_in(fields: dict[str, object]) -> Iterator[str]:
    for key in JSON_ERRORS:
        match fields.get(key):
            case str(text) if text:
                yield text
            case dict(error):
                name = next(_texts_in(error, ("type", "name", "kind")), "")
                if message := next(_texts_in(error, ("message", "msg")), ""):
                    yield f"{name}: {message}" if name else message
                yield from _texts_in(error, ("stack",))


def _texts_in(fields: dict[str, object], keys: Iterable[str]) -> Iterator[str]:
    for key in keys:
        if isinstance(text := fields.get(key), str) and text:
            yield text


def _gist(text: str, line: LogLine) -> str:
    """Return the exception in a field that holds a whole stack, or else the first line of the field."""
    parts = [part for part in text.expandtabs(4).splitlines() if part.strip()]
    if len(parts) > 1:
        # With a space before it, JSON within JSON is not read again, which bounds the recursion.
        inner = (line._replace(text=f" {part}" if part.startswith("{") else part) for part in parts)
        if exceptions := [entry for entry in log_entries(inner) if entry.has_stack]:
            return exceptions[-1].text
    return parts[0][:MAX_CHARS] if parts else ""


TIMESTAMP = re.compile(
    r"(?:\b(?:time|ts)=)?[\[\"]?(?:\d{4}[-/]\d\d[-/]\d\d[T ]+|\d\d[ /]\w{3}[ /]\d{4}[ :])?"
    r"\d\d?:\d\d:\d\d(?:[.,]\d+)?(?:Z| ?[-+]\d\d:?\d\d| UTC)?[\]\"]? ?"
)

MAX_TIMESTAMP_COLUMN = 12
"""A time further to the right is part of the message."""


def message_of(text: str) -> str:
    """Return a line without its own timestamp, and a line of JSON with its message first, so that it fits a row."""
    try:
        fields = json.loads(text)
    except (ValueError, RecursionError):
        fields = None
    if isinstance(fields, dict) and ("msg" in fields or "message" in fields):
        key = "msg" if "msg" in fields else "message"
        others = (f"{name}={value}" for name, value in fields.items() if name not in (key, "time", "ts", "timestamp"))
        return " ".join([str(fields[key]), *others])
    stamp = TIMESTAMP.search(text)
    if stamp and stamp.start() <= MAX_TIMESTAMP_COLUMN and stamp.end() < len(text):
        text = f"{text[: stamp.start()].rstrip()} {text[stamp.end() :]}"
    return text.strip()
