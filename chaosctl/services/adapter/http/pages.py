"""Follows a list from page to page. `numbered_pages.py` reads one whose pages do not name the next.

The request says in `next` where a page names the one after it:

    next = "links.next"                               {"links": {"next": "/notes?page=2"}}
    next = "header:Link"                              Link: </notes?page=2>; rel="next"    (RFC 8288)
    next = "cursor", next_parameter = "after"         {"cursor": "x7"}, which leads to /notes?after=x7

Only the path and the query of a URL count. So we ask the same node for each page, wherever its links lead.

A wrong `next` finds nothing, and so makes the first page look like the last. The checks therefore trust `next` only
once we have told the runner of a second page. `_path_after` is the only function that knows how pages are linked.
"""

import re
import time
from collections.abc import Callable, Iterator
from urllib.parse import quote, unquote, urljoin, urlsplit

import msgspec

from chaosctl.experiment.placeholders import as_literal
from chaosctl.services.adapter.http.exchange import Exchange, RequestMismatch
from chaosctl.services.adapter.http.json_paths import ABSENT, header_named_by, is_id, verbatim_at
from chaosctl.services.adapter.http.options import RequestTemplate
from chaosctl.services.adapter.http.preflight import Expectation
from chaosctl.services.adapter.limits import TooLarge
from chaosctl.services.adapter.notices import NOTICES

MAX_PAGES = 10_000

MAX_EMPTY_PAGES = 100
"""How many pages in a row may be empty. Some stores filter after they have cut a page, so one does not end the list."""

MAX_LIST_CHARS = 16 * 1024 * 1024
"""Bounds the values and the paths of all pages together, which stay in memory until the list ends."""

MAX_LIST_S = 30.0
"""The client of a list waits this long beyond its timeout. If every page comes in time, that must not be an outage."""

END_MARKS = (ABSENT, None, False, "")
"""What the last page has at `next`. Python counts the cursor 0 as False, and no second page begins there either."""

_LINK = re.compile(r"<(?P<url>[^<>]*)>(?P<parameters>[^<]*)")
_RELATIONS = re.compile(r';\s*rel\s*=\s*(?:"([^"]*)"|([^\s;,]+))', re.IGNORECASE)

FetchPage = Callable[[RequestTemplate], tuple[Exchange, list[object]]]
"""Sends a request, and returns its exchange and the values on that page."""


def values_of_pages(
    first: RequestTemplate, fetch: FetchPage, expected: Expectation | None, *, is_set: bool
) -> list[object]:
    """Return the values of all pages of a list. Raises RequestMismatch if they are not as `expected`."""
    all_values: list[object] = []
    first_exchanges: list[Exchange] = []  # Two show whether there were pages.
    earlier: set[str] = set()
    for exchange, values in _pages_of(first, fetch):
        if first_exchanges and values:  # An empty page proves nothing, because a wrong cursor may lead to one too.
            NOTICES.report_second_page()
        first_exchanges = [*first_exchanges, exchange][:2]
        all_values += [value for value in values if repr(value) not in earlier]
        if is_set:  # It is read under load, where an add may push an element onto the next page.
            earlier.update(map(repr, values))
    if expected:
        _check_pages(expected, all_values, first_exchanges)
    return all_values


def _check_pages(expected: Expectation, values: list[object], exchanges: list[Exchange]) -> None:
    """Raise RequestMismatch unless the values of all pages fit. Any other gap in a list is left to the checks."""
    first, *others = exchanges
    if expected.after or expected.has_pages:  # Until then, a list that lags may have only older values.
        expected.check(values, first)
    if expected.has_pages and not others and (lacking := [each for each in expected.written if each not in values]):
        why = f"{first.summary} lacks {len(lacking)} of {len(expected.written)} written values."
        advice = "Correct `next`, or write {page} or {offset} in the request. Without pages, set `next = false`."
        raise RequestMismatch(why, hint=f' It names no further page at "{first.request.next}". {advice}')


