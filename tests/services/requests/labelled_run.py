"""Runs an application under faults at single messages, and finds the messages that they affected."""

from pathlib import Path
from typing import NamedTuple

from chaosctl.cli.running import run_one
from chaosctl.faults.row import FaultRow
from chaosctl.recording.records import MessageRow
from chaosctl.runner.planning import load_plan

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


class Hit(NamedTuple):
    """A fault, and the first and the last row in the message log of the only message that it affected."""

    fault: FaultRow
    sent: MessageRow
    ended: MessageRow

    @property
    def request_id(self):
        return self.sent.ids[0]


class Run:
    """A finished run of EXPERIMENT with these faults. `rows` is its message log, and `sent` the first rows by ID."""

    def __init__(self, folder, faults, *overrides, experiment=EXPERIMENT):
        file = folder / "labels.toml"
        file.write_text(faults + experiment)
        result = run_one(load_plan(file, seed=1, overrides=overrides, simulate=False), folder, simulate=False)
        self.folder = folder
        self.recording = result.recording
        self.verdict = result.verdict
        self.rows = list(self.recording.messages())
        self.sent = {row.id: row for row in self.rows if row.status == "sent"}

    def hit_by(self, name):
        (fault,) = (row for row in self.recording.faults if (row.name, row.phase) == (name, "applied"))
        (ended,) = (row for row in self.rows if fault.occurrence in row.faults)
        return Hit(fault, self.sent[ended.id], ended)

    def count_lines(self, file, line):
        """Return how often the programs themselves wrote a line to one of their files."""
        return (self.folder / file).read_text().splitlines().count(line)
