"""Without named bounds, a pass needs bounds that could have shown a bug, and the swarm runs beside the search."""

import json
import multiprocessing
import re
from pathlib import Path

import pytest

from chaosctl.runner.planning import load_plan
from chaosctl.search.seed_job import RUN_ERROR_VERDICT, SeedResult
from chaosctl.search.verify import Verification
from chaosctl.search.verify.document import conclude
from chaosctl.search.verify.scope import Bounds
from chaosctl.support.errors import ExitCode
from tests.cli.test_documents import schema_errors
from tests.cli.test_verify import run_chaosctl
from tests.conftest import HANG_TIMEOUT_S
from tests.search.verify.conftest import result_of, write_toy

IDS = """
from chaosctl import Message, Pattern, Role

class Generate(Message):
    pass

class GenerateOk(Message):
    id: int

class Counter(Role):
    count = 0

    async def on_generate(self, generate: Generate):
        self.count += 1
        await self.reply(generate, GenerateOk(id=self.count))

class Wraps(Counter):
    async def on_generate(self, generate: Generate):
        self.count %= 5
        await super().on_generate(generate)

class Tires(Counter):
    async def on_generate(self, generate: Generate):
        if self.count < 5:
            await super().on_generate(generate)

IDS = Pattern(
    name="ids", summary="Counts", roles={"counter": Counter}, workloads=("unique-ids",), checks=("unique-ids",),
    tolerates=("delay", "pause"), broken={"wraps": Wraps, "tires": Tires},
)
"""

STORE = """
from typing import Any
from chaosctl import Message, Pattern, Role

class Add(Message):
    element: Any = None
    delta: int = 0

class AddOk(Message):
    pass

class Read(Message):
    pass

class ReadOk(Message):
    value: Any

class Send(Message):
    key: str
    msg: int

class SendOk(Message):
    offset: int

class Poll(Message):
    offsets: dict

class PollOk(Message):
    msgs: dict

class Store(Role):
    async def start(self):
        self.items = {start}

    async def on_add(self, add: Add):
        self.items.append(add.delta or add.element)
        await self.reply(add, AddOk())

    async def on_read(self, read: Read):
        await self.reply(read, ReadOk(value={value}(self.items)))

    async def on_send(self, send: Send):
        self.items.append(send.msg)
        await self.reply(send, SendOk(offset=len(self.items) - 1))

    async def on_poll(self, poll: Poll):
        await self.reply(poll, PollOk(msgs={{"0": list(enumerate(self.items))}}))

STORE = Pattern(name="store", summary="Keeps", roles={{"store": Store}}, workloads=("{workload}",), checks=("{check}",))
"""

TAKEOVER = """
async def start(self):
    if self.node_id == "n1":
        self.emit("became_leader", term=1)
    self.spawn(self.work)

async def work(self):
    await self.sleep(1)
    await self.sleep(1)
    if self.node_id == "{successor}":
        self.emit("became_leader", term=2)
"""


def search_of(text, workers=None):
    Path("case.toml").write_text(text)
    return Verification(load_plan(Path("case.toml"), seed=0, overrides=[], simulate=True), workers)


def ids_file(broken=""):
    Path("ids.py").write_text(IDS)
    return 'system.pattern = "ids.py"\nsystem.nodes = 1\n' + (f'system.broken = "{broken}"\n' if broken else "")


def result_once(search, is_far_enough):
    """Return the result of a search whose time is over as soon as it has come this far."""

    def stop():
        if is_far_enough():
            raise KeyboardInterrupt

    search.run(HANG_TIMEOUT_S, 2**50, stop)
    search.is_interrupted = False
    return conclude(search, Path("results"))


@pytest.mark.parametrize(("operations", "verdict"), [(1, "unknown"), (2, "pass")])
def test_a_pass_needs_two_operations(operations, verdict):
    search = search_of(ids_file())

    result = result_once(search, lambda: operations in search.finished)

    assert result["verdict"] == verdict
    if verdict == "unknown":
        assert re.search(r"2 operations\. The search finished only 1 operation .*--time.*\[verify\]", result["why"])


