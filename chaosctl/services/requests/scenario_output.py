"""Finds the failed assertion in what a scenario has printed.

The last lines would not do, because most test runners end with statistics, far below the failure. So we look for the
forms that common runners use. From pytest's line `E   assert 402 == 200`, for example, we take `assert 402 == 200`.
"""

import re
from collections.abc import Sequence

MAX_LINES = 12
"""The length of an excerpt."""
LINES_ABOVE = 5
"""How many lines of an excerpt come before the failure. There are more if the output ends soon after it."""
MAX_LINE_CHARS = 400
MAX_FURTHER_LINES = 3
"""How many lines below the failure `failed_assertion` may add to it."""

_FIRST = 0
_LAST = -1

_FAILURES = [
    (r"^E +(\S.*)", _FIRST),  # pytest
    (r"^\s+error: (?:\|-|'?(.*?)'?)$", _FIRST),  # TAP, as from node --test
    (r"^\s*(?:Error: )?(expect\(.*\)\.\w+.*?)(?: //.*)?$", _FIRST),  # Jest and Playwright
    # unittest, Mocha, Vitest, JUnit, Newman
    (r"^\s*(?:[0-9]+\. +)?([\w.]*Assertion\w*(?: \[\w+\])?[: ] *\S.*)", _FIRST),
    (r"^\s*(\w+_test\.go:[0-9]+:.*|Failure/Error:.*|error: Assert.*|✗ .*)", _FIRST),  # Go, RSpec, Hurl, k6
    (r"^\s*([\w.]*(?:Error|Exception): .*)", _LAST),  # Any exception, such as "KeyError: 'id'".
    (r"(?i)^(?=\s*\S+ +\S)(.*(?:assert|error|expected).*)", _LAST),  # The statement above a bare "AssertionError".
    (r"^\s*(not ok .*)", _FIRST),  # TAP without a message.
    (r"(.+)", _LAST),  # Nothing is recognised, so take the last line.
]
"""The patterns for a line that states a failure, the most reliable pattern first.

If several lines match a pattern, `_FIRST` or `_LAST` says which of those lines we take.
"""

_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_NOISE = re.compile(r"^\s*(at .*:[0-9]+\)?( \{)?|.*\(node:.*|(duration_ms|failureType): .*|[-|^~ ]*)$")
"""A line that says nothing about the failure: a stack frame, a note of Node.js, or a row of markers."""
_VALUES = re.compile(r"(?i)^\s*(expected|received|got)\b[\w ]*:|actual value|\| +(actual|expected):")
"""A line with one of the compared values, such as `Expected: 200` or `Received: 402`."""
_END_OF_MESSAGE = re.compile(r"^\s*(code|name|stack|generatedMessage): |^\s*\.\.\.$")
"""In TAP, the field after the message of an error, or the `...` that ends all fields."""


def excerpt(output: str) -> list[str]:
    """Return a few lines around the failure, or else the last ones."""
    lines = [line[:MAX_LINE_CHARS] for line in _COLOUR.sub("", output).splitlines()]
    lines = [line for line in lines if not _NOISE.match(line)]
    position, _text = _failure(lines)
    start = max(0, min(position - LINES_ABOVE, len(lines) - MAX_LINES))
    return lines[start : start + MAX_LINES]


def failed_assertion(lines: Sequence[str]) -> str:
    """Return what has failed as one line, with the values that a runner prints below it."""
    position, text = _failure(lines)
    parts = [text]
    for line in lines[position + 1 :]:
        if _END_OF_MESSAGE.match(line) or len(parts) > MAX_FURTHER_LINES:
            break
        is_values = _VALUES.search(line)
        # Besides values, take a line that continues the message: after a colon, or after TAP's bare `error: |-`.
        if is_values or not text or parts[-1].endswith(":"):
            parts.append(line.strip(" |^"))
    return " ".join(" ".join(parts).split()) or "It printed nothing."


def _failure(lines: Sequence[str]) -> tuple[int, str]:
    """Return the index of the line that most likely states the failure, and the text that its pattern captures."""
    for pattern, choice in _FAILURES:
        matches = []
        for position, line in enumerate(lines):
            if match := re.match(pattern, line):
                matches.append((position, match))
        if matches:
            position, found = matches[choice]
            return position, (found[1] or "").strip()
    return 0, ""
