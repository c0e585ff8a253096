"""How HTTP requests are built, and which answers make an operation ok, failed or indeterminate.

A driver turns an operation into a request to a fake server. Outcomes have Jepsen's names: "ok" took effect,
"fail" certainly did not, and "info" may have.
"""

import gzip
import shutil
import socket
import ssl
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer
from uuid import UUID

import pytest

from chaosctl.adapter.driver import Instructions, SystemDriver
from chaosctl.node.messages import ErrorCode
from chaosctl.systems.system import Indeterminate, Node, Refused

WRITE = {"type": "write", "key": 1, "value": 5}
READ = {"type": "read", "key": 1}


HANG_UP = 0
"""In place of a status: close the connection without an answer."""

OPEN_DRIVERS = []
"""Closed before the server shuts down, because it waits for open connections."""


class FakeService(BaseHTTPRequestHandler):
    """Records each request, and responds with the status and body in `server.answer`."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append((self.command, self.path, body))
        self.server.clients.append((self.client_address, self.headers))
        status, text = (200, b'{"jwt": "s3cret"}') if self.path == "/login" else self.server.answer
        if status == HANG_UP:
            self.close_connection = True
            return
        self.send_response(status)
        if status in (302, 307):
            self.send_header("Location", f"/moved{self.path}")
        for name, value in ({"Content-Length": len(text)} | self.server.headers).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text)

    do_DELETE = do_PUT = do_GET  # noqa: N815 - the name that http.server looks for.

    def log_message(self, *_):
        pass


@contextmanager
def serving(kind=ThreadingHTTPServer, tls=None, handler=FakeService):
    """Yield a server on a free port.

    Tests set its `answer`, (status, body), and its extra response `headers`. For each request, it appends
    (method, path, body) to `requests`, and (address, headers) to `clients`.
    """
    with kind(("127.0.0.1", 0), handler) as server:
        server.answer = (200, b"")
        server.headers = {}
        server.requests = []
        server.clients = []
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            while OPEN_DRIVERS:
                OPEN_DRIVERS.pop().system.connect().close()
            server.shutdown()


@pytest.fixture
def server():
    with serving() as server:
        yield server


def driver_for(port, read=(), write=(), scheme="http", timeout=20, **options):
    """Return a driver for n1. `read` and `write` replace keys of these operations, and `options` of the service."""
    operations = {
        "read": {"method": "GET", "path": "/kv/{key}", "answer": "node.value", "missing": 404} | dict(read),
        "dequeue": {"method": "DELETE", "path": "/first", "answer": "message", "missing": 404},
        "write": {"method": "PUT", "path": "/kv/{key}", "body": {"new": "{value}"}, "refused": [503]} | dict(write),
    }
    options |= {"ready": f"{scheme}://127.0.0.1:{port}/health", "operations": operations}
    names = ["n1", "n2", "n3"]
    node = Node("n1", names, "/data", {80: "here:1"}, {name: {80: f"{name}:80"} for name in names})
    OPEN_DRIVERS.append(SystemDriver(Instructions(None, options, node, [], 1, timeout)))
    return OPEN_DRIVERS[-1]


def outcome(driver, operation):
    """Return "ok", "fail" or "info", as a client would count the operation."""
    try:
        driver.do(operation)
    except Refused:
        return "fail"
    except Indeterminate:
        return "info"
    return "ok"


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        (200, "ok"),
        (204, "ok"),
        (307, "fail"),
        (400, "fail"),
        (409, "fail"),
        (429, "fail"),
        (503, "fail"),
        (302, "info"),
        (408, "info"),
        (500, "info"),
        (504, "info"),
        (HANG_UP, "info"),
    ],
)
def test_a_write_is_indeterminate_unless_the_answer_is_certain(server, status, expected):
    server.answer = status, b""
    assert outcome(driver_for(server.server_port), WRITE) == expected
    assert len(server.requests) == (6 if status == 307 else 1)  # Nothing is sent twice to the same place.


def test_requests_and_answers_follow_their_templates(server):
    driver = driver_for(server.server_port)
    driver.do(WRITE)
    server.answer = 200, b'{"node": {"value": "5"}}'
    assert driver.do(READ) == 5
    assert server.requests == [("PUT", "/kv/1", b'{"new": 5}'), ("GET", "/kv/1", b"")]


@pytest.mark.parametrize("options", [{"headers": {"Id": "{id}"}}, {"write": {"headers": {"Id": "{id}"}}}])
def test_each_request_gets_a_new_id(server, options):
    driver = driver_for(server.server_port, **options)
    driver.do(WRITE)
    driver.do(WRITE)
    assert len({UUID(headers["Id"]) for _, headers in server.clients}) == 2


def test_the_missing_status_means_that_the_key_does_not_exist(server):
    server.answer = 404, b""
    with pytest.raises(Refused) as refused:
        driver_for(server.server_port).do(READ)
    assert refused.value.code == ErrorCode.KEY_DOES_NOT_EXIST


def test_an_empty_dequeue_is_ok_and_an_unreadable_one_indeterminate(server):
    driver = driver_for(server.server_port)
    server.answer = 404, b""
    assert driver.do({"type": "dequeue"}) is None
    server.answer = 200, b'{"other": 5}'
    assert outcome(driver, {"type": "dequeue"}) == "info"


def test_a_refused_connection_is_a_definite_failure():
    assert outcome(driver_for(1), WRITE) == "fail"


@pytest.mark.parametrize(
    ("headers", "body"),
    [({"Content-Length": 3}, b""), ({"Content-Length": 3}, b"12"), ({"Transfer-Encoding": "chunked"}, b"2\r\n12\r\n")],
)
def test_a_truncated_response_is_indeterminate(server, headers, body):
    server.answer = (200, body)
    server.headers = headers | {"Connection": "close"}
    assert outcome(driver_for(server.server_port, read={"answer": ""}), READ) == "info"


class RawService(FakeService):
    """Sends the bytes in `server.answer`, and closes the connection."""

    def do_GET(self):
        self.wfile.write(self.server.answer)
        self.close_connection = True


@pytest.mark.parametrize(
    "answer",
    [
        b"HTTP/1.0 200 OK\r\n\r\n42",
        b"HTTP/1.1 200 OK\nContent-Length: 2\n\n42",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n4\r\n1\r\n2\r\n0\r\n\r\n",
        b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n42",
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n42HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n7",
    ],
)
def test_every_framing_of_a_response_gives_the_same_value(answer):
    with serving(handler=RawService) as server:
        server.answer = answer
        assert driver_for(server.server_port, read={"answer": ""}).do(READ) == 42


@pytest.mark.parametrize(
    "answer",
    [
        b"SSH-2.0\r\n",
        b"HTTP/1.0 200 OK\r\nContent-Encoding: br\r\n\r\n\x8b\x00\x8042\x03",
        b"HTTP/1.1 200 OK\r\nServer: cut",
        b"HTTP/1.1 100 Continue\r\n\r\n",
        b"HTTP/1.0 200 OK\r\nContent-Encoding: gzip\r\n\r\n" + gzip.compress(b"42", mtime=0)[:-4],
    ],
)
def test_a_malformed_response_is_indeterminate(answer):
    with serving(handler=RawService) as server:
        server.answer = answer
        assert outcome(driver_for(server.server_port, read={"answer": ""}), READ) == "info"


@pytest.mark.parametrize(("encoding", "encode"), [("identity", bytes), ("gzip", gzip.compress)])
def test_a_response_above_16_mib_is_indeterminate(server, encoding, encode):
    server.answer = (200, encode(bytes(2**24 + 1)))
    server.headers = {"Content-Encoding": encoding}
    with pytest.raises(Indeterminate, match="more than"):
        driver_for(server.server_port).do(WRITE)


class TricklingService(FakeService):
    """Sends the first bytes of `server.answer`, and repeats the second until the client hangs up."""

    def do_GET(self):
        start, repeated = self.server.answer
        self.close_connection = True
        with suppress(OSError):
            self.wfile.write(start)
            while True:
                self.wfile.write(repeated)
                time.sleep(0.005)


@pytest.mark.parametrize("answer", [(b"HTTP/1.1 200 OK\r\n\r\n", b"1"), (b"", b"HTTP/1.1 102 Processing\r\n\r\n")])
def test_a_response_that_never_ends_times_out(answer):
    with serving(handler=TricklingService) as server:
        server.answer = answer
        with pytest.raises(Indeterminate, match="timed out"):
            driver_for(server.server_port, timeout=0.05).do(READ)


def test_a_connection_that_timed_out_is_closed_so_that_its_late_answer_reaches_nobody():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        with pytest.raises(Indeterminate, match="timed out"):
            driver_for(listener.getsockname()[1], timeout=0.05).do(WRITE)
        accepted, _ = listener.accept()
        accepted.settimeout(20)
        with accepted, accepted.makefile("rb") as stream:
            assert stream.read().endswith(b'{"new": 5}')  # Reads until the client has closed.


def test_a_value_cannot_add_a_header(server):
    driver = driver_for(server.server_port, headers={"Key": "{value}"})
    assert outcome(driver, WRITE | {"value": "1\r\nAdmin: yes"}) == "fail"
    assert server.requests == []


def test_a_value_is_found_behind_gzip_a_list_and_base64(server):
    server.answer = (200, gzip.compress(b'[{"Value": "NDI="}]'))
    server.headers = {"Content-Encoding": "gzip"}
    assert driver_for(server.server_port, {"answer": "0.Value|base64", "path": "/{key|base64}"}).do(READ) == 42
    assert server.requests[0][1] == "/MQ%3D%3D"


@pytest.mark.parametrize(
    ("success", "body", "expected"),
    [
        (True, b"true", "ok"),
        (True, b"false", "fail"),
        (True, b"", "info"),
        ({"a.b": 1}, b'{"a": {"b": 1}}', "ok"),
        ({"a": 1}, b"{}", "fail"),
        ({"a": 1}, b"<html>", "info"),
    ],
)
def test_the_body_can_decide_about_success(server, success, body, expected):
    server.answer = 200, body
    assert outcome(driver_for(server.server_port, write={"success": success}), WRITE) == expected


@pytest.mark.parametrize(
    ("body", "expected"), [(b'{"a": 1, "b": 1}', "ok"), (b'{"a": 1, "b": 2}', "fail"), (b'{"a": 1, "b"', "info")]
)
def test_only_a_readable_body_shows_that_two_values_differ(server, body, expected):
    server.answer = 200, body
    assert outcome(driver_for(server.server_port, write={"same": ["a", "b"]}), WRITE) == expected


def test_a_header_goes_with_the_operations_that_have_its_field(server):
    driver = driver_for(server.server_port, write={"headers": {"Own": "{name}"}}, headers={"Key": "{value}"})
    outcome(driver, WRITE)
    outcome(driver, READ)
    assert [(headers["Key"], headers["Own"]) for _, headers in server.clients] == [("5", "n1"), (None, None)]


def test_an_expired_login_is_renewed_and_its_secrets_are_masked(server):
    login = {"method": "PUT", "path": "/login", "answer": "jwt"}
    driver = driver_for(server.server_port, login=login, headers={"Authorization": "Bearer {token}"})
    server.answer = (401, b"s3cret c00kie expired")
    server.headers = {"Set-Cookie": "session=c00kie; Path=/"}
    with pytest.raises(Refused, match=r"'\*+ \*+ expired'"):
        driver.do(WRITE)
    server.answer = 200, b""
    driver.do(WRITE)
    driver.do(WRITE)
    assert [path for _, path, _ in server.requests] == ["/login", "/kv/1", "/login", "/kv/1", "/kv/1"]
    _, headers = server.clients[-1]
    assert (headers["Authorization"], headers["Cookie"]) == ("Bearer s3cret", "session=c00kie")


def test_threads_that_take_turns_share_one_connection(server):
    driver = driver_for(server.server_port)
    for _ in range(3):
        with ThreadPoolExecutor() as thread:
            thread.submit(driver.do, WRITE).result()
    assert len({address for address, _ in server.clients}) == 1


def test_a_single_threaded_server_that_keeps_connections_serves_concurrent_clients():
    with serving(HTTPServer) as server, ThreadPoolExecutor(4) as threads:
        driver = driver_for(server.server_port)
        assert set(threads.map(outcome, [driver] * 40, [WRITE] * 40)) == {"ok"}


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
def test_https_needs_a_trusted_certificate_with_the_right_name(tmp_path):
    pem, key = str(tmp_path / "cert.pem"), str(tmp_path / "key.pem")
    words = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=mine -addext subjectAltName=DNS:mine"
    subprocess.run([*words.split(), "-out", pem, "-keyout", key], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pem, key)
    with serving(tls=tls) as server:
        choices = [{"tls_name": "mine"}, {"ca_file": pem}, {"ca_file": pem, "tls_name": "mine"}]
        outcomes = [outcome(driver_for(server.server_port, scheme="https", **keys), WRITE) for keys in choices]
    assert outcomes == ["fail", "fail", "ok"]


def test_an_argument_is_repeated_for_each_peer():
    (command,) = driver_for(1, start=["./mine", "--join {peer:80}", "{{name}} {name}"]).commands()
    assert command == ["./mine", "--join", "n2:80", "--join", "n3:80", "{name} n1"]
