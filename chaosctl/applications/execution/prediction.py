"""Predicts a later request of a scenario, so that a race can send it before an earlier request is answered.

We take the request of another iteration of the scenario, and put in the values of the current iteration. `learn` finds
the *places* for those values by comparing a few complete iterations:

    POST /orders/17/notes   {"by": "Ann Lee"}
    POST /orders/18/notes   {"by": "Dr. Bo Chan"}

Here, "orders/" is always followed by the "id" from the answer to step 0, so that is a place, and the "id" is its
*source*. The name is in no earlier message, so it is a *free* value, which the scenario makes up.

Only the scenario knows what form a free value must have, such as that of a valid IBAN. So a new iteration, the *donor*,
runs up to the later request and supplies the free values. The donor's own request never reaches the application. UUIDs
and random hexadecimal digits, called *tokens*, need no donor, because we can draw them ourselves.

If a value comes from an answer that has not come yet, the two requests cannot overlap for a real client either.
"""

import json
import re
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache
from itertools import islice, pairwise
from typing import NamedTuple
from urllib.parse import parse_qsl, quote, quote_plus, unquote
from uuid import uuid4

from chaosctl.services.adapter.http.messages import RelayedRequest, Response

MAX_CHARS = 100_000
"""Only this much of a message is searched for values, and a longer request is not made."""

MIN_UNIQUE_CHARS = 8
"""A shorter value also occurs by chance, so it is recognized by the text before it."""

MAX_SPLIT_CHARS = 2000
"""Only this much of a field is split into words."""

MAX_PLAIN_BODY_CHARS = 200
"""Of a body without fields, this much counts as its one value."""

LOGIN_MARK = "\0"
"""Stands before a decoded login. No header has this character."""

CONTEXT_CHARS = 24
MAX_PLACES = 1000
FIRST_MARK = 0xD800
"""In a template, place number n is marked by the character `FIRST_MARK + n`.

These characters are high surrogates, which no decoded text contains.
"""

_DELIMITED_WORD = re.compile(r"[^\s/?&=;,\"']+")
_ALPHANUMERIC_WORD = re.compile(r"[A-Za-z0-9]+")
_TOKEN = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f-]{21}|(?<![A-Za-z0-9])(?!\d+\b)[0-9a-f]{8,32}\b")
"""A UUID, or random hexadecimal digits."""
_TIME = re.compile(r"(?:\d{4}-\d\d-\d\d.)?\d\d(?:(?::|%3A)\d\d){1,2}(\.\d*[1-9])?[.0]*Z?|\b[12]\d{9}\b(\.\d*[1-9])?")
"""Such as 2025-01-31T12:00:00Z, 12:00, or seconds since 1970. The groups capture a fraction of a second, if any."""
_BASIC_LOGIN = re.compile(r"Basic ((?:[A-Za-z0-9+/]{4})+(?:[A-Za-z0-9+/]{2}[A-Za-z0-9+/=]=)?)")
_FIELDS_IN_TEXT = (
    re.compile(r'name="([^"]{1,100})"[^>]{0,300}?(?:value|content)="([^"]*)"'),
    re.compile(r'\b(href|action|filename)="([^"]{1,300})"'),
    re.compile(r'; name="([^"]{1,100})"\r\n\r\n(.{0,2000}?)\r\n--', re.DOTALL),
)
"""Patterns for the name and the value of a field in HTML or in a multipart body."""
_ENCODINGS: tuple[Callable[[str], str], ...] = (
    str,
    lambda text: json.dumps(text)[1:-1],
    lambda text: json.dumps(text, ensure_ascii=False)[1:-1],
    lambda text: quote_plus(text, errors="replace"),
    lambda text: quote(text, safe="", errors="replace"),
    unquote,
)
"""The forms in which a value may reappear in a request: as it is, escaped for JSON or a URL, or unescaped."""

_Column = list[str]
"""The same field or request as it was in each iteration, such as ["17", "18"]."""


class Transcript(NamedTuple):
    """What an iteration has sent and got so far, by the number of the step."""

    id: str
    exchanges: Mapping[int, tuple[RelayedRequest, Response | None]]
    addresses: Mapping[str, str] = {}
    """The address at which this iteration reaches each program, which appears in the Host header of its requests."""

    def request(self, step: int) -> RelayedRequest:
        request, _response = self.exchanges[step]
        return request


class Unpredictable(Exception):
    """A request cannot be sent ahead of its time. The text says why, with `{}` for the name of `step`."""

    def __init__(self, why: str, step: int) -> None:
        super().__init__(why)
        self.step = step


