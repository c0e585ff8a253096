"""An outcome is definite only if the response proves it, alone or together with what the runner knows."""

import gzip
import json
from random import Random

import pytest

from chaosctl.faults.node_faults import Crash, Pause
from chaosctl.faults.partition import Partition
from chaosctl.faults.row import FaultRow
from chaosctl.node.messages import DEFERRED, INDETERMINATE, UNCLEAR, name_of_error_reply
from tests.services.adapter.http.fake_http import RawHandler, create_proofs, outcome_of, reply_of, serve

WRITE = {"type": "write", "key": 1, "value": 5}
READ = {"type": "read", "key": 1}
CAS = {"type": "cas", "key": 1, "from": 5, "to": 6}

NO_LENGTH = b"HTTP/1.0 200 OK\r\n\r\n"


@pytest.fixture
def service():
    with serve() as service:
        yield service


@pytest.fixture
def raw_service():
    with serve(RawHandler) as service:
        yield service


def proofs_after(fault, target, start_ns=0, end_ns=None):
    proofs = create_proofs()
    for phase, time_ns in (("applied", start_ns), ("healed", end_ns)):
        if time_ns is not None:
            proofs.saw_fault(FaultRow(time=time_ns, occurrence=0, name="", fault=fault, phase=phase, targets=[target]))
    return proofs


# Statuses.

UNCHANGED = {*range(400, 408), *range(409, 418), 421, 422, 423, 425, 426, 428, 429, 431, 451, 307, 308}
"""From RFC 9110, 4918, 6585, 7725 and 8470."""


@pytest.mark.thorough
def test_only_the_listed_statuses_are_definite(service):
    driver = service.driver(write={"refused": None})
    expected = dict.fromkeys(UNCHANGED, "failed") | dict.fromkeys([200, 201, 204, 205], "ok")
    for status in range(200, 600):
        service.respond(status, headers={"Location": "/moved"})
        assert outcome_of(driver, WRITE) == expected.get(status, "indeterminate"), status


@pytest.mark.parametrize("status", [202, 302, 303])
def test_an_ambiguous_status_is_a_success_if_the_file_names_it(service, status):
    service.respond(status)
    assert outcome_of(service.driver(write={"success": status}), WRITE) == "ok"


def test_only_a_write_that_succeeds_with_202_is_deferred(service):
    driver = service.driver(write={"success": [200, 202]}, read={"success": 202, "extract": ""})
    for operation, status, is_deferred in [(WRITE, 202, True), (WRITE, 200, False), (READ, 202, False)]:
        service.respond(status, b"5")
        reply = reply_of(driver, operation)
        assert (reply["type"], reply.get(DEFERRED, False)) == (f"{operation['type']}_ok", is_deferred)


def test_a_proven_redirect_proves_no_redirect_to_another_page(service):
    driver, proofs = service.driver(), create_proofs()

    def outcome_with(location):
        service.respond(303, headers={"Location": location})
        return outcome_of(driver, WRITE, proofs)

    assert outcome_with("/kv/1") == "indeterminate"
    proofs.prove(proofs.last_unproven)
    assert outcome_with("/kv/27") == "ok"
    assert outcome_with("/login?next=/kv/1") == "indeterminate"
    assert "success = 303" in reply_of(driver, WRITE, proofs)["text"]


# Bodies that say neither yes nor no.


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(
    ("success", "refusal", "same_shape", "error"),
    [
        ({"succeeded": True}, {"header": {"revision": "7"}}, {"header": {"revision": "81"}}, {"message": "timeout"}),
        ({"ok": True}, {"error": "found 5"}, {"error": "found null"}, {"error": "timed out"}),
        ({"code": 0}, {"code": 9, "id": "a1"}, {"code": 9, "id": "5f"}, {"code": 4, "id": "a1"}),
        ({"value": "{to}"}, {"value": 2}, {"value": 3}, {"value": None, "errors": []}),
    ],
)
def test_only_the_shape_of_a_proven_refusal_is_a_no(service, success, refusal, same_shape, error):
    driver = service.driver(operations={"cas": {"method": "POST", "path": "/", "success": success}})
    proofs = create_proofs()

    def outcome_with(document):
        service.respond(200, json.dumps(document).encode())
        return outcome_of(driver, CAS, proofs)

    assert outcome_with(refusal) == "indeterminate"
    proofs.prove(proofs.last_unproven)
    assert (outcome_with(same_shape), outcome_with(error)) == ("failed", "indeterminate")


