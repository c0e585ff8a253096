"""A request goes only to the experiment's own nodes, and a host in `system.allow` gets no secret."""

import socket
from contextlib import suppress

import pytest

from chaosctl.services.adapter.notices import NOTICES
from chaosctl.services.servers.system import Rejected
from tests.services.adapter.http.fake_http import outcome_of, serve

WRITE = {"type": "write", "key": 1, "value": 5}
REQUEST = {"method": "PUT", "path": "/request"}
LOGIN = {"method": "PUT", "path": "/login", "extract": "jwt"}


@pytest.fixture
def service():
    with serve() as service:
        yield service


@pytest.fixture
def other(service):
    """A second server, to which the service redirects each request."""
    with serve() as other:
        service.respond(308, headers={"Location": f"http://127.0.0.1:{other.port}/"})
        yield other


@pytest.fixture
def stops(monkeypatch):
    """The addresses because of which the run has been stopped."""
    addresses = []

    def report(notice, address):
        if notice.effect == "stop":
            addresses.append(address)

    monkeypatch.setattr(NOTICES, "report_connection", report)
    return addresses


@pytest.mark.parametrize(
    ("keys", "send"),
    [
        ({}, lambda driver: outcome_of(driver, WRITE)),
        ({"login": REQUEST}, lambda driver: outcome_of(driver, WRITE)),
        ({"setup": [REQUEST], "ready": "/login"}, lambda driver: driver.repeat_setup()),
        ({"actions": {"compact": REQUEST}}, lambda driver: driver.act("compact", 20)),
    ],
    ids=["operation", "login", "setup", "action"],
)
def test_a_redirect_to_the_outside_stops_the_run_and_sends_nothing(service, other, stops, keys, send):
    with suppress(Rejected):
        send(service.driver(**keys))
    assert (stops, other.requests) == ([f"127.0.0.1:{other.port}"], [])


def test_a_location_that_is_not_followed_is_harmless(service, other, stops):
    driver = service.driver(leader=REQUEST)
    driver.why_not_ready()
    assert driver.term_led() is None
    service.respond(303, headers=service.headers)
    assert outcome_of(driver, WRITE) == "indeterminate"
    assert (stops, other.requests) == ([], [])


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "LOCALHOST", "0.0.0.0", "n2"])  # noqa: S104 - a name.
def test_each_name_of_a_node_leads_to_the_address_that_passes_the_faults(service, other, stops, host):
    with socket.socket() as inside:  # It is bound, so that no other server can have its port, and accepts nothing.
        inside.bind(("127.0.0.1", 0))
        port = inside.getsockname()[1]
        urls = [f"http://127.0.0.1:{other.port}", f"http://127.0.0.1:{port}", f"http://n2:{port}"]
        service.respond(308, headers={"Location": f"http://{host}:{port}/there"})
        driver = service.driver(node_addresses=[{"node": "n2", "urls": urls}], headers={"Authorization": "mine"})
        assert outcome_of(driver, WRITE) == "ok"
    (request,) = other.requests
    assert (request.path, request.headers["Authorization"], stops) == ("/there", "mine", [])
    assert request.headers["Host"] == f"{host}:{port}", "a server that redirects to its canonical name must get it"


@pytest.mark.parametrize("location", ["http://[", "http://127.0.0.1:port/", "file:///"])
def test_a_malformed_location_fails_only_its_operation(service, stops, location):
    service.respond(308, headers={"Location": location})
    assert (outcome_of(service.driver(), WRITE), stops) == ("failed", [])


def test_a_permitted_host_gets_no_header_with_a_secret(service, other, monkeypatch):
    monkeypatch.setenv("CHAOSCTL_SECRETS", "KEY")
    monkeypatch.setenv("KEY", "made-up")
    service.headers["Set-Cookie"] = "session=c00kie; Path=/"
    headers = {"Authorization": "abc", "X-Token": "{token|base64}", "X-Key": "${KEY}", "X-Tenant": "shop"}

    assert outcome_of(service.driver(allowed=["127.0.0.1"], login=LOGIN, headers=headers), WRITE) == "ok"

    (request,) = other.requests
    assert set(request.headers) & {*headers, "Cookie"} == {"X-Tenant"}
    assert request.body == b'{"new": 5}'


@pytest.mark.parametrize("secret", ["${KEY}", "{token}"])
def test_a_permitted_host_gets_no_body_with_a_secret(service, other, stops, monkeypatch, secret):
    monkeypatch.setenv("CHAOSCTL_SECRETS", "KEY")
    monkeypatch.setenv("KEY", "made-up")
    outcome_of(service.driver(allowed=["127.0.0.1"], login=LOGIN, write={"body": {"key": secret}}), WRITE)
    assert (stops, other.requests) == ([f"127.0.0.1:{other.port}"], [])