class _Source(NamedTuple):
    """A field of a step's request or answer, from which a later request may take a value."""

    step: int
    is_answer: bool
    name: str


class _Place(NamedTuple):
    """Where a request has the value of a `source`: right after the text `context`, or anywhere if that is empty."""

    source: _Source
    encode: Callable[[str], str]
    context: str
    is_certain: bool
    """False if the iterations may have had that value there by chance."""


class Template(NamedTuple):
    """How to make the request of step `later`."""

    later: int
    places: list[_Place]
    texts: _Column
    """That request as each complete iteration sent it, with a mark instead of the value in each place."""

    @property
    def needs_donor(self) -> bool:
        return len({_TOKEN.sub("", text) for text in self.texts}) > 1


def learn(transcripts: Sequence[Transcript], step: int, later: int) -> Template:
    """Return how to predict the request of step `later` while `step` is still unanswered. Raises Unpredictable.

    We mark each place whose source is known by then, and make sure that all values which still vary are free.
    """
    texts = [_as_text(transcript.request(later)) for transcript in transcripts]
    if max(map(len, texts)) > MAX_CHARS:
        raise Unpredictable(f"{{}} is longer than {MAX_CHARS // 1000} kB", later)
    sources = _varying([_values_before(transcript, later) for transcript in transcripts])
    places: list[_Place] = []
    for source, values in sources.items():
        is_known = source.step < step or (source.step == step and not source.is_answer)
        while is_known and len(places) < MAX_PLACES and (place := _find_place(source, values, texts)):
            texts = [_marked(text, place, value, len(places)) for text, value in zip(texts, values, strict=True)]
            places.append(place)
    _require_free(texts, sources, transcripts)
    _require_no_ids_from_answers(texts, transcripts, step, later)
    return Template(later, places, texts)


def predict(template: Template, transcript: Transcript, donor: Transcript | None) -> RelayedRequest:
    """Return the request for an iteration that has got as far as the earlier step. Raises Unpredictable."""
    text = _donated(template, donor) if donor else _with_new_tokens(template.texts)
    values = _values_before(transcript, template.later)
    for number, place in enumerate(template.places):
        if place.source not in values:
            raise Unpredictable("it uses a value of {} that is sometimes missing", place.source.step)
        text = text.replace(chr(FIRST_MARK + number), place.encode(values[place.source]))
    return _as_request(text)


# Places.


def _varying(tables: list[dict[_Source, str]]) -> dict[_Source, _Column]:
    """Return the sources whose values differ between the iterations, the longest value first.

    `tables` has the values of each iteration by their source.
    """
    # Two sources may have equal values, because two counters can run side by side for a while. We then prefer the later
    # source.
    columns = {source: [table.get(source, "") for table in tables] for source in reversed(tables[0])}
    varying = [source for source, values in columns.items() if all(values) and len(set(values)) > 1]
    first_iteration = tables[0]
    varying.sort(key=lambda source: -len(first_iteration[source]))
    return {source: columns[source] for source in varying}


def _find_place(source: _Source, values: _Column, texts: _Column) -> _Place | None:
    """Return a place at which the request of every iteration has that iteration's value of `source`, or None."""
    # A match may be chance if a value repeats, or is a time in whole seconds, on which two clocks often agree.
    is_certain = _are_distinct(values) and not all(map(_has_whole_seconds, values))
    for encode in _ENCODINGS:
        encoded = list(map(encode, values))
        if not all(value in text for text, value in zip(texts, encoded, strict=True)):
            continue
        if min(map(len, encoded)) >= MIN_UNIQUE_CHARS:
            return _Place(source, encode, "", is_certain)
        for context in _contexts(encoded[0], texts[0]):
            counts = {len(_pattern(context, value).findall(text)) for text, value in zip(texts, encoded, strict=True)}
            if len(counts) == 1 and counts != {0}:  # Each request has its value there, and equally often.
                return _Place(source, encode, context, is_certain)
    return None


def _contexts(value: str, text: str) -> Iterator[str]:
    """Yield the texts before a short value by which its place might be recognized, in the order in which to try them.

    For 17 in "POST /orders/17", these are the last name with its punctuation ("orders/"), a longer stretch of text
    ("POST /orders/"), and the punctuation alone ("/").
    """
    found = islice(re.finditer(rf"(?<!\d){re.escape(value)}(?![A-Za-z0-9])", text), MAX_PLACES)
    befores = [text[max(0, each.start() - CONTEXT_CHARS) : each.start()] for each in found]
    for ending in (r"[A-Za-z_]+\W*\Z", r"(?s).+", r"[\W_]+\Z"):
        yield from dict.fromkeys(context for before in befores for context in re.findall(ending, before))


