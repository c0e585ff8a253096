"""Reads a list whose pages have only a number, or an offset. `pages.py` follows those that name the next one.

    get = "/notes?page={page}"          0, 1, 2 or 1, 2, 3
    get = "/notes?offset={offset}"      the number of items on all earlier pages, whatever size the file asks for

No page says that it is the last, and a short one may only be filtered. So we go on until a page is empty, has status
404, or is a repeat. Services differ in what they return outside their list:

| service                    | page 0         | beyond the end |
| -------------------------- | -------------- | -------------- |
| Spring Data                | the first page | an empty page  |
| Django REST framework      | status 404     | status 404     |
| Gitea, Kaminari            | page 1         | an empty page  |
| Django's `get_page`        | the last page  | the last page  |
| one that ignores the query | the first page | the first page |

So page 0 is the first exactly if it has an item that the pages from 1 lack. The preflight finds that out, and all
adapters share the result.

A create or a delete between two requests shifts items across the edge of a page, so that a correct service seems to
repeat or skip one. We blame the service only for what it does twice in the same way.
"""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from http import HTTPStatus
from typing import NamedTuple

import msgspec

from chaosctl.experiment.placeholders import OFFSET, PAGE
from chaosctl.services.adapter.http.exchange import Exchange, RequestMismatch
from chaosctl.services.adapter.http.pages import MAX_LIST_CHARS, MAX_PAGES, check_size
from chaosctl.services.adapter.http.preflight import Expectation
from chaosctl.services.adapter.notices import NOTICES
from chaosctl.services.adapter.shared_state import SharedState
from chaosctl.services.servers.system import Indeterminate

FAR_BEYOND_END = {PAGE: MAX_PAGES + 1, OFFSET: MAX_LIST_CHARS}
"""By placeholder: a position that no list within our limits reaches."""

MAX_PASSES = 3
"""How often we read a list that keeps changing. After one change, the second and the third pass agree."""


@dataclass(frozen=True)
class Page:
    """One response. Without `items`, it is the end of its list."""

    exchange: Exchange
    items: list[object]
    values: list[object]
    """What `extract` finds in the items. Some may have none."""

    @cached_property
    def has_distinct_values(self) -> bool:
        """Whether the values tell the items apart, as those of clients do. Older rows may share one, or have none."""
        return len(set(map(repr, self.values))) >= len(self.items)

    @cached_property
    def content(self) -> tuple[str, ...]:
        """What a repeat of this page has too. We prefer values, because an item may have a field such as its age."""
        return tuple(sorted(map(repr, self.values if self.has_distinct_values else self.items)))

    def is_within(self, pages: Iterable["Page"]) -> bool:
        """Return whether these pages have all items of this one."""
        lacking = set(self.content)
        for page in pages:
            lacking.difference_update(map(repr, page.values if self.has_distinct_values else page.items))
        return not lacking


FetchNumbered = Callable[[int], Page]
"""Requests the page with this number or offset. Raises Rejected or Indeterminate."""


class PagingProof(msgspec.Struct, frozen=True):
    """What the adapters of a service have learned about its pages."""

    first_page: int | None = None
    has_second_page: bool = False


class _Pass(NamedTuple):
    """One reading of a whole list."""

    pages: list[Page]
    """An empty list has its one empty page."""
    first_page: int | None = None
    """The number that this pass suggests for the first page, if any."""

    @property
    def content(self) -> list[tuple[str, ...]]:
        return [page.content for page in self.pages]