def _pages_of(first: RequestTemplate, fetch: FetchPage) -> Iterator[tuple[Exchange, list[object]]]:
    """Yield each page with its values. Raises RequestMismatch if the list runs in a circle, and TooLarge."""
    request = first
    requested_paths = set()
    empty_count = 0
    char_count = 0
    start_s = time.monotonic()
    while True:
        exchange, values = fetch(request)
        yield exchange, values
        path = request.render_path(exchange.values)
        requested_paths.add(path)
        next_path = _path_after(path, exchange)
        if next_path is None or (next_path == path and not values):  # CouchDB repeats its last bookmark.
            return
        if next_path in requested_paths:
            raise RequestMismatch(f"{exchange.summary} leads to an earlier page. Correct `next` or `next_parameter`")
        empty_count = 0 if values else empty_count + 1
        char_count += len(next_path) + len(str(values))
        if empty_count > MAX_EMPTY_PAGES:
            why = f"more than {MAX_EMPTY_PAGES} empty pages in a row"
            raise TooLarge(why, "Check that the last page lacks `next`.")
        check_size(len(requested_paths), char_count, time.monotonic() - start_s)
        request = msgspec.structs.replace(first, path=as_literal(next_path))


def check_size(page_count: int, char_count: int, elapsed_s: float) -> None:
    """Raise TooLarge unless a list may go on to another page."""
    if page_count >= MAX_PAGES:
        raise TooLarge(f"more than {MAX_PAGES:,} pages", "Use larger pages, and check that the list has an end.")
    if char_count > MAX_LIST_CHARS:
        raise TooLarge(f"more than {MAX_LIST_CHARS >> 20} MiB of values on its pages", "Start with less data.")
    if elapsed_s > MAX_LIST_S:
        raise TooLarge(f"pages for more than {MAX_LIST_S:g} s", "Use larger pages, or start with less data.")


def _path_after(path: str, exchange: Exchange) -> str | None:
    """Return the path and query of the page after the one at `path`, or None if that is the last one."""
    request = exchange.request
    pointer = _pointer_of(exchange) if request.next else ABSENT
    if pointer in END_MARKS:
        return None
    if not is_id(pointer):
        raise RequestMismatch(f'{exchange.summary} has neither a URL nor a cursor at "{request.next}"')
    if request.next_parameter:
        return _with_parameter(path, request.next_parameter, str(pointer))
    if "/" not in str(pointer) and "?" not in str(pointer):
        why = f'{exchange.summary} has no URL at "{request.next}".'
        raise RequestMismatch(why, hint=" If that is a cursor, name its query parameter in `next_parameter`.")
    try:
        url = urlsplit(urljoin(path, str(pointer)))
    except ValueError as error:
        raise RequestMismatch(f'{exchange.summary} has no valid URL at "{request.next}"') from error
    absolute_path = "/" + url.path.lstrip("/")  # It is appended to the node's address, which it must not extend.
    target = f"{absolute_path}?{url.query}" if url.query else absolute_path
    return quote(target, safe="!#$%&'()*+,/:;=?@[]")  # Only what a URL must not contain, such as a space.


def _pointer_of(exchange: Exchange) -> object:
    """Return the URL or the cursor that a response has at `next`, or one of the `END_MARKS`."""
    header = header_named_by(exchange.request.next)
    if header is None:
        return verbatim_at(exchange.document, exchange.request.next)
    text = exchange.response.header(header)
    if text is None or not text.lstrip().startswith("<"):
        return text
    for link in _LINK.finditer(text):
        relations = _RELATIONS.search(link["parameters"])
        if relations and "next" in (relations[1] or relations[2] or "").lower().split():
            return link["url"]
    return None


def _with_parameter(path: str, name: str, value: str) -> str:
    """Return a path whose query has this value. Its other parameters stay exactly as they are."""
    base, _, query = path.partition("?")
    others = [pair for pair in query.split("&") if pair and unquote(pair.partition("=")[0]) != name]
    parameter = f"{quote(name, safe='[]$')}={quote(value, safe='')}"
    return f"{base}?{'&'.join([*others, parameter])}"
