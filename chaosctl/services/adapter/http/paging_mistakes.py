"""Finds a `{page}` or an `{offset}` in the wrong place, which would make a correct list seem to skip or repeat items.

Only the preflight asks. Any gap or repeat that no such mistake explains is left to the checks.
"""

from collections.abc import Sequence
from http import HTTPStatus

from chaosctl.experiment.placeholders import OFFSET, PAGE
from chaosctl.services.adapter.http.exchange import RequestMismatch
from chaosctl.services.adapter.http.numbered_pages import FetchNumbered, Listing, Page
from chaosctl.services.adapter.http.preflight import Expectation

TELLING_POSITION = 2
"""As an offset it is within the first page, and as a page number beyond it. The page number 1 may be the same as 0."""


def check_paging(placeholder: str, listing: Listing, expected: Expectation, fetch: FetchNumbered) -> None:
    """Raise RequestMismatch if the pages show that the file does not fit the service."""
    pages, values = listing
    if placeholder == PAGE and _advances_by_one_item(pages):
        why = f"{pages[1].exchange.summary} begins with the second item of the page before it."
        raise RequestMismatch(why, hint=" The service takes an offset, so write {offset} for {page}.")

    if expected.has_pages and (lacking := [value for value in expected.written if value not in values]):
        why = f"{pages[0].exchange.summary} begins a list that lacks {len(lacking)} of {len(expected.written)} values."
        if placeholder == OFFSET and _takes_page_numbers(pages[0], fetch):
            raise RequestMismatch(why, hint=" The service takes page numbers, so write {page} for {offset}.")
        if len(pages) == 1:
            raise RequestMismatch(why, hint=f" {_ignored_text(placeholder)}")
    if expected.after or expected.has_pages:  # Until then, a list that lags may have only older values.
        _check_values(placeholder, listing, expected)


def _check_values(placeholder: str, listing: Listing, expected: Expectation) -> None:
    """Raise RequestMismatch unless the list has a written value. Any page may have it at another path."""
    pages, values = listing
    mismatches = []
    for page in pages:
        try:
            expected.check(values, page.exchange)
        except RequestMismatch as mismatch:
            if mismatch.hint:
                raise
            mismatches.append(mismatch)
    if not mismatches:
        return
    if len(pages) == 1 and pages[0].items:  # Older rows may fill the only page that we get.
        raise RequestMismatch(str(mismatches[0]), hint=f" {_ignored_text(placeholder)} Or correct `extract`.")
    advice = "Correct the path or `extract`. If they are right, the service is at fault, and may skip its first rows."
    raise RequestMismatch(str(mismatches[0]), hint=f" No page has it. {advice}")


def _ignored_text(placeholder: str) -> str:
    return f"No other {{{placeholder}}} has led to further items, so correct the name of its parameter."


def _advances_by_one_item(pages: Sequence[Page]) -> bool:
    """Return whether the second page is the first without its first item. With two items, that may be a bug."""
    if len(pages) == 1 or not pages[0].has_distinct_values:
        return False
    rest = pages[0].values[1:]
    return len(rest) > 1 and pages[1].values[: len(rest)] == rest


def _takes_page_numbers(first: Page, fetch: FetchNumbered) -> bool:
    """Return whether positions within the first page lead to other pages, where offsets would lead to overlaps."""
    if len(first.items) <= TELLING_POSITION:
        return False
    try:
        page = fetch(TELLING_POSITION)
        following = fetch(TELLING_POSITION + 1)
    except RequestMismatch as mismatch:  # The list may have only two pages.
        return mismatch.status == HTTPStatus.NOT_FOUND
    is_repeat = following.content == page.content
    return not _overlap(first, page) and (is_repeat or not _overlap(page, following))


def _overlap(page: Page, other: Page) -> bool:
    return not set(page.content).isdisjoint(other.content) or any(item in page.items for item in other.items)