class NumberedList:
    """Reads the list for one operation. `placeholder` is PAGE or OFFSET. Only the preflight has `expected`."""

    def __init__(
        self, placeholder: str, fetch: FetchNumbered, proof: SharedState[PagingProof], expected: Expectation | None
    ) -> None:
        self._placeholder = placeholder
        self._fetch = fetch
        self._proof = proof
        self._expected = expected
        self._start_s = time.monotonic()

    def read(self, *, is_set: bool) -> tuple[Exchange, list[object]]:
        """Return the first exchange, and the values of all pages. Raises Rejected, Indeterminate or TooLarge."""
        passes = [self._read_once()]
        # A set only grows, so a shift skips nothing. It is read under load, where a second pass would be latency.
        may_shift = len(passes[0].pages) > 1 and not (is_set and self._proof.read().has_second_page)
        if may_shift or self._expected:
            while len(passes) < MAX_PASSES and not _is_settled(passes):
                passes.append(self._read_once())
            self._prove(passes)

        pages = passes[-1].pages
        if _is_settled(passes) and not is_set:
            values = [value for page in pages for value in page.values]
        else:
            values = _merged_values(passes)
        if self._expected:
            self._check(self._expected, pages, values)
        return pages[0].exchange, values

    def _prove(self, passes: Sequence[_Pass]) -> None:
        """Share what the last two passes agree on. The last list of the preflight is the longest, and so decides."""
        before, last = passes[-2:]
        if self._expected and last.first_page is not None and last.first_page == before.first_page:
            self._proof.update(lambda old: msgspec.structs.replace(old, first_page=last.first_page))
        # If the service ignores the placeholder, its one page may change between two requests, and so look like two.
        if _is_settled(passes) and len(set(last.content)) > 1:
            NOTICES.report_second_page()
            self._proof.update(lambda old: msgspec.structs.replace(old, has_second_page=True))

    def _read_once(self) -> _Pass:
        if self._placeholder == OFFSET:
            return _Pass(self._pages_from(0, self._fetch(0)))
        first_page = self._proof.read().first_page
        if first_page is None or self._expected:
            return self._read_from_either_start()
        return _Pass(self._pages_from(first_page, self._fetch(first_page)))

    def _read_from_either_start(self) -> _Pass:
        """Read page 0 and the pages from 1, and decide whether page 0 belongs to the list."""
        zero = self._page_zero()
        if zero is None or not zero.items:
            pages = self._pages_from(1, self._fetch(1) if zero is None else self._page_after(zero, 1) or zero)
            return _Pass(pages, first_page=1 if pages[0].items else None)
        one = self._page_after(zero, 1)
        if one is None:
            return _Pass([zero], first_page=0)
        pages = self._pages_from(1, one)
        if zero.is_within(pages) or one.is_within([zero]):  # For some services, page 0 is the whole list.
            # A single page may also be page 0 of a service that repeats its last page.
            return _Pass(pages, first_page=1 if len(pages) > 1 else None)
        return _Pass([zero, *pages], first_page=0)

    def _page_zero(self) -> Page | None:
        """Return None if the service has no page 0."""
        try:
            return self._fetch(0)
        except RequestMismatch as mismatch:
            if not mismatch.status:
                raise
        except Indeterminate as error:  # A negative OFFSET is an error in SQL. Under faults, a 500 proves nothing.
            if not (self._expected and error.status == HTTPStatus.INTERNAL_SERVER_ERROR):
                raise
        return None

    def _pages_from(self, position: int, first: Page) -> list[Page]:
        """Return the page at this position, and all after it."""
        pages = [first]
        contents = {first.content}
        last = first
        request_count = 1
        char_count = 0
        while last.items:
            char_count += len(str(last.values))
            check_size(request_count, char_count, time.monotonic() - self._start_s)
            position += 1 if self._placeholder == PAGE else len(last.items)
            page = self._page_after(last, position)
            request_count += 1
            if page is None or (page.content in contents and self._is_returned_beyond_end(page)):
                break
            # A service that rounds an offset down to the start of a page repeats a short one until the next begins.
            if self._placeholder == PAGE or page.items != last.items:
                pages.append(page)
            contents.add(page.content)
            last = page
        return pages

    def _page_after(self, last: Page, position: int) -> Page | None:
        """Return the page at a position after the first, or None if it is empty or does not exist."""
        try:
            page = self._fetch(position)
        except RequestMismatch as mismatch:
            if mismatch.status == HTTPStatus.NOT_FOUND:
                self._fetch(self._position_of(last))  # A proxy that has lost its backend has a 404 for this one too.
                return None
            if mismatch.status and not mismatch.hint:
                hint = f" If this response means that the list has ended, set missing = {mismatch.status}."
                raise RequestMismatch(f"{mismatch}.", status=mismatch.status, hint=hint) from mismatch
            raise
        return page if page.items else None

    def _position_of(self, page: Page) -> int:
        position = page.exchange.values[self._placeholder]
        assert isinstance(position, int), "we have sent it"
        return position

    def _is_returned_beyond_end(self, page: Page) -> bool:
        """Tell a repeat that ends the list from older rows that look alike, and from a shift by a whole page."""
        with suppress(RequestMismatch):
            return self._fetch(FAR_BEYOND_END[self._placeholder]).content == page.content
        return False

    # Errors in the file. Any other gap or repeat is left to the checks.

    def _check(self, expected: Expectation, pages: Sequence[Page], values: list[object]) -> None:
        """Raise RequestMismatch if the pages show that the placeholder is in the wrong place."""
        first = pages[0]
        if self._placeholder == PAGE and _advances_by_one_item(pages):
            why = f"{pages[1].exchange.summary} begins with the second item of the page before it."
            raise RequestMismatch(why, hint=f" The service takes an offset, so write {{{OFFSET}}} for {{{PAGE}}}.")
        lacking = [value for value in expected.written if value not in values] if expected.has_pages else []
        if lacking and self._placeholder == OFFSET and self._takes_page_numbers(first):
            why = f"{first.exchange.summary} and its further pages lack {len(lacking)} written values."
            raise RequestMismatch(why, hint=f" The service takes page numbers, so write {{{PAGE}}} for {{{OFFSET}}}.")
        advice = f" No other {{{self._placeholder}}} has led to further items, so correct the name of its parameter."
        if lacking and len(pages) == 1:
            why = f"{first.exchange.summary} lacks {len(lacking)} of {len(expected.written)} written values."
            raise RequestMismatch(why, hint=advice)
        if expected.after or expected.has_pages:  # Until then, a list that lags may have only older values.
            try:
                expected.check(values, pages[-1].exchange if not values else first.exchange)
            except RequestMismatch as mismatch:
                if mismatch.hint or len(pages) > 1 or not first.items:
                    raise
                raise RequestMismatch(str(mismatch), hint=f"{advice} Or correct `extract`.") from mismatch

    def _takes_page_numbers(self, first: Page) -> bool:
        """Return whether the position 2 skips a whole page. We avoid 1, which may be the same page as 0."""
        position = 2
        if len(first.items) <= position:
            return False
        page = self._page_after(first, position)
        return page is not None and not any(item in first.items for item in page.items) and not _overlap(first, page)


def _is_settled(passes: Sequence[_Pass]) -> bool:
    """Return whether the last two passes have found the same pages."""
    return len(passes) > 1 and passes[-1].content == passes[-2].content


def _overlap(page: Page, other: Page) -> bool:
    return page.has_distinct_values and any(value in page.values for value in other.values)


def _advances_by_one_item(pages: Sequence[Page]) -> bool:
    """Return whether the second page is the first without its first item. With two items, that may be a bug."""
    if len(pages) == 1 or not pages[0].has_distinct_values:
        return False
    rest = pages[0].values[1:]
    return len(rest) > 1 and pages[1].values[: len(rest)] == rest


def _merged_values(passes: Sequence[_Pass]) -> list[object]:
    """Return each value that any pass has found, as often as it is on one page, because a shift repeats it on two."""
    values = []
    counts: Counter[str] = Counter()
    for page in (page for each in reversed(passes) for page in each.pages):
        counts_on_page: Counter[str] = Counter()
        for value in page.values:
            key = repr(value)
            counts_on_page[key] += 1
            if counts_on_page[key] > counts[key]:
                counts[key] += 1
                values.append(value)
    return values
