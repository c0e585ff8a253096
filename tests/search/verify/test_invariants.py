"""Invariants in the exhaustive search: they see every state of the system, and add none to the search."""

from pathlib import Path

import pytest

from chaosctl.analysis.checks.invariants import InvariantCheck
from chaosctl.reports.searches.verify_screen import violation_steps
from tests.cli.commands import run_chaosctl
from tests.search.verify.brute_force import ADDER, GENERATED, histories_of_brute_force
from tests.search.verify.conftest import result_of, search_of, verify, work, write_toy

SEEN = set()

COLLECTS = """
def collects(nodes):
    __import__("tests.search.verify.test_invariants", fromlist=["note"]).note(nodes)
    return True
"""

# The value 1 lasts only as long as a sync, after which the node is as it was before.
FLICKERS = """
value = 0

def variables(self):
    return {"value": self.value}

async def work(self):
    await self.send("n1", Ping())

async def on_ping(self, ping: Ping):
    self.value = 1
    self.store.delete("nothing")
    await self.store.sync()
    self.value = 0
"""


def note(nodes):
    SEEN.add(tuple(node.value for node in nodes.values()))


def values_of_search(bounds, **system):
    """Return what the invariant has seen, and the number of states."""
    SEEN.clear()
    result = verify(bounds, **system)
    assert result["counterexample"] is None
    return set(SEEN), result["finished"][-1]["states"]


def write_two_phase(declared):
    text = Path(__file__).with_name("two_phase.py").read_text()
    shown = 'class Process(Role):\n    def variables(self):\n        return {"value": self.state}\n\n'
    text = text.replace("class Process(Role):\n", shown).replace("    workloads=", f"    {declared}\n    workloads=")
    Path("commit.py").write_text(COLLECTS + text)


@pytest.mark.conformance
def test_two_phase_commit_shows_all_its_values_without_a_further_state():
    """The manager works or has aborted while each of 3 others has one of 3 values, or all are prepared or committed."""
    undecided = {
        (manager, *others) for manager in ("working", "aborted") for others in _all_of("working prepared aborted")
    }
    expected = undecided | {("committed", *others) for others in _all_of("prepared committed")}
    write_two_phase("")
    _, states = values_of_search("timers = 4", pattern="commit.py", nodes=4)

    write_two_phase("invariants=(collects,),")

    assert values_of_search("timers = 4", pattern="commit.py", nodes=4) == (expected, states)
    assert values_of_search("timers = 4, reductions = false", pattern="commit.py", nodes=4) == (expected, 288)


def _all_of(words):
    return [(a, b, c) for a in words.split() for b in words.split() for c in words.split()]


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("members", "value", "bounds"),
    [
        (ADDER, "self.total", "timers = 1, crashes = 1"),
        (ADDER, "self.total", "timers = 1, duplicates = 1, slow_syncs = 1"),
        (GENERATED, "self.state", "timers = 1, duplicates = 1"),
        (FLICKERS, "self.value", "crashes = 1"),
        (FLICKERS, "self.value", "slow_syncs = 1"),
    ],
    ids=["crash", "slow sync", "generated", "passing value and crash", "passing value and slow sync"],
)
def test_all_ways_give_an_invariant_the_values_that_live_nodes_record(members, value, bounds):
    members += f'\ndef variables(self):\n    return {{"value": {value}}}\n'
    write_toy(members, f"import hashlib\nSEED = 0\n{COLLECTS}", declared="invariants=(collects,)")
    check = InvariantCheck(search_of(bounds).scope.pattern, "collects")
    SEEN.clear()
    histories_of_brute_force(bounds, lambda recording: check.judge(recording).result)
    expected = set(SEEN)

    assert len(expected) > 1
    assert values_of_search(bounds)[0] == expected
    assert values_of_search(f"{bounds}, reductions = false")[0] == expected


@pytest.mark.thorough
def test_a_value_that_passes_at_once_is_a_counterexample_with_its_changes():
    rule = "def stays_zero(nodes): return nodes['n1'].value == 0"
    write_toy(FLICKERS, rule, declared="invariants=(stays_zero,)")

    violation = verify("timers = 0")["counterexample"]

    assert violation["violates"] == ["stays-zero"]
    assert list(violation_steps(violation))[-1] == ("", "so value = 1; then value = 0")
    assert "! value = 1" in run_chaosctl(f"report {violation['run']}")


@pytest.mark.thorough
def test_the_silent_steps_of_several_nodes_lead_to_a_counterexample():
    members = """
        value = 0

        def variables(self):
            return {"value": self.value}

        async def start(self):
            self.spawn(self.work)

        async def work(self):
            await self.sleep(1)
            self.value = 1
    """
    rule = "def at_most_one(nodes): return sum(node.value for node in nodes.values()) <= 1"
    write_toy(members, rule, declared="invariants=(at_most_one,)")

    assert verify("timers = 1")["invariants"] == ["at-most-one"]
    steps = verify("timers = 2")["counterexample"]["steps"]
    assert sorted((step.node, step.kind) for step in steps) == [("n1", "timer"), ("n2", "timer")]


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(("check", "verdict"), [("election-safety", "pass"), ("state-machine-safety", "unknown")])
@pytest.mark.parametrize("expect", ["checks = ['holds']", "verdict = 'fail', violates = ['holds']"])
def test_an_invariant_that_holds_has_not_compared_anything(check, verdict, expect):
    write_toy(FLICKERS, "def holds(nodes): return True", check=check, declared="invariants=(holds,)")

    result = result_of(search_of(f"timers = 0 }}\nexpect = {{ {expect}"))

    assert result["verdict"] == verdict
    assert result["as_expected"] == (verdict == "pass" and "fail" not in expect)
    assert result["invariants"] == ["holds"]
    assert "holds" not in result["compared"]


def test_an_error_in_variables_is_a_counterexample():
    members = (
        work("await self.sleep(1)\nself.divisor = 0")
        + '\ndivisor = 1\ndef variables(self): return {"a": 1 / self.divisor}'
    )
    write_toy(members, "def holds(nodes): return True", declared="invariants=(holds,)")

    assert "ZeroDivisionError" in verify("timers = 1")["why"]