def test_a_null_beside_a_new_field_is_no_missing_value(service):
    driver, proofs = service.driver(), create_proofs()
    service.respond(200, b'{"node": {"value": null}}')
    outcome_of(driver, READ, proofs)
    proofs.prove(proofs.last_unproven)
    assert reply_of(driver, READ, proofs)["value"] is None

    service.respond(200, b'{"node": {"value": null}, "errors": [{"message": "timeout"}]}')
    assert name_of_error_reply(reply_of(driver, READ, proofs)) == UNCLEAR


@pytest.mark.parametrize(("key", "outcome"), [("indeterminate", "indeterminate"), ("refused", "ok")])
def test_one_match_raises_a_doubt_but_all_must_prove_a_refusal(service, key, outcome):
    service.respond(200, b'{"codes": ["busy", "late"]}')
    assert outcome_of(service.driver(write={key: {"$.codes[*]": "late"}}), WRITE) == outcome


# Bodies without a length.


def framed(body, framing):
    match framing:
        case "length":
            return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
        case "chunks":
            chunks = b"".join(b"1\r\n%c\r\n" % byte for byte in body)
            return b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n%b0\r\n\r\n" % chunks
        case "gzip":
            return b"HTTP/1.0 200 OK\r\nContent-Encoding: gzip\r\n\r\n" + gzip.compress(body, mtime=0)
    return NO_LENGTH + body


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("framing", ["none", "length", "chunks", "gzip"])
def test_a_response_that_a_fault_cuts_anywhere_never_gives_a_wrong_outcome(raw_service, framing):
    number = Random(framing).randrange(10**5, 10**9)
    conversations = [
        (READ, {"read": {"extract": ""}}, b"%d" % number),
        (READ, {"read": {"extract": ""}}, b'"%d"' % number),
        (READ, {"read": {"extract": "0", "missing": "absent"}}, b"[%d, 0]\n" % number),
        (WRITE, {"write": {"success": "done", "refused": "do"}}, b"done"),
        (WRITE, {"write": {"success": {"ok": True}}}, b'{"ok": true}'),
    ]
    for operation, keys, body in conversations:
        driver = raw_service.driver(**keys)
        raw_service.raw_response = whole = framed(body, framing)
        truth = reply_of(driver, operation)
        assert truth.get("value", number) == number
        assert truth["type"] != "error"
        for cut in range(len(whole)):
            raw_service.raw_response = whole[:cut]
            reply = reply_of(driver, operation, proofs_after(Crash(), "n1"))
            assert reply == truth or reply.get(INDETERMINATE), whole[:cut]


@pytest.mark.parametrize(
    ("fault", "target", "end_ns", "body", "outcome"),
    [
        (Crash(), "n1", None, b"17", "indeterminate"),
        (Pause(), "n1", 15, b"17", "indeterminate"),
        (Pause(), "n1", 5, b"17", "ok"),
        (Crash(), "n2", None, b"17", "ok"),
        (Crash(), "n2", None, b"", "indeterminate"),
        (Partition(shape="isolate"), "n1", None, b"17", "ok"),
        (Crash(), "n1", None, b'"17"', "ok"),
        (Crash(), "n1", None, b"[17]", "ok"),
    ],
)
def test_a_body_without_a_length_counts_unless_a_fault_may_have_cut_it(
    raw_service, fault, target, end_ns, body, outcome
):
    raw_service.raw_response = NO_LENGTH + body
    proofs = proofs_after(fault, target, end_ns=end_ns)
    reply = reply_of(raw_service.driver(read={"extract": ""}), READ, proofs, sent_ns=10)
    assert ("indeterminate" if reply.get(INDETERMINATE) else "ok") == outcome


def test_a_write_that_needs_only_its_status_needs_no_length(raw_service):
    raw_service.raw_response = NO_LENGTH
    assert outcome_of(raw_service.driver(), WRITE, proofs_after(Crash(), "n1")) == "ok"
