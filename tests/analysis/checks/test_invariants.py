"""Invariants over the recorded variables of a pattern, in ordinary runs and their reports.

In the toy, n1 numbers the requests of clients, and tells n2. So n2 is never ahead, whatever the faults.
"""

import html
import json
import re
from pathlib import Path
from textwrap import dedent, indent

import pytest

import chaosctl
from chaosctl.node.variables import MAX_VARIABLES_BYTES
from chaosctl.recording.files.stored_run import read_run
from tests.cli.commands import ON_PROCESSES, run_chaosctl

TOY = """
import copy, json
from chaosctl import Message, Pattern, Role

class Echo(Message):
    echo: str
class EchoOk(Message):
    echo: str
class Tell(Message):
    number: int
    padding: str = ""

class Base(Role):
    async def start(self):
        self.number, self.log = 0, []

    def variables(self):
        return {{"number": self.number, "log": self.log}}

    async def on_echo(self, echo: Echo):
        await self.work()
        await self.reply(echo, EchoOk(echo=echo.echo))

    async def work(self):
        self.number += 1
        self.log.append(self.number)
        await self.send("n2", Tell(number=self.number))

    async def on_tell(self, tell: Tell):
        self.number = tell.number

class Toy(Base):
{members}

def rule(nodes):
    "n2 is never ahead."
{rule}

TOY = Pattern("toy", "A toy", {{"toy": Toy}}, workloads=("echo",), checks=("echo",), invariants={invariants})
"""
FILE = """
name = "toy"
duration = "200ms"
grace = "200ms"
settle = "0s"
system = {{ pattern = "toy.py", nodes = 2 }}
workload.script = [{script}]
"""
NEVER_AHEAD = 'return nodes["n2"].number <= nodes["n1"].number'
CUTS_ITS_LOG = """
async def work(self):
    await super().work()
    if self.number == 3:
        del self.log[1:]
"""
LOG_IS_WHOLE = 'return len(nodes["n1"].log) == nodes["n1"].number'


def write_toy(members="pass", rule=NEVER_AHEAD, invariants="(rule,)", requests=3):
    members, rule = (indent(dedent(text), "    ") for text in (members, rule))
    Path("toy.py").write_text(TOY.format(members=members, rule=rule, invariants=invariants))
    steps = (
        f'{{ at = "{10 + number * 150 // requests}ms", node = "n1", f = "echo", value = "a" }}'
        for number in range(requests)
    )
    Path("toy.toml").write_text(FILE.format(script=", ".join(steps)))


def run(overrides=None, *, simulate=True, **options):
    return chaosctl.run("toy.toml", simulate=simulate, seed=1, overrides=overrides, **options)


def line_of(text):
    return next(number for number, line in enumerate(Path("toy.py").read_text().splitlines(), 1) if text in line)


def test_each_invariant_is_a_check_with_its_own_name():
    write_toy(CUTS_ITS_LOG, LOG_IS_WHOLE, invariants="(rule, never_ahead)")
    Path("toy.py").write_text(f"def never_ahead(nodes): {NEVER_AHEAD}\n" + Path("toy.py").read_text())

    result = run({"expect.verdict": "fail", "expect.violates": ["rule"]})

    assert result.as_expected
    assert result.checks["never-ahead"].counts == {"steps": 6}, "each request changes both nodes"
    assert [each.untimed_text for each in result.checks["rule"].evidence] == ["n1 has log = [1], number = 3"]
    assert not run({"expect.verdict": "fail", "expect.violates": ["never-ahead"]}).as_expected
    with pytest.raises(chaosctl.BadInput, match='Did you mean "never-ahead"'):
        run({"expect.verdict": "fail", "expect.violates": ["never_ahead"]})


@pytest.mark.parametrize("option", ["broker", "relay"])
def test_the_name_of_an_option_does_not_excuse_a_violation(option):
    write_toy(CUTS_ITS_LOG, LOG_IS_WHOLE, invariants="(rule,), options=Own")
    options = f'from chaosctl import Options\nclass Own(Options, frozen=True):\n    {option}: str = "n1"\n'
    Path("toy.py").write_text(options + Path("toy.py").read_text())

    assert run().checks["rule"].result == "fail"


