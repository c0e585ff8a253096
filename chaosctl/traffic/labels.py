"""The wording that all protocols share, and the masking that makes a label the same for every request.

A label names a message by what it does: `GET /orders/17` has the label `GET /orders/*`, and its response has
`answer to GET /orders/*`. Faults select messages by their labels.
"""

import re
from enum import StrEnum

import msgspec

from chaosctl.text import shorten

MAX_NAME_LENGTH = 60
MAX_LISTED = 4

_UUID = re.compile(r"[0-9a-f]{8}(?:-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.IGNORECASE)
_ADDRESS = re.compile(r"(?<![^:/])[^:/]*(?:@|%40)[^:/]*")  # An email address, which may be URL-encoded.
_SEGMENT = re.compile(r"[^:/.{}]+")
_WORD = re.compile(
    r"""
    (?![a-f]{6,}$)                          # Not a hexadecimal ID that happens to have no digit,
    [A-Z]?[a-z]{1,19}(?:[A-Z][a-z]{2,19})*  # but "orders", "Orders" or "orderItems".
    | v[0-9]                                # The version of an API.
    | \*                                    # Masked already.
    |                                       # Nothing, as between two underscores.
    """,
    re.VERBOSE,
)


class Outcome(StrEnum):
    """The first words of an answer's label."""

    OK = "answer to"
    EMPTY = "empty answer to"
    """No row, job or value. This tells a poll that found nothing from the one that found a request."""
    ERROR = "error answer to"


class Meaning(msgspec.Struct, frozen=True):
    """What a parser knows about a message. See `Frame` for the fields; the label is empty if it has none."""

    label: str = ""
    exchange: int = 0
    commits: bool = False
    is_answer: bool = False

    def answer(self, outcome: Outcome = Outcome.OK) -> "Meaning":
        """Return the meaning of the answer to this request."""
        label = f"{outcome} {self.label}" if self.label else ""
        return Meaning(label, self.exchange, commits=self.commits and outcome is not Outcome.ERROR, is_answer=True)


class Summary:
    """The first few different labels of a transaction or batch. Repeats are left out, because their number varies."""

    def __init__(self) -> None:
        self.labels: list[str] = []

    def add(self, label: str) -> None:
        if not label or label in self.labels:
            return
        if len(self.labels) < MAX_LISTED:
            self.labels.append(label)
        elif len(self.labels) == MAX_LISTED:
            self.labels.append("...")

    def after(self, verb: str) -> str:
        """Return a label such as `COMMIT (INSERT orders, INSERT outbox)`."""
        return f"{verb} ({', '.join(self.labels)})" if self.labels else verb


def mask(name: bytes) -> str:
    """Return a path, key or queue name with `*` for each segment that is not made of words: `/orders/*/items`."""
    text = name[:1024].decode("ascii", errors="replace")
    text = _ADDRESS.sub("*", _UUID.sub("*", text))
    return shorten(_SEGMENT.sub(_mask_segment, text), MAX_NAME_LENGTH)


def _mask_segment(segment: re.Match[str]) -> str:
    # All or nothing: random tokens have "-" and "_" too, and a piece of one may look like a word.
    words = segment[0].replace("-", "_").split("_")
    return segment[0] if all(map(_WORD.fullmatch, words)) else "*"
