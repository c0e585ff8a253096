"""A fault that aims at a label hits exactly that message. Traffic without labels is named.

A label is the name that the proxy gives to a message, such as "POST /pay". For each order, the API
(pipelining_application.py) sends a poll and the bodies "ID 1", "ID 2" and "ID 3" to the bank in one write. The
bank appends what arrives to the file `received`. A fault without a name is named after its kind.
"""

import socket
from pathlib import Path

import pytest

from chaosctl.cli.plans import load_plan, run_one
from chaosctl.reports.steps import not_tried
from chaosctl.verdict.coverage import coverage_gaps

pytestmark = [pytest.mark.processes, pytest.mark.xdist_group("labels")]

EXPERIMENT = """name = "labels"
duration = "1s"
grace = "0s"
settle = "100ms"
workload = { rate = 10, timeout = "30s" }
system.environment.BANK_PORT = "{bank:80|port}"
expect.effects.order.command = ["cat", "orders"]
expect.pending.nothing.command = ["echo", "0"]
[system.services.bank]
start = [PROGRAM, "bank", "{port:80}"]
ready = "http://{listen:80}/"
[system.services.api]
start = [PROGRAM, "api", "{port:80}"]
ready = "http://{listen:80}/"
replicas = 2
operations.order = { post = "/{id}", retries = 5 }
""".replace("PROGRAM", f'"python3", "{Path(__file__).with_name("pipelining_application.py")}"')

AIMED = """stepwise = true
faults = [
    { name = "request", kind = "reset", when = { from = "clients", message = "order" } },
    { name = "answer", kind = "reset", when = { to = "clients", message = "order_ok", with_id = true } },
    { kind = "reset", when = { from = "api", to = "bank", message = "POST /pay", with_id = true, nth = 2 } },
    { kind = "delay", amount = "500ms", when = { message = "POST /pay", with_id = true } },
    { kind = "crash", target = "api", restart_after = "10ms", when = { message = "POST /pay", with_id = true } },
]
"""

MISSPELT = """faults = [
    { name = "when", kind = "reset", when = { message = "POST /pya" } },
    { name = "match", kind = "reset", match = { message = "POST /pya" } },
    { name = "fourth", kind = "reset", when = { from = "api", to = "bank", message = "POST /reserve", nth = 4 } },
    { name = "second", kind = "reset", match = { from = "api", to = "bank", message = "POST /reserve", nth = 2 } },
]
"""


class Run:
    """A finished run of EXPERIMENT with these faults. `rows` is its message log, and `sent` the first rows by ID."""

    def __init__(self, folder, faults, *overrides):
        file = folder / "labels.toml"
        file.write_text(faults + EXPERIMENT)
        result = run_one(load_plan(file, seed=1, overrides=overrides, simulate=False), folder, simulate=False)
        self.folder = folder
        self.recording = result.recording
        self.verdict = result.verdict
        self.rows = list(self.recording.messages())
        self.sent = {row.id: row for row in self.rows if row.status == "sent"}

    def hit_by(self, name):
        """Return a fault, and the first and last row of the only message that it affected."""
        (fault,) = (row for row in self.recording.faults if (row.name, row.phase) == (name, "applied"))
        (end,) = (row for row in self.rows if fault.occurrence in row.faults)
        return fault, self.sent[end.id], end

    def count(self, table, row):
        """Return how often the programs themselves wrote a row."""
        return (self.folder / table).read_text().splitlines().count(row)


@pytest.fixture(scope="module")
def aimed(tmp_path_factory):
    """Return a run in which each fault hits one message."""
    return Run(tmp_path_factory.mktemp("aimed"), AIMED)


@pytest.fixture(scope="module")
def misspelt(tmp_path_factory):
    """Return a run with two misspelt labels, and the port of a server that the API reaches past the proxy."""
    folder = tmp_path_factory.mktemp("misspelt")
    with socket.create_server(("127.0.0.1", 0)) as outsider:
        port = outsider.getsockname()[1]
        return Run(folder, MISSPELT, f'system.environment.OUTSIDER="{port}"', "duration=3s"), port


@pytest.mark.parametrize(("fault", "orders"), [("request", 1), ("answer", 2)])
def test_a_client_repeats_its_request_after_a_reset(aimed, fault, orders):
    _, sent, end = aimed.hit_by(fault)
    assert end.why == "reset"
    assert aimed.count("orders", sent.ids[0]) == orders


def test_a_reset_loses_its_message_but_not_the_earlier_ones_of_the_same_write(aimed):
    _, sent, _ = aimed.hit_by("reset")
    assert [aimed.count("received", f"{sent.ids[0]} {number}") for number in (1, 2, 3)] == [1, 1, 0]


def test_a_delayed_message_arrives_late(aimed):
    _, sent, end = aimed.hit_by("delay")
    assert end.status == "delivered"
    assert end.time - sent.time >= 500_000_000
    assert aimed.count("received", f"{sent.ids[0]} 3") == 1


def test_a_crash_kills_only_the_replica_that_sent_the_message(aimed):
    fault, sent, end = aimed.hit_by("crash")
    assert fault.targets == [sent.src]
    assert end.status == "dropped"


def test_the_log_has_labels_but_no_bodies(aimed):
    between_services = [row for row in aimed.sent.values() if row.connection]
    assert {row.type for row in between_services if not row.is_answer} == {"POST /reserve", "POST /pay"}
    assert not any(row.body for row in between_services)
    assert not list(not_tried(aimed.recording))


@pytest.mark.parametrize(("fault", "nth"), [("second", 2), ("fourth", 4)])
def test_replicas_and_connections_share_one_count(misspelt, fault, nth):
    run, _ = misspelt
    matching = [row for row in run.sent.values() if row.type == "POST /reserve" and row.time >= 0]
    assert run.hit_by(fault)[1] == matching[nth - 1]


@pytest.mark.parametrize("cause", ["not-started/when", "no-effect/match"])
def test_a_label_that_never_occurs_proves_nothing(misspelt, cause):
    run, _ = misspelt
    assert run.verdict.verdict == "unknown"
    assert 'The nearest labels were "POST /pay"' in dict(coverage_gaps(run.recording))[cause]


def test_unreadable_and_bypassing_traffic_is_named(misspelt):
    run, port = misspelt
    report = "\n".join(not_tried(run.recording))
    assert "cannot read the traffic between api-1 and bank (TLS)" in report
    assert f"api-1 is connected to 127.0.0.1:{port}" in report
    assert "api-1 is connected to bank.socket" in report
    assert "bank is connected" not in report, "a program may talk to itself"