@pytest.mark.thorough
def test_an_old_run_is_held_against_a_new_invariant():
    write_toy(CUTS_ITS_LOG, invariants="()")
    folder = run(results="results").folder
    run_chaosctl(f"check {folder}")

    write_toy(CUTS_ITS_LOG, LOG_IS_WHOLE)

    assert "invariant was violated" in run_chaosctl(f"check {folder}", exit_code=1)


def test_a_role_without_variables_records_none_and_its_old_runs_prove_no_invariant():
    write_toy("variables = Role.variables", invariants="()")
    folder = run(results="results").folder
    assert not [row for row in read_run(folder).recording.events if "variables" in row.event]

    write_toy()

    assert "recorded no variables" in run_chaosctl(f"check {folder}", exit_code=4)


def test_variables_that_never_change_prove_nothing():
    write_toy("async def work(self): pass")
    assert run().checks["rule"].result == "unknown"


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("simulate", "point"),
    [
        (True, None),
        (True, "toy.send.tell:post"),
        pytest.param(False, None, marks=ON_PROCESSES),
        pytest.param(False, "toy.send.tell:post", marks=[pytest.mark.processes, pytest.mark.conformance]),
    ],
)
def test_variables_are_known_before_the_messages_of_their_step(simulate, point):
    """The second message is larger than a pipe, so n2 reacts to the first while n1 is still writing."""
    members = """
        async def start(self):
            self.number, self.log = 100 * self.store.get("starts", int, 0) * (self.node_id == "n1"), []
            self.store.put("starts", 1)
            await self.store.sync()

        async def work(self):
            await super().work()
            await self.send("n2", Tell(number=self.number, padding="x" * 300_000))
    """
    write_toy(members)
    faults = [{"kind": "crash", "target": "n1", "when": {"failpoint": point}, "restart_after": "50ms"}] if point else []

    result = run({"faults": faults, "workload.timeout": "5s"}, simulate=simulate, results="results")

    assert result.checks["rule"].result == "pass", result.checks["rule"].why
    events = read_run(result.folder).recording.events
    assert any(row.node == "n2" and row.fields.get("edits") == [{"path": ["number"], "value": 1}] for row in events)


def test_a_start_that_sends_is_not_held_against_the_values_before_the_crash():
    members = """
        async def start(self):
            self.number, self.log = 0, []
            if self.node_id == "n1" and self.store.get("has_run", bool, False):
                self.number = 100
                await self.send("n2", Tell(number=100))
                await self.sleep(0.01)
            self.store.put("has_run", True)
            await self.store.sync()
    """
    write_toy(members)
    crash = {"kind": "crash", "target": "n1", "at": "30ms", "restart_after": "5ms"}

    assert run({"faults": [crash]}).checks["rule"].result == "pass"


@pytest.mark.thorough
def test_invariants_see_exactly_the_values_that_the_role_had():
    """The role changes a nested value at random and in place, and shows its JSON beside it."""
    members = """
        async def work(self):
            value = self.log
            while (inner := [each for each in (value.values() if isinstance(value, dict) else value)
                             if isinstance(each, list | dict)]) and self.random.random() < 0.6:
                value = self.random.choice(inner)
            new = [self.random.choice([[], {}, 1, 12, "a,", None]) for _ in range(self.random.randrange(3))]
            if isinstance(value, list):
                start = self.random.randint(0, len(value))
                value[start : start + self.random.randrange(3) // 2] = new
            elif new:
                value[self.random.choice("abc")] = new[0]
            else:
                value.pop(self.random.choice("abc"), None)

        def variables(self):
            text = json.dumps(self.log, sort_keys=True)
            return {"log": self.log, "text": text} | ({"odd": 1} if len(text) % 2 else {})
    """
    rule = """
        node = nodes["n1"]
        return json.dumps(node.log) == node.text and hasattr(node, "odd") == len(node.text) % 2
    """
    write_toy(members, rule, requests=150)

    check = run().checks["rule"]

    assert check.result == "pass", check.why
    assert check.counts["steps"] > 75


