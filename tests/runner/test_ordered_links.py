"""Links that keep their order: under each fault, on real processes, in searches, and between regions.

In `PATTERN`, n1 sends the numbers 0, 1, 2 and so on to n2, three at a time and as two types of message. The check fails
if n2 handles a number after a higher one.
"""

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.toml.dump import dump
from chaosctl.search.shrink.shrinker import SimulatedRun
from chaosctl.search.shrink.single_messages import with_single_messages
from chaosctl.support.errors import BadInput
from tests.conftest import plan_of

PATTERN = """
from chaosctl import Message, Pattern, Role

class Odd(Message):
    number: int

class Even(Message):
    number: int

class Echo(Message):
    echo: str

class EchoOk(Message):
    echo: str

class Counter(Role):
    async def start(self):
        if self.node_id == "n1":
            self.spawn(self.count)
        else:
            await self.sleep(0.02)  # Messages wait meanwhile.

    async def count(self):
        for number in range(150):
            await self.send("n2", (Odd if number % 2 else Even)(number=number))
            if number % 3 == 2:
                await self.sleep(0.01)

    async def on_echo(self, echo: Echo):
        await self.reply(echo, EchoOk(echo=echo.echo))

    async def on_odd(self, odd: Odd):
        self.emit("got", number=odd.number)

    async def on_even(self, even: Even):
        self.emit("got", number=even.number)

COUNTER = Pattern(
    name="counter", summary="Counts", roles={"counter": Counter}, workloads=("echo",), checks=("rising.py",),
    tolerates=("delay", "loss", "duplicate", "pause"), grace=0.1, settle=0, ordered_links=False,
)
"""

CHECK = """
from chaosctl import passed, violated

class Rising:
    needs = ()

    def judge(self, recording):
        numbers = [row.fields["number"] for row in recording.events if row.event == "got"]
        return passed("They rise.", numbers=len(numbers)) if numbers == sorted(numbers) else violated("One fell.")
"""

FILE = """
duration = "700ms"
seed = 1
system = { pattern = "counter.py", nodes = 2 }
workload = { rate = 10 }
"""

ORDERED = "network.ordered=true"
RANDOM_LATENCY = 'network.latency={ distribution = "uniform", min = "0ms", max = "30ms" }'
REGIONS = 'network={ regions = { us = ["n1"], eu = ["n2"] }, round_trips.us.eu = "80ms" }'
SOON = 'at = "100ms", duration = "100ms"'
HOLD_ODD = f'kind = "delay", message = "odd", {SOON}'


def faults(*tables):
    return f"faults=[{', '.join(f'{{ {keys} }}' for keys in tables)}]"


def numbers(run):
    return [event["number"] for event in run.events("got")]


def declare_order():
    Path("counter.py").write_text(PATTERN.replace("ordered_links=False", "ordered_links=True"))


@pytest.fixture(autouse=True)
def _own_files():
    Path("counter.py").write_text(PATTERN)
    Path("rising.py").write_text(CHECK)
    Path("counter.toml").write_text(FILE)


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("settings", "counts"),
    [
        ([RANDOM_LATENCY], [150]),
        (['network.links=[{ message = "odd", latency = "25ms" }]'], [150]),
        (["network.latency=0ms"], [150]),
        (["network.latency=0ms", faults(f'kind = "delay", amount = "50ms", {SOON}')], [150]),
        (["network.latency=0ms", faults(HOLD_ODD)], [150]),
        ([faults(HOLD_ODD, 'kind = "delay", message = "even", at = "150ms", duration = "200ms"')], [150]),
        ([faults(HOLD_ODD, 'kind = "delay", message = "even", at = "50ms", duration = "100ms"')], [150]),
        ([RANDOM_LATENCY, faults(f'kind = "pause", target = "n2", {SOON}')], [150]),
        ([RANDOM_LATENCY, "network.duplicate=1.0"], [300]),
        ([RANDOM_LATENCY, "network.loss=0.2"], range(100, 140)),
        (
            [RANDOM_LATENCY, faults('kind = "crash", target = "n2", at = "100ms", restart_after = "50ms"')],
            range(110, 145),
        ),
    ],
)
def test_only_an_ordered_link_keeps_its_order_and_it_loses_no_more(simulate, settings, counts):
    unordered = numbers(simulate(FILE, overrides=settings))
    ordered = numbers(simulate(FILE, overrides=[*settings, ORDERED]))

    assert unordered != sorted(unordered)
    assert ordered == sorted(ordered)
    assert len(ordered) in counts