def _pattern(context: str, value: str) -> re.Pattern[str]:
    end = "(?![A-Za-z0-9])" if context else ""
    return re.compile(f"(?<={re.escape(context)}){re.escape(value)}{end}")


def _marked(text: str, place: _Place, value: str, number: int) -> str:
    return _pattern(place.context, place.encode(value)).sub(chr(FIRST_MARK + number), text)


def _are_distinct(values: _Column) -> bool:
    return bool(values) and len(set(values)) == len(values)


def _has_whole_seconds(value: str) -> bool:
    time = _TIME.search(value)
    return time is not None and not any(time.groups())


# The values that still vary once all places are marked. They must be free, because they will come from the donor. If
# one were the ID of the donor's order, the request would act on the donor's data, and race with nothing.


def _require_free(texts: _Column, sources: dict[_Source, _Column], transcripts: Sequence[Transcript]) -> None:
    """Raise Unpredictable if the texts still have a value of a message that comes between the two requests."""
    # A value that a GET request sends first is still free: a test may draw a name, and ask whether it is taken.
    looked_up = []
    for source, values in sorted(sources.items()):
        place = _find_place(source, values, texts)
        if not (place and place.is_certain) or values in looked_up:
            continue
        if source.is_answer:
            raise Unpredictable("it needs a value from the answer to {}", source.step)
        if transcripts[0].request(source.step).method != "GET":
            raise Unpredictable("it needs a value that {} sends first", source.step)
        looked_up.append(values)


def _require_no_ids_from_answers(texts: _Column, transcripts: Sequence[Transcript], step: int, later: int) -> None:
    """Raise Unpredictable if the texts still have something like an ID that came from an earlier answer.

    `_require_free` finds only values that are in the same field each time. This function searches the whole answers for
    long words with digits, and for numbers that rise from one iteration to the next.

    For example, a scenario gets a growing list of orders, and pays the last one. Three iterations pay 17, 18 and 19,
    each from another field of the answer. These numbers rise, so they may be IDs.
    """
    words = list(map(_words_with_digits, texts))
    constant = set(words[0]).intersection(*words)
    varying = [[word for word in each if word not in constant] for each in words]
    for number in sorted(each for each in transcripts[0].exchanges if each < later):
        taken = [
            _first_seen_in_answer(own_words, transcript, number)
            for own_words, transcript in zip(varying, transcripts, strict=True)
        ]
        columns = zip(*taken, strict=False)  # The first such word of each iteration, then the second, and so on.
        if any(map(_may_be_ids, columns)):
            if number < step:
                raise Unpredictable("chaosctl cannot tell which value it takes from the answer to {}", number)
            raise Unpredictable("it needs a value from the answer to {}", number)


def _first_seen_in_answer(words: list[str], transcript: Transcript, step: int) -> list[str]:
    request, response = transcript.exchanges[step]
    if not (words and response):
        return []
    answer = f"{response.headers} {response.cookies} {response.body[:MAX_CHARS].decode(errors='replace')}"
    new = set(_words_with_digits(answer)) - set(_words_with_digits(request.target))
    return [word for word in words if word in new]


def _words_with_digits(text: str) -> list[str]:
    return [word for word in _ALPHANUMERIC_WORD.findall(_TIME.sub(" ", text)) if not word.isalpha()]


def _may_be_ids(words: Sequence[str]) -> bool:
    if max(map(len, words)) >= MIN_UNIQUE_CHARS:
        return True
    return all(map(str.isdigit, words)) and all(int(one) < int(other) for one, other in pairwise(words))


# New free values.


def _donated(template: Template, donor: Transcript) -> str:
    """Return the request of a donor, with a mark in each place."""
    text = _as_text(donor.request(template.later))
    values = _values_before(donor, template.later)
    for number, place in enumerate(template.places):
        if value := values.get(place.source):
            text = _marked(text, place, value, number)
        if place.is_certain and chr(FIRST_MARK + number) not in text:
            raise Unpredictable("it does not always use a value of {} in the same way", place.source.step)
    return text


