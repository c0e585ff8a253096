"""A fault that aims at a label hits exactly that message. Traffic without labels is named.

A label is the name that the proxy gives to a message, such as "POST /pay". For each order, the API
(pipelining_application.py) sends a poll and the bodies "ID 1", "ID 2" and "ID 3" to the bank in one write. The
bank appends what arrives to the file `received`. A fault without a name is named after its kind.
"""

import socket

import pytest

from chaosctl.analysis.verdict.inconclusive import coverage_gaps
from chaosctl.reports.details.limits import untested_notes
from chaosctl.services.adapter.guard import UNGUARDED
from chaosctl.services.process.call_filter import can_filter
from chaosctl.support.units import NS_PER_MS
from tests.services.requests.labelled_run import Run

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("labels")]


AIMED_FAULTS = """wait_for_recovery = true
faults = [
    { name = "request", kind = "reset", when = { from = "clients", message = "order" } },
    { name = "answer", kind = "reset", when = { to = "clients", message = "order_ok", with_id = true } },
    { kind = "reset", when = { from = "api", to = "bank", message = "POST /pay", with_id = true, nth = 2 } },
    { kind = "delay", amount = "500ms", when = { message = "POST /pay", with_id = true } },
    { kind = "crash", target = "api", restart_after = "10ms", when = { message = "POST /pay", with_id = true } },
]
"""

MISSPELT_AND_COUNTED_FAULTS = """faults = [
    { name = "when", kind = "reset", when = { message = "POST /pya" } },
    { name = "match", kind = "reset", match = { message = "POST /pya" } },
    { name = "fourth", kind = "reset", when = { from = "api", to = "bank", message = "POST /reserve", nth = 4 } },
    { name = "second", kind = "reset", match = { from = "api", to = "bank", message = "POST /reserve", nth = 2 } },
]
"""


@pytest.fixture(scope="module")
def aimed_run(tmp_path_factory):
    """Return a run in which each fault hits one message."""
    return Run(tmp_path_factory.mktemp("aimed_run"), AIMED_FAULTS)


@pytest.fixture(scope="module")
def misspelt_run(tmp_path_factory):
    """Return a run with two misspelt labels, and the port of a server that the API reaches past the proxy."""
    folder = tmp_path_factory.mktemp("misspelt_run")
    with socket.create_server(("127.0.0.1", 0)) as outsider:
        port = outsider.getsockname()[1]
        overrides = (f'system.environment.OUTSIDER="{port}"', f'system.allow=["localhost:{port}"]', "duration=3s")
        return Run(folder, MISSPELT_AND_COUNTED_FAULTS, *overrides), port


@pytest.mark.conformance
@pytest.mark.parametrize(("fault", "orders"), [("request", 1), ("answer", 2)])
def test_a_client_repeats_its_request_after_a_reset(aimed_run, fault, orders):
    hit = aimed_run.hit_by(fault)
    assert hit.ended.why == "reset"
    assert aimed_run.count_lines("orders", hit.request_id) == orders


@pytest.mark.conformance
def test_a_reset_loses_its_message_but_not_the_earlier_ones_of_the_same_write(aimed_run):
    request_id = aimed_run.hit_by("reset").request_id
    arrivals = [aimed_run.count_lines("received", f"{request_id} {number}") for number in (1, 2, 3)]
    assert arrivals == [1, 1, 0]


@pytest.mark.thorough
def test_a_delayed_message_arrives_late(aimed_run):
    hit = aimed_run.hit_by("delay")
    assert hit.ended.status == "delivered"
    assert hit.ended.time - hit.sent.time >= 500 * NS_PER_MS  # The fault's `amount`.
    assert aimed_run.count_lines("received", f"{hit.request_id} 3") == 1


@pytest.mark.thorough
def test_a_crash_kills_only_the_replica_that_sent_the_message(aimed_run):
    hit = aimed_run.hit_by("crash")
    assert hit.fault.targets == [hit.sent.src]
    assert hit.ended.status == "dropped"


@pytest.mark.thorough
def test_the_log_has_labels_but_no_bodies(aimed_run):
    between_services = [row for row in aimed_run.sent.values() if row.connection]
    assert {row.type for row in between_services if not row.is_answer} == {"POST /reserve", "POST /pay"}
    assert not any(row.body for row in between_services)
    # The crash may close a connection that the proxy has not accepted yet, so that its sender is unknown.
    assert {note for note in untested_notes(aimed_run.recording) if "disconnected" not in note} <= {UNGUARDED.template}


@pytest.mark.conformance
@pytest.mark.parametrize(("fault", "nth"), [("second", 2), ("fourth", 4)])
def test_replicas_and_connections_share_one_count(misspelt_run, fault, nth):
    run, _ = misspelt_run
    matching = [row for row in run.sent.values() if row.type == "POST /reserve" and row.time >= 0]
    assert run.hit_by(fault).sent == matching[nth - 1]


@pytest.mark.conformance
@pytest.mark.parametrize("cause", ["not-started/when", "no-effect/match"])
def test_a_label_that_never_occurs_makes_the_verdict_unknown(misspelt_run, cause):
    run, _ = misspelt_run
    assert run.verdict.verdict == "unknown"
    assert 'The nearest labels were "POST /pay"' in {gap.cause: gap.text for gap in coverage_gaps(run.recording)}[cause]


@pytest.mark.thorough
def test_unreadable_and_bypassing_traffic_is_named(misspelt_run):
    run, port = misspelt_run
    report = "\n".join(untested_notes(run.recording))
    assert "Not decoded: the traffic between api-1 and bank (TLS)" in report
    assert f"api-1 is connected to 127.0.0.1:{port}" in report
    assert "bank.socket, bypassing chaosctl" in report or not can_filter()
    assert "bank is connected" not in report, "a program may talk to itself"