@pytest.mark.conformance
@pytest.mark.processes
def test_real_processes_keep_the_order_only_if_asked(on_processes):
    settings = [RANDOM_LATENCY, faults(HOLD_ODD)]

    unordered = numbers(on_processes(FILE, overrides=settings))
    ordered = numbers(on_processes(FILE, overrides=[*settings, ORDERED]))

    assert unordered != sorted(unordered)
    assert ordered == list(range(len(ordered)))
    assert len(ordered) > 9


@pytest.mark.thorough
def test_swarm_keeps_the_order_that_a_pattern_declares_and_says_so():
    def swarm(seeds):
        return CliRunner().invoke(app, f"explore --seeds {seeds} --limit 4 --workers 1 --json counter.toml")

    unordered = swarm(seeds=1000)
    declare_order()
    ordered = swarm(seeds=4)

    assert (unordered.exit_code, ordered.exit_code) == (1, 0), ordered.output
    assert "reordering" in json.loads(ordered.stdout)["untried"]
    assert "reordering" not in json.loads(unordered.stdout)["untried"]


def test_links_stay_ordered_when_shrinking_replaces_the_jitter():
    script = 'workload.script=[{ at = "100ms", node = "n1", f = "read", value = 1 }]'
    settings = ["system.pattern=single", REGIONS, "network.jitter=5ms", "workload={}", script]

    run = SimulatedRun.of(plan_of(FILE, overrides=settings).experiment)
    shrunk = with_single_messages(run.experiment, run.recording)

    network = plan_of(dump(shrunk)).experiment.network
    assert (network.jitter, network.ordered) == (None, True)


@pytest.mark.conformance
def test_jitter_costs_raft_at_most_its_longest_round_trip_unless_it_reorders(simulate):
    """A write takes 1 ms to the leader, 35 to 45 ms to a follower, as much back, and 1 ms to the client."""
    text = """
    duration = "1500ms"
    grace = "0s"
    system = { pattern = "raft", options = { election_timeout_min = "1s", election_timeout_max = "2s" } }
    network = { regions = { us = ["n1"], eu = ["n2", "n3"] }, round_trips.us.eu = "80ms", jitter = "5ms" }
    workload = { regions = ["us"], rate = 200, sticky = true, options = { reads = 0.0, keys = 200 } }
    faults = [{ kind = "operator", command = "campaign", target = "n1" }]
    """
    without_order = dump(plan_of(text, overrides=["network.ordered=false"]).experiment)

    assert 82 < simulate(text, seed=1).metric("latency-p99") <= 92
    assert simulate(without_order, seed=1).metric("latency-p99") > 92


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("is_declared", "settings", "problem"),
    [
        (True, ["network.ordered=false"], "cannot be false, because the pattern relies on ordered links"),
        (True, [faults('kind = "reorder"')], "cannot happen, because the pattern relies on ordered links"),
        (False, [ORDERED, faults('kind = "reorder"')], "set network.ordered = false"),
        (False, [REGIONS, "network.jitter=5ms", faults('kind = "reorder"')], "set network.ordered = false"),
        (False, ["network.jitter=5ms"], "needs network.round_trips"),
        (False, [REGIONS, "network.jitter=41ms"], "at most 40 ms"),
    ],
)
def test_keys_that_contradict_the_order_or_lack_regions_are_errors(is_declared, settings, problem):
    if is_declared:
        declare_order()

    with pytest.raises(BadInput, match=problem):
        plan_of(FILE, overrides=settings)


def test_service_takes_jitter_but_not_the_key_because_tcp_keeps_its_order():
    text = 'system.service.kind = "etcd"\n'
    regions = 'network={ regions = { us = ["n1"], eu = ["n2", "n3"] }, round_trips.us.eu = "80ms", jitter = "5ms" }'

    assert plan_of(text, overrides=[regions]).experiment.network.jitter == 0.005
    with pytest.raises(BadInput, match="always deliver in order"):
        plan_of(text, overrides=[ORDERED])
