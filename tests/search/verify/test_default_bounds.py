"""Without named bounds, `verify` and its swarm only search for bugs, and offer finished bounds that pass."""

import json
import multiprocessing
import re
from pathlib import Path

import pytest

from chaosctl.reports.searches.verify_screen import verify_screen
from chaosctl.runner.planning import load_plan
from chaosctl.search.seed_job import RUN_ERROR_VERDICT, SeedResult
from chaosctl.search.verify import Verification
from chaosctl.search.verify.document import conclude
from chaosctl.support.errors import ExitCode
from tests.cli.commands import stdout_of
from tests.cli.json_schema import schema_errors
from tests.conftest import HANG_TIMEOUT_S
from tests.reports.printed import suggested_commands
from tests.search.verify.conftest import result_of, work, write_toy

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

FAILS_AT_A_DUPLICATE = """
count = 0

async def work(self):
    await self.send("n1", Ping())

async def on_ping(self, ping: Ping):
    self.count += 1
    assert self.count < 2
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


def has_finished(search, operations, **bounds):
    found = search.finished.get(operations)
    return found and all(getattr(found.bounds, name) >= bound for name, bound in bounds.items())


def printed_table(result):
    return "".join(f"\n{step.text}" for step in verify_screen(result, Path("results")).steps)


@pytest.mark.thorough
def test_a_search_without_bounds_never_passes_but_its_printed_table_does():
    search = search_of(ids_file())

    result = result_once(search, lambda: has_finished(search, 3, timers=1))
    pasted = result_of(search_of(ids_file() + printed_table(result)))

    assert (result["verdict"], result["exit_code"]) == ("unknown", ExitCode.UNKNOWN)
    assert re.search(r"^This is not a pass.*sets no bounds.*no crash", result["why"])
    assert (pasted["verdict"], pasted["table"]) == ("pass", "")
    assert pasted["finished"] == result["finished"][-1:]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("tolerated", "keys"), [("duplicate", 'lost = ["ping"]'), ("duplicate-request", "reductions = false")]
)
def test_the_printed_table_allows_no_message_that_the_search_has_left_out(tolerated, keys):
    write_toy(FAILS_AT_A_DUPLICATE, declared=f'tolerates=("delay", "pause", "{tolerated}")')
    system = 'system = { pattern = "toy.py", nodes = 2 }\n'
    search = search_of(f"{system}[verify]\noperations = 0\n{keys}")

    table = printed_table(result_once(search, lambda: has_finished(search, 0, duplicates=1)))

    assert keys in table
    assert result_of(search_of(system + table))["verdict"] == "pass"
    assert result_of(search_of(system + "verify.duplicates = 1"))["verdict"] == "fail"


@pytest.mark.thorough
def test_bounds_within_which_nothing_was_compared_are_not_offered():
    write_toy("async def start(self): pass")
    search = search_of('system = { pattern = "toy.py", nodes = 2 }\nverify.operations = 0')
    assert result_once(search, lambda: search.finished)["table"] == ""


@pytest.mark.thorough
def test_named_bounds_do_not_pass_if_the_time_ends_during_their_random_runs():
    write_toy(work("draw = self.random.random()\nawait self.sleep(1)\nassert not 0.9 < draw < 0.95"))
    search = search_of('system = { pattern = "toy.py", nodes = 2 }\nverify.timers = 1')
    assert result_once(search, lambda: has_finished(search, 0, timers=1))["verdict"] == "fail"


def writes_and_a_read(second_key):
    steps = ('f = "write"\nvalue = [0, 1]', f'f = "write"\nvalue = [{second_key}, 2]', 'f = "read"\nvalue = 0')
    return "".join(f'[[workload.script]]\nat = "0s"\nnode = "n1"\n{step}\n' for step in steps)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("bounds", "script", "left_out"),
    [
        pytest.param("crashes = 1", "", "", marks=pytest.mark.thorough),
        ("crashes = 0", "", "no crash."),
        ("crashes = 1, operations = 2", "", "no conflicting writes."),
        ("timers = 0", writes_and_a_read(0), "no crash."),
        ("timers = 0", writes_and_a_read(1), "no crash and no conflicting writes."),
    ],
    ids=["both", "no crash", "one write", "one key", "two keys"],
)
def test_a_pass_begins_with_what_its_bounds_leave_out(bounds, script, left_out):
    result = result_of(search_of(f'system = {{ pattern = "single", nodes = 1 }}\nverify = {{ {bounds} }}\n{script}'))
    assert (result["verdict"], result["why"].partition("But they allow ")[2]) == ("pass", left_out)


@pytest.mark.thorough
@pytest.mark.parametrize(("start", "verdict"), [([], "pass"), ([99], "fail")], ids=["correct", "invents"])
@pytest.mark.parametrize(
    ("workload", "check", "value"),
    [("kafka", "kafka", "list"), ("g-set", "set-full", "list"), ("g-counter", "counter-bounds", "sum")],
)
def test_checks_with_final_reads_decide_on_the_other_reads_and_say_so(workload, check, value, start, verdict):
    Path("store.py").write_text(STORE.format(workload=workload, check=check, value=value, start=start))

    result = result_of(search_of('system = { pattern = "store.py", nodes = 1 }\nverify.timers = 0'))

    assert result["verdict"] == verdict
    assert ("final reads" in result["undecided"].get(check, "")) == (verdict == "pass")


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("seed_verdict", "is_suspected", "is_clean"),
    [("pass", False, True), ("unknown", False, True), ("unknown", True, False), (RUN_ERROR_VERDICT, False, False)],
)
def test_a_seed_that_may_hide_a_bug_does_not_count_as_one_without(seed_verdict, is_suspected, is_clean):
    search = search_of(ids_file(), workers=2)
    seed = SeedResult(seed=7, verdict=seed_verdict, as_expected=False, why="Its reason.", is_suspected=is_suspected)
    search.swarm.sweep.add(7, seed)

    result = result_once(search, lambda: 2 in search.finished)

    assert result["verdict"] == "unknown"
    assert ("states and 1 random run." in result["why"]) == bool(result["table"]) == is_clean
    assert ("Its reason." in json.dumps(result["swarm"])) == (seed_verdict != "pass")


@pytest.mark.conformance
@pytest.mark.processes
def test_a_seed_finds_what_three_operations_cannot_and_its_commands_work():
    Path("ids.toml").write_text(ids_file("wraps"))

    text = stdout_of(f"verify ids.toml --workers 2 --time {HANG_TIMEOUT_S}s --html", ExitCode.REGRESSED)

    assert not multiprocessing.active_children()
    assert "unique-ids" in text
    repeat, report = suggested_commands(text)
    assert "unique-ids" in stdout_of(repeat, ExitCode.REGRESSED)
    assert "unique-ids" in stdout_of(report)
    document = json.loads(stdout_of("report --json results/ids/verify"))
    assert schema_errors("verify", document) == []
    assert not document["counterexample"]
    run = Path(document["swarm"]["groups"][0]["run"])
    assert f"../{run.name}/report.html" in Path("results/ids/verify/verify.html").read_text()


@pytest.mark.conformance
@pytest.mark.processes
def test_one_worker_finds_an_expected_violation_of_liveness(monkeypatch):
    monkeypatch.setattr("chaosctl.search.verify.HEAD_START_ROUNDS", 0)
    search = search_of(ids_file("tires") + 'expect = { verdict = "fail", violates = ["progress"] }', workers=1)

    result = result_of(search)

    assert (result["verdict"], result["exit_code"]) == ("fail", ExitCode.PASSED)
    assert [group["violates"] for group in result["swarm"]["groups"]] == ["progress"]
