"""Reads what the nodes of a run have printed, with the run's time of each line.

    nodes/n1/stderr.log      the text, as the node wrote it, except for secrets. A service's stdout is in it too.
    nodes/n1/stderr.times    rows such as "4096 2500000000": the log had this many bytes at this time

The times are those of the runtime's clock, because nodes print before time 0 is known. `zero_ns` in run.json is
time 0 on that clock. A run without it, such as an old one or one whose runner was killed, has no lines here.
"""

import re
from collections.abc import Iterator
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from chaosctl.recording.files.folder import safe_join
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.support.units import NS_PER_MS

LOG_FILE = "stderr.log"
TIMES_FILE = "stderr.times"

FULL_BYTES = 10 << 20
FULL_LINES = 100_000
"""From either size on, the runner drops lines that repeat others."""

MAX_BYTES = 15 << 20
"""From this size on, it drops all."""

DROPPED_PREFIX = "chaosctl: the log is full: "
"""Begins each line with which the runner says what it has dropped."""

MAX_READ_BYTES = MAX_BYTES + 1024
MAX_READ_LINES = 2 * FULL_LINES
"""Per file. Only a folder that chaosctl did not write has more."""

MAX_LINE_BYTES = 64_000
"""A line of JSON may hold a whole stack trace, whose last line is the error."""

DATA_DIRECTORY = re.compile(r"(?<![^\s'\"=(])/[^\s'\"]{1,500}/nodes/[\w-]+/data(?=/)")
"""The absolute path of a node's `{data}` at the start of a word, wherever the run was stored."""

LOG_DELAY_NS = 50 * NS_PER_MS
"""A program may log a step just after others have seen it, and its line takes a moment to reach the runner."""

TIMES_ROW = re.compile(rb"^(\d{1,18}) (\d{1,18})\n", re.MULTILINE)
COLOUR = re.compile(rb"\x1b\[[\d;]*m")


class LogLine(NamedTuple):
    """A line that is not blank. Its text is untrusted, and not yet `printable`."""

    time: int
    """In nanoseconds, as in the other rows of a run."""
    node: str
    text: str


def has_timed_logs(run: StoredRun) -> bool:
    """Return whether this is a run of services that knows when they have printed what."""
    zero_ns = run.metadata.get("zero_ns")
    return isinstance(zero_ns, int) and 0 <= zero_ns < 10**18 and not run.recording.info.sees_messages


def read_node_logs(run: StoredRun) -> list[LogLine]:
    """Return the lines of all services in order of time. Raises BadInput if a log is a link or a special file."""
    nodes = dict.fromkeys(run.recording.info.nodes) if has_timed_logs(run) else {}
    return sorted((line for node in nodes for line in _lines_of(run, node)), key=attrgetter("time"))


def _lines_of(run: StoredRun, node: str) -> Iterator[LogLine]:
    log, times = (_read(safe_join(run.folder, "nodes", node, name)) for name in (LOG_FILE, TIMES_FILE))
    start, room = 0, MAX_READ_LINES
    for row in TIMES_ROW.finditer(times):
        end = log.rfind(b"\n", start, int(row[1])) + 1
        if end <= start:
            return  # Each row ends a line, so one of the files is damaged.
        time_ns = int(row[2]) - run.metadata["zero_ns"]
        for line in log[start:end].split(b"\n", room)[:-1]:
            room -= 1
            if text := COLOUR.sub(b"", line[:MAX_LINE_BYTES]).decode(errors="replace").rstrip():
                yield LogLine(time_ns, node, text.expandtabs(4))
        if not room:
            return
        start = end


def _read(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(MAX_READ_BYTES)
    except OSError:
        return b""


def with_data_placeholder(text: str) -> str:
    """Return a quote with `{data}` for a node's directory, whose long path would push a file's name off the screen."""
    return DATA_DIRECTORY.sub("{data}", text)