@pytest.mark.parametrize(
    ("successor", "timers", "verdict"), [("n2", 1, "unknown"), ("n2", 2, "pass"), ("n1", 4, "unknown")]
)
def test_a_pass_needs_a_run_in_which_another_node_becomes_leader(successor, timers, verdict):
    write_toy(TAKEOVER.format(successor=successor))
    search = search_of('system = { pattern = "toy.py", nodes = 2 }\nverify.operations = 0')

    result = result_once(search, lambda: any(each.bounds == Bounds(timers) for each in search.finished.values()))

    assert result["verdict"] == verdict
    assert [each["has_leader_change"] for each in result["finished"]] == [verdict == "pass"]
    assert ("change of leader" in result["why"]) == (verdict == "unknown")


@pytest.mark.parametrize(("start", "verdict"), [([], "pass"), ([99], "fail")], ids=["correct", "invents"])
@pytest.mark.parametrize(
    ("workload", "check", "value"),
    [("kafka", "kafka", "list"), ("g-set", "set-full", "list"), ("g-counter", "counter-sums", "sum")],
)
def test_checks_with_final_reads_decide_on_the_other_reads_and_say_so(workload, check, value, start, verdict):
    Path("store.py").write_text(STORE.format(workload=workload, check=check, value=value, start=start))

    result = result_of(search_of('system = { pattern = "store.py", nodes = 1 }\nverify.timers = 0'))

    assert result["verdict"] == verdict
    assert ("final reads" in result["undecided"].get(check, "")) == (verdict == "pass")


@pytest.mark.parametrize(
    ("seed_verdict", "is_suspected", "operations", "verdict"),
    [
        ("pass", False, 1, "unknown"),
        ("unknown", False, 2, "pass"),
        ("unknown", True, 2, "unknown"),
        (RUN_ERROR_VERDICT, False, 2, "unknown"),
    ],
)
def test_seeds_never_make_a_pass_but_can_prevent_one(seed_verdict, is_suspected, operations, verdict):
    search = search_of(ids_file(), workers=2)
    seed = SeedResult(seed=7, verdict=seed_verdict, as_expected=False, why="Its reason.", is_suspected=is_suspected)
    search.seeds.sweep.add(7, seed)

    result = result_once(search, lambda: operations in search.finished)

    assert result["verdict"] == verdict
    assert ("Its reason." in json.dumps(result["swarm"])) == (seed_verdict != "pass")


@pytest.mark.processes
def test_a_seed_finds_what_three_operations_cannot_and_its_commands_work():
    Path("ids.toml").write_text(ids_file("wraps"))

    text = run_chaosctl(f"verify ids.toml --workers 2 --time {HANG_TIMEOUT_S}s --html", ExitCode.REGRESSED)

    assert not multiprocessing.active_children()
    assert re.search(r"Seed \d+ of the swarm violates unique-ids", text)
    assert "byte for byte" in run_chaosctl(re.search(r"Repeat seed \d+: chaosctl (.*)", text)[1])
    assert "unique-ids" in run_chaosctl(re.search("next +chaosctl (.*)", text)[1])
    document = json.loads(Path("results/ids/verify/verify.json").read_text())
    assert schema_errors("verify", document) == []
    run = Path(document["swarm"]["groups"][0]["run"])
    assert f"../{run.name}/report.html" in Path("results/ids/verify/verify.html").read_text()


@pytest.mark.processes
def test_one_worker_finds_an_expected_violation_of_liveness(monkeypatch):
    monkeypatch.setattr("chaosctl.search.verify.HEAD_START_ROUNDS", 0)
    search = search_of(ids_file("tires") + 'expect = { verdict = "fail", violates = ["progress"] }', workers=1)

    result = result_of(search)

    assert (result["verdict"], result["exit_code"]) == ("fail", ExitCode.PASSED)
    assert [group["violates"] for group in result["swarm"]["groups"]] == ["progress"]
