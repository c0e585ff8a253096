"""Nodes record what caused each row, and events say what a report must show of them."""

import re
from collections import defaultdict

import pytest

from chaosctl.cli.running import run_one
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.details.tables import overall_value
from chaosctl.reports.html.states import states_at
from chaosctl.reports.sequence.threads import TracedMessage
from chaosctl.reports.sequence.tracing import entries_between
from chaosctl.reports.timeline.facts import facts_of
from chaosctl.support.units import END_OF_TIME
from tests.conftest import plan_of
from tests.reports.sequence.rows import rows_as_text

RELAY = """
from chaosctl import Event, Message, Pattern, Role

class Echo(Message):
    echo: str
class EchoOk(Message):
    echo: str
class Ask(Message):
    text: str
class AskOk(Message):
    text: str
class Tell(Message):
    text: str
class Told(Event):
    by: str
    caption = "is told by {by}"
    is_milestone = True
    cells = {"teller": "{by}"}

class Relay(Role):
    async def on_echo(self, echo: Echo) -> None:
        self.spawn(self.tell_later, echo.echo)
        await self.reply(echo, EchoOk(echo=echo.echo))

    async def tell_later(self, text: str) -> None:
        await self.sleep(self.random.uniform(0, 0.05))
        await self.rpc("n2", Ask(text=text), 30, AskOk)
        await self.send("n2", Tell(text=text))

    async def on_ask(self, ask: Ask) -> None:
        await self.reply(ask, AskOk(text=ask.text))

    async def on_tell(self, tell: Tell) -> None:
        self.emit(Told(by=tell.src))

RELAY = Pattern(name="relay", summary="", roles={"relay": Relay}, workloads=("echo",), checks=("echo",), grace=0.2)
"""


def timeline(run):
    return [(fact.time_ns, fact.text) for fact in facts_of(run)]


@pytest.mark.conformance
@pytest.mark.parametrize("simulate", [True, pytest.param(False, marks=pytest.mark.processes)])
def test_a_users_pattern_gets_causes_milestones_and_cells(tmp_path, simulate):
    """Many requests overlap. Each message repeats the text of its request, and so shows whose work it is."""
    (tmp_path / "relay.py").write_text(RELAY)
    text = f"""
        name = "relay"
        duration = "500ms"
        system = {{ pattern = "{tmp_path}/relay.py", nodes = 2 }}
        workload = {{ rate = 100, timeout = "10s" }}
    """
    run = read_run(run_one(plan_of(text), tmp_path, simulate=simulate).folder)
    messages = [entry for entry in entries_between(run.recording, 0, END_OF_TIME) if isinstance(entry, TracedMessage)]
    texts = defaultdict(set)
    for message in messages:
        texts[message.thread].add(message.fields.get("text") or message.fields["echo"])
    assert None not in texts
    assert {len(each) for each in texts.values()} == {1}
    types = {message.row.id: message.row.type for message in messages}
    assert {types[each.row.cause] for each in messages if each.row.type == "tell"} == {"ask_ok"}

    told = [row for row in run.recording.events if row.event == "told"]
    words = f"n2 is told by {told[0].fields['by']}"
    assert re.match(rf"{words}\D+{len(told)}\b", dict(timeline(run))[told[0].time])
    assert words in rows_as_text(run)
    change = states_at(run.recording, {told[0].time}, {"n2"}, set()).changes[0]
    assert (change.column, change.value) == ("teller", told[0].fields["by"])


PROPOSERS = """
name = "proposers"
duration = "200ms"
grace = "200ms"
system = { pattern = "paxos", nodes = 5, roles = { proposer = ["n1", "n2", "n3"] } }
network = { latency = "10ms" }
"""


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("seed", range(6))
def test_timeline_diagram_and_metric_show_the_ballot_that_chose_the_value(simulated, seed):
    run = simulated(f"seed = {seed}{PROPOSERS}")
    acceptors = defaultdict(set)
    for row in (row for row in run.recording.events if row.event == "accepted"):
        ballot = "{}.{}".format(*row.fields["ballot"])
        acceptors[ballot].add(row.node)
        if len(acceptors[ballot]) == 3:
            break
    nodes = ", ".join(sorted(acceptors[ballot]))
    values = rf"{ballot}\D+{row.fields['value']}\D+{nodes}\)"
    assert any(time == row.time and re.search(values, text) for time, text in timeline(run))
    drawn = re.findall(rf"(\S+) accepts {ballot}", " ".join(rows_as_text(run)))
    assert acceptors[ballot] <= set(",".join(drawn).split(","))
    assert overall_value(run, "time-to-consensus").value == (row.time - run.recording.operations[0].time) / 1e9


@pytest.mark.thorough
def test_time_to_consensus_is_a_lower_bound_if_no_value_is_chosen(simulated):
    run = simulated(PROPOSERS.replace('"10ms"', '"10ms", links = [{ message = "accept", loss = 1.0 }]'))
    measured = overall_value(run, "time-to-consensus")
    assert measured.is_lower_bound
    assert measured.value >= 0.39
