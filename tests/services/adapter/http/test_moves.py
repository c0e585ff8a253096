"""Only the errors that a load balancer would hide let a request move, and a 429 says how long to wait."""

import json

import pytest

from chaosctl.node.messages import MAY_MOVE, RETRY_AFTER
from chaosctl.support.units import NS_PER_S
from tests.services.adapter.http.fake_http import (
    HANG_UP,
    Handler,
    RawHandler,
    create_driver,
    records_driver,
    reply_of,
    serve,
)

READ = {"type": "read", "key": 1}
NOON = "Fri, 31 Dec 1999 12:00:00 GMT"


@pytest.fixture(scope="module")
def service():
    with serve() as service:
        yield service


@pytest.fixture(scope="module")
def raw():
    with serve(RawHandler) as service:
        yield service


@pytest.mark.rows(quick=11)
@pytest.mark.parametrize("status", [HANG_UP, 400, 408, 421, 425, 429, 500, 502, 503, 504])
@pytest.mark.parametrize("refused", [[], [429, 503]])
def test_a_read_moves_only_without_a_response_or_after_421_or_refused(service, status, refused):
    service.respond(status)
    reply = reply_of(service.driver(read={"refused": refused}), READ)
    assert reply[MAY_MOVE] == (status in (HANG_UP, 421, *refused))


def test_a_request_moves_if_there_is_no_connection():
    with serve() as stopped:
        pass
    assert reply_of(create_driver(stopped.port), READ)[MAY_MOVE]


@pytest.mark.parametrize("response", [b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{", b"nonsense"])
def test_a_response_that_is_cut_or_malformed_counts(raw, response):
    raw.raw_response = response
    assert not reply_of(raw.driver(), READ)[MAY_MOVE]


@pytest.mark.parametrize(
    ("header", "seconds"),
    [
        ("7", 7),
        ("Fri, 31 Dec 1999 12:00:09 GMT", 9),
        ("Friday, 31-Dec-99 12:00:09 GMT", 9),
        ("Fri Dec 31 12:00:09 1999", 9),
        ("Fri, 31 Dec 1999 11:00:00 GMT", 1),
        ("Fri, 31 Dec 9999 12:00:00 GMT", 3600),
        pytest.param("9" * 500, 3600, id="huge"),
        *((text, 1) for text in ("", "0", "-5", "nan", "soon")),
    ],
)
def test_retry_after_has_seconds_or_a_date_and_is_bounded(raw, header, seconds):
    raw.raw_response = f"HTTP/1.1 429 No\r\nDate: {NOON}\r\nRetry-After: {header}\r\n\r\n".encode()
    assert reply_of(raw.driver(), READ)[RETRY_AFTER] == seconds * NS_PER_S


class LimitedPages(Handler):
    """Has ten pages, and responds to every third request with 429."""

    def do_GET(self):  # noqa: N802 - the name that http.server looks for.
        service = self.server.service
        page = int(self.path.partition("=")[2])
        body = {"items": [page], "next": f"/notes?page={page + 1}" if page < 9 else None}
        service.respond(429 if len(service.requests) % 3 == 2 else 200, json.dumps(body).encode())
        super().do_GET()


def test_a_list_goes_on_at_the_page_that_got_a_429(monkeypatch):
    monkeypatch.setattr("chaosctl.services.adapter.http.retry_after.MIN_WAIT_S", 0.001)
    listing = {"method": "GET", "path": "/notes?page=0", "extract": "items", "next": "next"}
    with serve(LimitedPages) as service:
        driver = records_driver(service, listing=listing)
        assert reply_of(driver, {"type": "list"})["values"] == list(range(10))
