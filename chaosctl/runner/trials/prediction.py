"""Predicts a later request of a scenario, so that it can be sent before an earlier one is answered.

Most of a request is the same in every copy. The rest comes from the copy's ID, from an earlier request or answer, or is
drawn at random. `learn` finds those sources in a few whole copies:

    POST /orders/17/cancel      "POST /orders/", the "id" in the answer to step 0, "/cancel"
    POST /orders/18/cancel

If a part comes from an answer that has not come yet, the two requests cannot overlap for a real client either.
"""

import json
import re
import secrets
import string
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple
from urllib.parse import parse_qsl, quote, quote_plus, unquote

from chaosctl.services.adapter.http.messages import RelayedRequest, Response

MAX_CHARS = 100_000
"""Only this much of a message is searched for values, and a longer request is not predicted."""

MIN_RANDOM_CHARS = 4

_WORDS = re.compile(r"[^\s/?&=;,\"']+"), re.compile(r"[A-Za-z0-9]+")
_RANDOM = re.compile(r"[A-Za-z0-9_-]*")
_FORM_FIELD = re.compile(r'name="([^"]{1,100})"[^>]{0,300}?(?:value|content)="([^"]*)"')
_ENCODINGS: dict[str, Callable[[str], str]] = {
    "plain": str,
    "path": lambda text: quote(text, safe=""),
    "form": quote_plus,
    "decoded": unquote,
}


class Transcript(NamedTuple):
    """What a copy has sent and got so far, by the number of the step."""

    id: str
    exchanges: Mapping[int, tuple[RelayedRequest, Response | None]]


class _Source(NamedTuple):
    name: str
    encoding: str


class _Random(NamedTuple):
    examples: list[str]


Template = list[str | _Source | _Random]


def learn(transcripts: Sequence[Transcript], step: int, later: int) -> Template | None:
    """Return how to make the request of step `later` once that of `step` has arrived, or None if that is impossible."""
    sources = _sources(transcripts, step)
    texts = [_as_text(transcript.exchanges[later][0]) for transcript in transcripts]
    answers = [_answers_before(transcript, later) for transcript in transcripts]
    template: Template = []
    while any(texts) and len(texts[0]) < MAX_CHARS:
        if (found := _next_part(texts, sources, answers)) is None:
            return None
        part, values = found
        template.append(part)
        texts = [text[len(value) :] for text, value in zip(texts, values, strict=True)]
    return None if any(texts) else template


def predict(template: Template, transcript: Transcript, step: int) -> RelayedRequest | None:
    """Return the request for a copy that has got as far as `step`, or None if it lacks a value."""
    values = _known_values(transcript, step)
    parts = []
    for part in template:
        if isinstance(part, _Source):
            if part.name not in values:
                return None
            parts.append(_ENCODINGS[part.encoding](values[part.name]))
        else:
            parts.append(_draw(part.examples) if isinstance(part, _Random) else part)
    head, _, body = "".join(parts).partition("\n\n")
    first_line, *lines = head.split("\n")
    method, _, target = first_line.partition(" ")
    headers = {name: value for name, _, value in (line.partition(": ") for line in lines)}
    return RelayedRequest(method, target, headers, body.encode(errors="surrogateescape"))


def _sources(transcripts: Sequence[Transcript], step: int) -> list[tuple[_Source, list[str]]]:
    """Return all that is known at a step and differs between the copies, with its values, the longest first."""
    tables = [_known_values(transcript, step) for transcript in transcripts]
    sources = [
        (_Source(name, encoding), [encode(table[name]) for table in tables])
        for name in reversed(tables[0])  # Of equal values the latest: two counters may run side by side for a while.
        if all(table.get(name) for table in tables) and len({table[name] for table in tables}) > 1
        for encoding, encode in _ENCODINGS.items()
    ]
    sources.sort(key=lambda source: -len(source[1][0]))
    return sources


def _next_part(
    texts: list[str], sources: list[tuple[_Source, list[str]]], answers: list[str]
) -> tuple[str | _Source | _Random, list[str]] | None:
    """Return the part with which all texts start, and its value in each. None if it may be from one of `answers`."""
    if found := next((source for source in sources if all(map(str.startswith, texts, source[1]))), None):
        return found
    if len({text[:1] for text in texts}) == 1:
        return texts[0][0], [texts[0][0]] * len(texts)
    values = [_RANDOM.findall(text[:200])[0] for text in texts]
    if min(map(len, values)) < MIN_RANDOM_CHARS or any(map(str.__contains__, answers, values)):
        return None
    return _Random(values), values


def _as_text(request: RelayedRequest) -> str:
    headers = "".join(f"\n{name}: {value}" for name, value in request.headers.items())
    return f"{request.method} {request.target}{headers}\n\n{request.body.decode(errors='surrogateescape')}"


def _answers_before(transcript: Transcript, later: int) -> str:
    answers = (response for number, (_, response) in transcript.exchanges.items() if number < later and response)
    return "".join(f"{each.headers}{each.cookies}{each.body[:MAX_CHARS]!r}" for each in answers)


def _draw(examples: list[str]) -> str:
    """Return a text like these. Where they agree, as in the dashes of a UUID, it does too."""
    used = set("".join(examples)) - {"-", "_"}
    alphabets = (string.digits, string.hexdigits[:16], string.ascii_lowercase, string.ascii_lowercase + string.digits)
    alphabet = next((each for each in alphabets if used <= set(each)), string.ascii_letters + string.digits)
    columns = zip(*examples, strict=False)
    return "".join(column[0] if len(set(column)) == 1 else secrets.choice(alphabet) for column in columns)


def _known_values(transcript: Transcript, step: int) -> dict[str, str]:
    """Return all that a copy has shown when it has sent the request of a step, and has no answer to it yet."""
    values = {"id": transcript.id}
    for number, (request, response) in sorted(transcript.exchanges.items()):
        if number <= step:
            fields = [("target", request.target), *request.headers.items()]
            values |= {f"request {number} {name}": value for name, value in _values(fields, request.body)}
        if number < step and response:
            fields = [(name.decode("latin-1"), value) for name, value in response.headers.items() if name != b"date"]
            fields += [(cookie.partition("=")[0], cookie.partition(";")[0]) for cookie in response.cookies]
            values |= {f"answer {number} {name}": value for name, value in _values(fields, response.body)}
    return values


def _values(fields: list[tuple[str, str]], body: bytes) -> Iterator[tuple[str, str]]:
    """Yield the named values of one message, and each word of them."""
    text = body[:MAX_CHARS].decode(errors="replace")
    try:
        fields = [*fields, *_leaves(json.loads(text), "body")]
    except (ValueError, RecursionError):
        fields = [*fields, *(_FORM_FIELD.findall(text) or parse_qsl(text) or [("body", text[:200])])]
    seen: Counter[str] = Counter()
    for name, value in fields:
        seen[name] += 1
        yield f"{name}#{seen[name]}", value
        for level, pattern in enumerate(_WORDS):
            words = pattern.findall(value[:2000])
            yield from ((f"{name}#{seen[name]}[{level}.{number}]", word) for number, word in enumerate(words))


def _leaves(value: object, path: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _leaves(item, f"{path}.{key}")
    else:
        yield path, str(value)