@pytest.mark.thorough
@pytest.mark.parametrize("growth", ['self.log.append("x" * 1000)', 'self.log[str(len(self.log))] = "x" * 1000'])
def test_a_growing_value_is_recorded_once_and_only_up_to_the_limit(growth):
    members = f"""
        async def start(self):
            self.number, self.log = 0, {"[]" if "append" in growth else "{}"}

        async def work(self):
            {growth}
    """
    write_toy(members, requests=2 * MAX_VARIABLES_BYTES // 1000)

    result = run(results="results")

    assert result.verdict == "unknown"
    assert 'expose less of "log"' in result.why
    recorded = sum(json.dumps(row.fields).count("x") for row in read_run(result.folder).recording.events)
    assert 0.9 * MAX_VARIABLES_BYTES < recorded < MAX_VARIABLES_BYTES

    write_toy(members, 'return len(nodes["n1"].log) < 5', requests=2 * MAX_VARIABLES_BYTES // 1000)
    assert run().verdict == "fail", "a violation before the limit stands"


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ("1 / 0", "ZeroDivisionError"),
        ('nodes["n1"].nummer', 'AttributeError: a node has no variable "nummer". It shows: number, log'),
        ('nodes["n1"].log.sort()', "TypeError: an invariant must not change"),
        ('nodes["n1"].number = 0', "TypeError: an invariant must not change"),
        ('nodes.pop("n1")', "TypeError: an invariant must not change"),
    ],
)
def test_an_error_in_an_invariant_shows_its_line(statement, message):
    write_toy(rule=f'copy.deepcopy(nodes["n1"].log).append(1)\n{statement}')
    with pytest.raises(chaosctl.ChaosctlError, match=f"in your code: toy.py, line {line_of(statement)}: {message}"):
        run()


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"rule": "return (False for node in nodes)"}, r"line \d+: rule must return True or False, not generator"),
        ({"rule": "assert nodes"}, "not NoneType"),
        ({"invariants": "rule"}, "must be a tuple of functions"),
        ({"invariants": "(lambda nodes: True,)"}, "must be a tuple of functions"),
        ({"invariants": "(progress,)"}, 'a built-in check is called "progress" too'),
        ({"invariants": "(rule, rule_)"}, "another invariant is called"),
        ({"members": "variables = Role.variables"}, "have nothing to read"),
    ],
)
def test_an_invalid_invariant_is_bad_input(changes, message):
    write_toy(**changes)
    others = "def progress(nodes): return True\ndef rule_(nodes): return True\n"
    Path("toy.py").write_text(others + Path("toy.py").read_text())
    with pytest.raises(chaosctl.BadInput, match=message):
        run()


@pytest.mark.rows(quick=3)
@pytest.mark.parametrize(
    ("value", "message", "simulate"),
    [
        ('{"a": 1 / 0}', "ZeroDivisionError", True),
        pytest.param('{"a": 1 / 0}', "ZeroDivisionError", False, marks=ON_PROCESSES),
        ('{"a": self.lock()}', 'the variable "a" is not JSON-serializable', True),
        ('{"a": {1: 2}}', 'the variable "a" is not JSON-serializable: write str(key)', True),
        ("None", "variables() must return a dict", True),
    ],
)
def test_invalid_variables_end_the_node_with_their_line(value, message, simulate):
    write_toy(f"def variables(self): return {value} if self.number else {{}}", rule="return True")

    result = run({"recovery_timeout": "1s"}, simulate=simulate)

    assert result.verdict == "fail"
    assert f"toy.py, line {line_of(value)}: {message}" in result.why


@pytest.mark.thorough
def test_reports_show_the_step_that_cuts_a_log():
    write_toy(CUTS_ITS_LOG.replace("del self.log[1:]", 'del self.log[1:]; self.number = "<b>"'), LOG_IS_WHOLE)
    folder = run(results="results").folder

    for options in ("", "--transcript"):
        assert "log gains 2" in run_chaosctl(f"report {options}")
    run_chaosctl("report --html")

    page = (folder / "report.html").read_text()
    assert '"<b>"' not in page
    diagram = json.loads(html.unescape(re.search(r"data-diagram=([\"'])(.*?)\1", page, re.DOTALL)[2]))
    assert 'log is truncated from 2 items to 1, number = "<b>"' in [row["text"] for row in diagram["rows"]]
    cells = [value for _, node, column, _, value in diagram["states"]["changes"] if (node, column) == ("n1", "log")]
    assert cells == ["[]", "[1]", "[1, 2]", "[1]"]
