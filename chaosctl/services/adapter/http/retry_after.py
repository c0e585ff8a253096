"""Reads how long a response asks its client to wait (RFC 9110, section 10.2.3).

Retry-After: 120
Retry-After: Fri, 31 Dec 1999 23:59:59 GMT
"""

import time
from collections.abc import Callable
from datetime import UTC
from email.utils import parsedate_to_datetime
from typing import TypeVar

from chaosctl.services.adapter.http.messages import Response
from chaosctl.services.adapter.http.moves import TryAgain

MIN_WAIT_S = 1.0
"""The header has whole seconds, so 0 may be rounded down. This is also the wait if the header is absent or invalid."""

MAX_WAIT_S = 3600.0

PAGES_PATIENCE_S = 25.0
"""For how long the pages of one list may wait in all. Its client gives up a little later (`LIST_PATIENCE_S`)."""

Request = TypeVar("Request")
Page = TypeVar("Page")


def retry_after_s(response: Response) -> float:
    """Return the seconds to wait, between `MIN_WAIT_S` and `MAX_WAIT_S`."""
    text = response.headers.get(b"retry-after", "")
    try:
        wait_s = float(text)
    except ValueError:
        # The service's own `Date` is the better start, because a fault may have shifted its clock.
        now_s = _timestamp_of(response.headers.get(b"date", "")) or time.time()
        wait_s = (_timestamp_of(text) or now_s) - now_s
    return min(wait_s, MAX_WAIT_S) if wait_s > MIN_WAIT_S else MIN_WAIT_S  # "nan" is not greater.


def with_patience(fetch: Callable[[Request], Page]) -> Callable[[Request], Page]:
    """Return a function that asks for a page again after a 429.

    The runner could only repeat the whole list, which never ends if it has more pages than the rate limit permits.
    """
    deadline_s = time.monotonic() + PAGES_PATIENCE_S

    def fetch_patiently(request: Request) -> Page:
        while True:
            try:
                return fetch(request)
            except TryAgain as error:
                if not error.retry_after_s or time.monotonic() + error.retry_after_s > deadline_s:
                    raise
                time.sleep(error.retry_after_s)

    return fetch_patiently


def _timestamp_of(http_date: str) -> float | None:
    try:
        date = parsedate_to_datetime(http_date)
    except (ValueError, OverflowError):
        return None
    return date.replace(tzinfo=date.tzinfo or UTC).timestamp()  # The format of asctime names no zone.
