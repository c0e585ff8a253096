"""Predicts a later request of a scenario, so that a race can send it before an earlier request is answered.

We take the request of another iteration of the scenario, and put in the values of the current iteration. We find the
*places* for those values by comparing a few complete iterations:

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
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from itertools import islice, pairwise
from typing import NamedTuple
from urllib.parse import quote, quote_plus, unquote
from uuid import uuid4

from chaosctl.applications.execution.scenario.transcripts import (
    ALPHANUMERIC_WORD,
    MAX_CHARS,
    TIME,
    MessageField,
    Transcript,
    as_request,
    as_text,
    values_before,
)
from chaosctl.services.adapter.http.messages import RelayedRequest

MIN_UNIQUE_CHARS = 8
"""A shorter value also occurs by chance, so it is recognized by the text before it."""

CONTEXT_CHARS = 24
MAX_PLACES = 1000
FIRST_MARK = 0xD800
"""Each place has one character as its *mark*. The marks are high surrogates, which no decoded text contains."""

_TOKEN = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f-]{21}|(?<![A-Za-z0-9])(?!\d+\b)[0-9a-f]{8,32}\b")
"""A UUID, or random hexadecimal digits."""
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


class Unpredictable(Exception):
    """A request cannot be sent ahead of its time. The text says why, with `{}` for the name of `step`."""

    def __init__(self, why: str, step: int) -> None:
        super().__init__(why)
        self.step = step


class _Place(NamedTuple):
    """Where a request has the value of a `source`: right after the text `context`, or anywhere if that is empty."""

    source: MessageField
    encode: Callable[[str], str]
    context: str
    is_certain: bool
    """False if the iterations may have had that value there by chance."""

    def marked(self, text: str, value: str, mark: str) -> str:
        """Return a request with `mark` instead of the `value` in this place."""
        return _pattern(self.context, self.encode(value)).sub(mark, text)


class Template(NamedTuple):
    """How to make the request of step `later`."""

    later: int
    place_by_mark: dict[str, _Place]
    texts: _Column
    """That request as each complete iteration sent it, with a mark instead of the value in each place."""

    @property
    def needs_donor(self) -> bool:
        """Whether the requests still differ in something other than their places and tokens."""
        return len({_TOKEN.sub("", text) for text in self.texts}) > 1


def learn_template(transcripts: Sequence[Transcript], unanswered: int, later: int) -> Template:
    """Return how to predict the request of step `later` while an earlier step is `unanswered`. Raises Unpredictable.

    We mark each place whose source is known by then, and make sure that all values which still vary are free.
    """
    texts = [as_text(transcript.request(later)) for transcript in transcripts]
    if max(map(len, texts)) > MAX_CHARS:
        raise Unpredictable(f"{{}} is longer than {MAX_CHARS // 1000} kB", later)
    sources = _varying_fields([values_before(transcript, later) for transcript in transcripts])
    place_by_mark: dict[str, _Place] = {}
    for source, values in sources.items():
        is_known = source.step < unanswered or (source.step == unanswered and not source.is_answer)
        if not is_known:
            continue
        # A value may have several places. Each is found only once, because its mark replaces the value.
        while len(place_by_mark) < MAX_PLACES and (place := _find_place(source, values, texts)):
            mark = chr(FIRST_MARK + len(place_by_mark))
            place_by_mark[mark] = place
            texts = [place.marked(text, value, mark) for text, value in zip(texts, values, strict=True)]
    _require_free(texts, sources, transcripts)
    _require_no_ids_from_answers(texts, transcripts, unanswered, later)
    return Template(later, place_by_mark, texts)


def predict(template: Template, transcript: Transcript, donor: Transcript | None) -> RelayedRequest:
    """Return the request for an iteration that has got as far as the earlier step. Raises Unpredictable."""
    text = _donated(template, donor) if donor else _with_new_tokens(template.texts)
    values = values_before(transcript, template.later)
    for mark, place in template.place_by_mark.items():
        if place.source not in values:
            raise Unpredictable("it uses a value of {} that is sometimes missing", place.source.step)
        text = text.replace(mark, place.encode(values[place.source]))
    return as_request(text)


# Places.


def _varying_fields(iterations: list[dict[MessageField, str]]) -> dict[MessageField, _Column]:
    """Return the fields whose values differ between the iterations, in the order in which to try them as sources.

    The longest value comes first, and of equally long values the latest. That decides between two counters which run
    side by side for a while, and so have equal values.
    """
    first = iterations[0]
    columns = {field: [values.get(field, "") for values in iterations] for field in first}
    varying = [field for field, values in columns.items() if all(values) and len(set(values)) > 1]
    position = {field: number for number, field in enumerate(varying)}
    varying.sort(key=lambda field: (len(first[field]), position[field]), reverse=True)
    return {field: columns[field] for field in varying}


def _find_place(source: MessageField, values: _Column, texts: _Column) -> _Place | None:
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
    last_name = r"[A-Za-z_]+\W*\Z"
    whole_stretch = r"(?s).+"
    punctuation = r"[\W_]+\Z"
    for ending in (last_name, whole_stretch, punctuation):
        yield from dict.fromkeys(context for before in befores for context in re.findall(ending, before))


def _pattern(context: str, value: str) -> re.Pattern[str]:
    end = "(?![A-Za-z0-9])" if context else ""
    return re.compile(f"(?<={re.escape(context)}){re.escape(value)}{end}")


def _are_distinct(values: _Column) -> bool:
    return bool(values) and len(set(values)) == len(values)


def _has_whole_seconds(value: str) -> bool:
    time = TIME.search(value)
    return time is not None and not any(time.groups())


# The values that still vary once all places are marked. They must be free, because they will come from the donor. If
# one were the ID of the donor's order, the request would act on the donor's data, and race with nothing.


def _require_free(texts: _Column, sources: dict[MessageField, _Column], transcripts: Sequence[Transcript]) -> None:
    """Raise Unpredictable if the texts still have a value of a message that comes between the two requests."""
    # A value that a GET request sends first is still free: a test may draw a name, and ask whether it is taken.
    looked_up: list[_Column] = []
    for source in sorted(sources, key=lambda each: (each.step, each.is_answer, each.name)):
        values = sources[source]
        place = _find_place(source, values, texts)
        if not (place and place.is_certain) or values in looked_up:
            continue
        if source.is_answer:
            raise Unpredictable("it needs a value from the response to {}", source.step)
        if transcripts[0].request(source.step).method != "GET":
            raise Unpredictable("it needs a value that {} sends first", source.step)
        looked_up.append(values)


def _require_no_ids_from_answers(
    texts: _Column, transcripts: Sequence[Transcript], unanswered: int, later: int
) -> None:
    """Raise Unpredictable if the texts still have something like an ID that came from an earlier answer.

    `_require_free` finds only values that are in the same field each time. This function searches the whole answers for
    long words with digits, and for numbers that rise from one iteration to the next.

    For example, a scenario gets a growing list of orders, and pays the last one. Three iterations pay 17, 18 and 19,
    each from another field of the answer. These numbers rise, so they may be IDs.
    """
    words_by_iteration = _varying_words(texts)
    for source_step in sorted(step for step in transcripts[0].exchanges if step < later):
        taken_by_iteration = [
            _first_seen_in_answer(words, transcript, source_step)
            for words, transcript in zip(words_by_iteration, transcripts, strict=True)
        ]
        columns = zip(*taken_by_iteration, strict=False)  # The first word of each iteration, then the second, ...
        if any(map(_may_be_ids, columns)):
            if source_step < unanswered:
                raise Unpredictable("chaosctl cannot tell which value it takes from the response to {}", source_step)
            raise Unpredictable("it needs a value from the response to {}", source_step)


def _varying_words(texts: _Column) -> list[list[str]]:
    """Return for each text its words with digits, except those that all texts have."""
    words_by_text = list(map(_words_with_digits, texts))
    constant = set(words_by_text[0]).intersection(*words_by_text)
    return [[word for word in words if word not in constant] for words in words_by_text]


def _first_seen_in_answer(words: list[str], transcript: Transcript, step: int) -> list[str]:
    request, response = transcript.exchanges[step]
    if not (words and response):
        return []
    answer = f"{response.headers} {response.cookies} {response.body[:MAX_CHARS].decode(errors='replace')}"
    new = set(_words_with_digits(answer)) - set(_words_with_digits(request.target))
    return [word for word in words if word in new]


def _words_with_digits(text: str) -> list[str]:
    return [word for word in ALPHANUMERIC_WORD.findall(TIME.sub(" ", text)) if not word.isalpha()]


def _may_be_ids(words: Sequence[str]) -> bool:
    if max(map(len, words)) >= MIN_UNIQUE_CHARS:
        return True
    return all(map(str.isdigit, words)) and all(int(one) < int(other) for one, other in pairwise(words))


# New free values.


def _donated(template: Template, donor: Transcript) -> str:
    """Return the request of a donor, with a mark in each place."""
    text = as_text(donor.request(template.later))
    values = values_before(donor, template.later)
    for mark, place in template.place_by_mark.items():
        if value := values.get(place.source):
            text = place.marked(text, value, mark)
        # If the donor lacks an uncertain place, we take the earlier matches for chance, and keep its own value.
        if place.is_certain and mark not in text:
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
