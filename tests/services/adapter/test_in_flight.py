"""A request counts as in flight at SIGTERM only if the server has read it, and has not responded yet.

The test plays the server on real sockets, so it knows how far each request has come.
"""

import socket
import sys
import threading
from contextlib import closing, suppress

import pytest

from chaosctl.services.adapter import in_flight
from chaosctl.services.adapter.http import client
from chaosctl.services.servers.system import Indeterminate

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs sock_diag")


@pytest.fixture
def listener():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener


@pytest.mark.rows(quick=3)
@pytest.mark.parametrize(("progress", "count"), [("waiting", 0), ("accepted", 0), ("read", 1), ("responded", 0)])
def test_only_a_request_that_the_server_works_on_is_in_flight(listener, progress, count):
    requests, reports = in_flight.InFlightRequests(), []
    with socket.create_connection(listener.getsockname()) as connection:
        connection.sendall(b"request")
        requests.operation(lambda: requests.saw_sent(in_flight.SentRequest(connection, "GET", len(b"request"))))()
        with socket.socket() if progress == "waiting" else listener.accept()[0] as accepted:
            if progress in ("read", "responded"):
                accepted.recv(100)
            if progress == "responded":
                accepted.sendall(b"response")
            requests.interrupt(lambda: reports.append("signal"), [listener.getsockname()[1]], reports.append)
    assert reports == ["signal", {"type": "requests_in_flight", "count": count}]


@pytest.mark.parametrize(
    ("before", "after", "is_finished"),
    [(200, 200, True), (200, 409, True), (503, 503, True), (200, 500, False), (200, 503, False), (200, None, False)],
)
def test_a_request_is_finished_by_any_response_but_a_new_server_error(
    listener, monkeypatch, before, after, is_finished
):
    requests, reports = in_flight.InFlightRequests(), []
    monkeypatch.setattr(client, "IN_FLIGHT", requests)
    monkeypatch.setattr(in_flight, "MAX_WAIT_S", 60)
    port = listener.getsockname()[1]

    def send():
        with closing(client.HttpClient(timeout_s=60)) as http, suppress(Indeterminate):
            http.send("GET", f"http://127.0.0.1:{port}/", {})

    for status, has_signal in ((before, False), (after, True)):
        thread = threading.Thread(target=requests.operation(send))
        thread.start()
        with listener.accept()[0] as accepted:
            accepted.recv(1000)
            if has_signal:
                requests.interrupt(lambda: None, [port], reports.append)
            if status:
                accepted.sendall(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % status)
        thread.join()
    assert reports[0]["count"] == 1
    assert [report["type"] for report in reports].count("request_finished") == is_finished
    assert ({"type": "request_dropped", "status": after} in reports) == bool(after and not is_finished)