def _with_new_tokens(texts: _Column) -> str:
    """Return the first iteration's request, with a new random value for each token that varies between iterations."""

    # A token that occurs several times, such as the boundary of a multipart body, must get the same new value.
    @cache
    def draw(token: str) -> str:
        if any(token in text for text in texts[1:]):
            return token
        return str(uuid4()) if "-" in token else uuid4().hex[: len(token)]

    return _TOKEN.sub(lambda found: draw(found[0]), texts[0])


# Messages as texts and values.


def _as_text(request: RelayedRequest) -> str:
    headers = "".join(f"\n{name}: {_decoded_login(value)}" for name, value in request.headers.items())
    return f"{request.method} {request.target}{headers}\n\n{request.body.decode(errors='surrogateescape')}"


def _as_request(text: str) -> RelayedRequest:
    head, _, body = text.partition("\n\n")
    first_line, *lines = head.split("\n")
    method, _, target = first_line.partition(" ")
    headers = {}
    for line in lines:
        name, _, value = line.partition(": ")
        headers[name] = _encoded_login(value)
    return RelayedRequest(method, target, headers, body.encode(errors="surrogateescape"))


def _decoded_login(header: str) -> str:
    """Return a header with its Basic login in plain text, because Base64 would hide the user's name."""
    login = _BASIC_LOGIN.fullmatch(header)
    if login is None:
        return header
    return LOGIN_MARK + b64decode(login[1]).decode(errors="surrogateescape")


def _encoded_login(header: str) -> str:
    if not header.startswith(LOGIN_MARK):
        return header
    login = header.removeprefix(LOGIN_MARK).encode(errors="surrogateescape")
    return f"Basic {b64encode(login).decode()}"


def _values_before(transcript: Transcript, later: int) -> dict[_Source, str]:
    """Return each field of the requests and answers before step `later`, and also each single word of those fields.

    A scenario may use only a part of a field. So "/orders/A-17" also gives the words "orders" and "A-17" at level 0,
    and "orders", "A" and "17" at level 1. The names of sources only have to be the same in each iteration.
    """
    # The ID and the addresses of an iteration are known from its start, so they count as part of its first request.
    fields = {_Source(0, is_answer=False, name="id"): transcript.id} | _sent_fields(transcript)
    fields |= {_Source(0, is_answer=False, name=f"{name} address"): at for name, at in transcript.addresses.items()}
    for number, (_request, response) in transcript.exchanges.items():
        if response:
            head = [(name.decode("latin-1"), value) for name, value in response.headers.items() if name != b"date"]
            head += [(cookie.partition("=")[0], cookie.partition(";")[0]) for cookie in response.cookies]
            fields |= {
                _Source(number, is_answer=True, name=name): value for name, value in _fields(head, response.body)
            }
    values = {}
    earlier = [source for source in fields if source.step < later]
    for source in sorted(earlier, key=lambda each: (each.step, each.is_answer)):
        text = _TIME.sub(" ", fields[source][:MAX_SPLIT_CHARS])
        for level, pattern in enumerate((_DELIMITED_WORD, _ALPHANUMERIC_WORD)):
            for number, word in enumerate(pattern.findall(text)):
                values[source._replace(name=f"{source.name}[{level}.{number}]")] = word
        values[source] = fields[source]
    return values


def _sent_fields(transcript: Transcript) -> dict[_Source, str]:
    fields: dict[_Source, str] = {}
    for number, (request, _response) in transcript.exchanges.items():
        path, _, query = request.target.partition("?")
        head = [("path", part) for part in path.split("/")]
        head += parse_qsl(query)
        head += [(name, _decoded_login(value)) for name, value in request.headers.items()]
        fields |= {_Source(number, is_answer=False, name=name): value for name, value in _fields(head, request.body)}
    return fields


def _fields(head: list[tuple[str, str]], body: bytes) -> Iterator[tuple[str, str]]:
    """Yield the values of one message, each with a name of its own."""
    text = body[:MAX_CHARS].decode(errors="replace")
    try:
        in_body = list(_leaves(json.loads(text), "body"))
    except (ValueError, RecursionError):
        in_body = [field for pattern in _FIELDS_IN_TEXT for field in pattern.findall(text)]
        in_body = in_body or parse_qsl(text) or [("body", text[:MAX_PLAIN_BODY_CHARS])]
    seen: Counter[str] = Counter()
    for name, value in head + in_body:
        seen[name] += 1
        yield f"{name}#{seen[name]}", value


def _leaves(value: object, path: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, item in value.items():
            yield from _leaves(item, f"{path}.{key}")
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _leaves(item, f"{path}.{index}")
    else:
        yield path, str(value)
