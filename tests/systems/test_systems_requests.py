"""What a service's answer says of an operation: done, certainly not done, or nobody knows."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from chaosctl.node.messages import ErrorCode
from chaosctl.systems.http import Doubtful, Instruction, Instructions, Requests
from chaosctl.systems.system import Refused

WRITE = {"type": "write", "key": 1, "value": 5}
READ = {"type": "read", "key": 1}


class Service(BaseHTTPRequestHandler):
    """Answers as `server.answer` says, and remembers what it was asked. The status 0 hangs up."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.asked.append((self.command, self.path, body))
        status, text = self.server.answer
        if not status:
            self.close_connection = True
            return
        self.send_response(status)
        if status in (302, 307):
            self.send_header("Location", f"/moved{self.path}")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    do_DELETE = do_PUT = do_GET  # noqa: N815 - the name that http.server looks for.

    def log_message(self, *_):
        pass


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), Service) as server:
        server.asked, server.answer = [], (200, b"")
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def requests_to(port):
    operations = {
        "read": Instruction("get", "/kv/{key}", answer="node.value", missing=404),
        "dequeue": Instruction("delete", "/first", answer="message", missing=404),
        "write": Instruction("put", "/kv/{key}", body={"new": "{value}"}, refused=[503]),
    }
    return Requests(Instructions([], {}, f"http://127.0.0.1:{port}/health", 1, 5, {}, operations, [], {}))


def outcome(requests, operation):
    """Return "ok", "fail" or "info", as a client would count the operation."""
    try:
        requests.do(operation)
    except Refused:
        return "fail"
    except Doubtful:
        return "info"
    return "ok"


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        *((200, "ok"), (204, "ok")),
        *((307, "fail"), (400, "fail"), (409, "fail"), (429, "fail"), (503, "fail")),
        *((302, "info"), (408, "info"), (500, "info"), (504, "info"), (0, "info")),
    ],
)
def test_a_write_is_indeterminate_unless_the_answer_is_certain(server, status, expected):
    server.answer = status, b""
    assert outcome(requests_to(server.server_port), WRITE) == expected
    assert len(server.asked) == (6 if status == 307 else 1)  # Nothing is sent twice to the same place.


def test_a_request_has_the_operation_in_its_path_and_body_and_a_read_finds_its_value(server):
    requests = requests_to(server.server_port)
    requests.do(WRITE)
    server.answer = 200, b'{"node": {"value": "5"}}'
    assert requests.do(READ) == 5
    assert server.asked == [("PUT", "/kv/1", b'{"new": 5}'), ("GET", "/kv/1", b"")]


def test_nothing_there_is_an_answer_to_a_read(server):
    server.answer = 404, b""
    with pytest.raises(Refused) as refused:
        requests_to(server.server_port).do(READ)
    assert refused.value.code == ErrorCode.KEY_DOES_NOT_EXIST


def test_an_empty_queue_is_no_failure_and_a_message_that_cannot_be_read_may_be_lost(server):
    requests = requests_to(server.server_port)
    server.answer = 404, b""
    assert requests.do({"type": "dequeue"}) is None
    server.answer = 200, b'{"other": 5}'
    assert outcome(requests, {"type": "dequeue"}) == "info"


def test_a_service_that_does_not_listen_has_done_nothing():
    assert outcome(requests_to(1), WRITE) == "fail"
