"""Picks the lines of a node's stderr that most likely explain why it exited.

Some languages print the cause first (Go, Java), and others last (Python), so both edges of the log matter.
"""

import re
from pathlib import Path

EDGE_BYTES = 4096
"""How much is read from the start and from the end of a log."""

MAX_LINE_CHARS = 200
"""Longer lines are truncated."""

ERROR_LINE = re.compile(r"(error|exception|panic|panicked|fatal)\b", re.IGNORECASE)

SERVICE_ENDED = "chaosctl: the service ended"
"""Start of the line that the adapter appends to the output of a service."""


def edge_lines(text: str) -> list[str]:
    """Return [first line, likely cause, last line], or all lines if there are fewer than two.

    The likely cause is the node's last line that looks like an error, or else simply its last line.
    """
    lines = [line for line in text.splitlines() if line.strip()]
    edges = lines if len(lines) < 2 else [lines[0], _likely_cause(lines), lines[-1]]
    return [line.strip()[:MAX_LINE_CHARS] for line in edges]


def edges_of_log(path: Path, offset: int) -> list[str]:
    """Return the `edge_lines` of a file from a byte offset on, or [] if it cannot be read."""
    try:
        with path.open("rb") as log:
            log.seek(offset)
            head = log.read(EDGE_BYTES)
            log.seek(max(log.tell(), path.stat().st_size - EDGE_BYTES))
            return edge_lines((head + log.read()).decode("utf-8", "replace"))
    except OSError:
        return []


def _likely_cause(lines: list[str]) -> str:
    node_lines = [line for line in lines if not line.startswith(SERVICE_ENDED)] or lines
    if node_lines[-1].startswith("chaosctl"):  # A built-in node states the cause last.
        return node_lines[-1]
    for line in reversed(node_lines):
        is_stack_frame = line[0].isspace()
        if ERROR_LINE.search(line) and not is_stack_frame:
            return line
    return node_lines[-1]
