"""The first error of a wrong request has the service's words, the line to change, and advice that fits its status."""

import pytest

from chaosctl.services.deployment.preflight_retries import MAX_SERVER_ERRORS
from chaosctl.support.errors import RunError
from tests.services.adapter.http.fake_http import serve
from tests.services.deployment.memory_service import Rows, RowsHandler, run_preflight

FILE = """\
system.nodes = {nodes}
[system.service]
start = ["store", "{{port:80}}"{arguments}]
ready = "http://{{listen:80}}/"
[system.service.operations.create]
post = "/rows"
body = "{{value}}"
extract = "id"
[system.service.operations.read]
get = "/rows/{{key}}"
extract = "value"
missing = 404
[system.service.operations.delete]
delete = "/rows/{{key}}"
"""
ONE_NODE = FILE.format(nodes=1, arguments="")
CLUSTER = FILE.format(nodes=3, arguments=', "{peers:80}"')


class RejectingHandler(RowsHandler):
    """Responds to the first POSTs with the statuses in `service.statuses`."""

    def do_POST(self):  # noqa: N802 - the name that http.server looks for.
        if not self.server.service.statuses:
            super().do_POST()
            return
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(self.server.service.statuses.pop())
        self.send_header("Allow", "GET, PUT")
        self.send_header("Content-Length", "9")
        self.end_headers()
        self.wfile.write(b"own words")


@pytest.fixture(scope="module")
def service():
    with serve(RejectingHandler) as service:
        yield service


def error_of(service, text, statuses=()):
    """Return the line of the file that the error names, and the error."""
    service.statuses = list(statuses)
    with pytest.raises(RunError) as raised:
        run_preflight(service, Rows(), text)
    file, line, error = str(raised.value).split(":", 2)
    assert file == "notes.toml"
    return text.splitlines()[int(line) - 1], error


@pytest.mark.rows(quick=3)
@pytest.mark.parametrize(
    ("status", "line", "advice"),
    [
        (400, "body", "`body`"),
        (422, "body", "`body`"),
        (415, "body", "Content-Type"),
        (404, "post", "path"),
        (405, "post", "GET, PUT"),
        (401, "[system.service.operations.create]", "login = "),
        (403, "[system.service.operations.create]", "login = "),
    ],
)
def test_a_rejected_request_stops_at_its_first_response(service, status, line, advice):
    named_line, error = error_of(service, ONE_NODE, [status])
    assert named_line.startswith(line)
    assert f"POST /rows '100001': status {status} 'own words'" in error
    assert advice in error


@pytest.mark.parametrize(
    ("right", "wrong"),
    [
        ('extract = "id"', 'extract = "uuid"'),
        ('extract = "value"', 'extract = "v"'),
        ("missing = 404", "missing = 410"),
    ],
)
def test_a_key_with_a_line_of_its_own_is_named_at_that_line(service, right, wrong):
    assert error_of(service, ONE_NODE.replace(right, wrong))[0] == wrong


def test_a_key_that_the_file_lacks_is_named_at_its_request(service):
    assert error_of(service, ONE_NODE.replace('extract = "value"\n', ""))[0] == "[system.service.operations.read]"


def test_a_program_without_peers_that_keeps_raising_errors_gets_no_timeout(service):
    assert "status 500 'own words'" in error_of(service, ONE_NODE, [500] * MAX_SERVER_ERRORS)[1]


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("text", "statuses"),
    [
        (ONE_NODE, [500] * (MAX_SERVER_ERRORS - 1)),
        (ONE_NODE, [503] * 4 * MAX_SERVER_ERRORS),
        (CLUSTER, [500] * 4 * MAX_SERVER_ERRORS),
    ],
    ids=["a few errors", "unavailable", "election"],
)
def test_a_service_that_may_only_be_starting_gets_more_tries(service, text, statuses):
    service.statuses = list(statuses)
    _workload, history = run_preflight(service, Rows(), text)
    assert {row.f for row in history if row.type == "ok"} == {"create", "read", "delete"}
