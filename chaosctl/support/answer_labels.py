"""How the label of an answer names its request: `COMMIT` gets `answer to COMMIT`, or `error answer to COMMIT`.

`services/traffic/` writes these labels into the recording, and the core reads them to draw the path of a request.
"""

import re
from enum import StrEnum


class AnswerKind(StrEnum):
    """The first words of an answer's label."""

    OK = "answer to"
    EMPTY = "empty answer to"
    """No row, job or value. This tells a poll that found nothing from the one that found a request."""
    ERROR = "error answer to"

    @classmethod
    def of(cls, label: str) -> "AnswerKind | None":
        """Return the kind with which a label begins, if any."""
        return next((kind for kind in cls if label.startswith(f"{kind} ")), None)


def asked_label(label: str) -> str:
    """Return the label of the request that a message answers, or else its own."""
    return re.sub(f"^({'|'.join(AnswerKind)}) ", "", label)
