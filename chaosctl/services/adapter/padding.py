"""Makes the values of a workload as large as `value_size` says, while the history keeps their small numbers.

With a size of 24 bytes, the service stores the value 17 as this text:

    v17-vLKNXmBjnPsRRSWNnbLx

The filler follows from the value, so any adapter can verify any read, and a compare-and-set can name the old text.
It is pseudo-random, because a store that compresses would otherwise make the value small again.

A read of any other text returns a description, such as "17 cut off after 10 of 24 bytes". No client has written that,
so the checks fail as for any invented value, and their messages quote it.
"""

import json
from hashlib import shake_128
from os.path import commonprefix
from typing import Any

from chaosctl.experiment.placeholders import as_text

WRITTEN_FIELDS = ("value", "from", "to")
"""The fields of an operation that hold a value."""

MAX_QUOTED_CHARS = 16

_CONSONANTS = b"bcdfghjklmnpqrstvwxzBCDFGHJKLMNPQRSTVWXZ"
"""The letters of the filler. They need no escaping, and spell no word or number that a matcher may look for."""

_LETTER_BY_BYTE = bytes(_CONSONANTS[byte % len(_CONSONANTS)] for byte in range(256))


def with_padded_values(operation: dict[str, Any], size: int) -> dict[str, Any]:
    """Return a client's operation with the texts that the service gets in place of its values."""
    values = {field: operation[field] for field in WRITTEN_FIELDS if operation.get(field) is not None}
    return operation | {field: _padded(value, size) for field, value in values.items()}


def without_padding(answer: object, size: int) -> object:
    """Return the value for which a read or a dequeue has found the text, or else describe what it has found."""
    if answer is None:  # The key does not exist, or the queue is empty.
        return None
    if isinstance(answer, list):  # Siblings: the values of conflicting writes.
        return [without_padding(sibling, size) for sibling in answer]
    text = answer.decode(errors="replace") if isinstance(answer, bytes) else as_text(answer)
    value = value_named_by(text)
    if value is None:
        return f"{len(text)} bytes that begin with {text[:MAX_QUOTED_CHARS]!a}"

    expected = _padded(value, size)
    if text == expected:
        return value
    found = text.removeprefix('"')
    intact_bytes = len(commonprefix([found, expected]))  # noqa: RUF071 - these are texts, and no paths.
    if intact_bytes == len(found) < len(expected):
        return f"{value} cut off after {intact_bytes} of {len(expected)} bytes"
    return f"{value} with wrong bytes from offset {intact_bytes}"


def value_named_by(text: str) -> object:
    """Return the value at the start of a padded text, even if the rest is damaged. None if there is none."""
    text = text.removeprefix('"')  # JSON that was cut off cannot be parsed, so it still has its opening quote.
    if not text.startswith("v"):
        return None
    try:
        value, _end = json.JSONDecoder().raw_decode(text, 1)
    except (ValueError, RecursionError):
        return None
    return value


def _padded(value: object, size: int) -> str:
    """Return the text for a value. It has `size` bytes, unless the value itself needs more."""
    head = f"v{json.dumps(value)}-"
    random_bytes = shake_128(head.encode()).digest(max(0, size - len(head)))
    return head + random_bytes.translate(_LETTER_BY_BYTE).decode()
