"""Turns a reply into the `Answer` that is recorded. Its body may contain secrets, so only digests are kept."""

import json
from contextlib import suppress
from urllib.parse import parse_qsl, urlsplit

from chaosctl.applications.records.trials import Answer
from chaosctl.applications.reference.cells import Flattener
from chaosctl.applications.reference.redaction import Redactor
from chaosctl.services.requests.relay import Reply
from chaosctl.services.traffic.labels import mask_name

MAX_TEXTS_OF_ANSWER = 32
"""Bounds `Answer.texts`, because every answer is recorded, and its body may be a long list."""


def redacted_answer(reply: Reply, flattener: Flattener, redactor: Redactor) -> Answer:
    """Return what may be recorded. The *shape* is the keys at the top of a JSON body, and the target of a redirect."""
    if (response := reply.response) is None:
        return Answer(status=reply.status, is_error=reply.is_error)
    body: object = response.body.decode(errors="replace")
    shape: list[str] = []
    with suppress(ValueError, RecursionError):
        body = json.loads(response.body)
    if isinstance(body, dict):
        shape = sorted({mask_name(key.encode(errors="replace")) for key, value in body.items() if value is not None})
    if response.location:
        location, _, _fragment = response.location.partition("#")
        target = urlsplit(location.rpartition("]")[2])  # `urlsplit` rejects a malformed host in brackets.
        parameter_names = list(dict(parse_qsl(target.query)))
        shape += [mask_name(part.encode()) for part in (target.path, *parameter_names)]
    cells = flattener.cells({"body": body, "cookies": response.cookies})
    texts = [cell for cell in cells.values() if isinstance(cell, str)]
    return Answer(
        status=reply.status,
        texts=tuple(redactor.digest(text) for text in texts[:MAX_TEXTS_OF_ANSWER]),
        shape=redactor.digest(repr(shape)) if shape else "",
        digest=redactor.digest(repr(sorted((path, str(cell)) for path, cell in cells.items()))),
        is_error=reply.is_error,
    )
