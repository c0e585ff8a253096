"""One account in a partitioned cluster: every side pays out, unless the majority rule stops it.

CASES are named after the sizes of their sides. Each has two experiments: `CASE-both-serve` without the rule,
and `CASE-refuses` with it. An account is a list of `Entry(number, amount)`. A new leader takes it over with
`Ask`, and replicas answer with what they `Have`.

Tests of one role call its handlers directly. `calls` is its fake node (fake_calls.py), which logs what the role
does. The `simulate` fixture (tests/conftest.py) runs an experiment, given as TOML or by its name in
experiments/ or tests/experiments/.
"""

from pathlib import Path

import pytest

from chaosctl.node.messages import RpcError
from chaosctl.patterns.split_brain import (
    Account,
    Append,
    Appended,
    Ask,
    Balance,
    BalanceOk,
    Entry,
    Have,
    PendingReply,
    SplitBrainOptions,
)
from tests.conftest import every_third, text_of
from tests.patterns.fake_calls import FakeCalls

CASES = ("two-three", "two-two", "two-two-one", "five-ways")
FIVE = ["n1", "n2", "n3", "n4", "n5"]


@pytest.mark.thorough
@pytest.mark.parametrize("case", every_third(CASES))
def test_majority_rule_prevents_double_spending(case, simulate):
    both = simulate(f"split-brain/{case}-both-serve", seed=2)
    assert both.violated >= {"acknowledged-kept", "never-overdrawn"}
    assert both.metric("conflicting-writes") > both.metric("lost-writes") > 10
    refuses = simulate(f"split-brain/{case}-refuses", seed=2)
    assert (refuses.verdict, refuses.metric("lost-writes"), refuses.metric("conflicting-writes")) == ("pass", 0, 0)


@pytest.mark.thorough
def test_evidence_names_the_lost_writes(simulate):
    run = simulate("split-brain/two-three-both-serve")
    check = run.finished.verdict.checks["acknowledged-kept"]
    lost = check.counts["lost"]
    assert check.why.startswith(f"{lost} acknowledged account entries are missing")
    shown = [evidence.text for evidence in check.evidence]
    assert "acknowledged withdrawal" in shown[0]
    assert "discarded" in shown[-2]
    assert "the final statement" in shown[-1]


@pytest.mark.thorough
@pytest.mark.parametrize("case", CASES[1:])
def test_no_side_works_without_a_majority(case, simulate):
    assert simulate(f"split-brain/{case}-refuses", seed=2).metric("availability", phase="faults") < 0.2


@pytest.mark.thorough
def test_with_a_tie_breaker_only_its_half_serves(simulate):
    run = simulate("split-brain/two-two-tie-breaker", seed=2)
    recording = run.finished.recording
    split_ns, healed_ns = (row.time for row in recording.faults if row.phase in ("applied", "healed"))
    takeover_ns = 500_000_000  # Enough for the old leader to step down, and for an election.
    rows = [row for row in recording.operations if row.type == "ok" and split_ns + takeover_ns < row.time < healed_ns]
    assert {row.node for row in rows} == {"n1", "n2"}


def test_files_of_a_split_brain_differ_in_one_line_of_the_system():
    def system(name: str) -> list[str]:
        text = text_of(f"split-brain/{name}")
        return text[text.index("duration") : text.index("[expect]")].splitlines()

    for case in CASES:
        both, refuses = system(f"{case}-both-serve"), system(f"{case}-refuses")
        assert sum(one != other for one, other in zip(both, refuses, strict=True)) == 1


@pytest.mark.thorough
def test_demo_files_differ_only_in_the_majority_rule(simulate):
    folder = Path(__file__).parents[2] / "examples" / "split-brain"
    texts = [(folder / f"{name}.toml").read_text() for name in ("both-sides-serve", "smaller-side-refuses")]
    without_rule, with_rule = (text.splitlines() for text in texts)
    changed = [(old, new) for old, new in zip(without_rule, with_rule, strict=True) if old != new]
    assert changed == [('rule = "none"', 'rule = "majority"')]
    both, refuses = (simulate(text) for text in texts)
    assert both.violated >= {"acknowledged-kept", "never-overdrawn"}
    assert not both.as_expected
    assert refuses.as_expected


async def account(**options):
    calls = FakeCalls("n2", FIVE, SplitBrainOptions(**options), ["account"])
    role = Account(calls)
    await role.start()
    return role, calls


@pytest.mark.trio
async def test_replica_refuses_entries_below_its_promise():
    role, calls = await account()
    await role.on_ask(Ask(src="n4", msg_id=1, term=13))
    await role.on_append(Append(src="n5", msg_id=2, term=9, after=0, entries=[Entry(1, 5)]))
    assert calls.replied == [Have(term=13, entries_term=0, entries=[]), Appended(term=13, have=0)]
    assert role.entries == []


@pytest.mark.trio
async def test_stale_append_does_not_truncate():
    role, calls = await account()
    first, second = Entry(1, 5), Entry(2, 6)
    await role.on_append(Append(src="n5", msg_id=1, term=9, after=0, entries=[first, second]))
    await role.on_append(Append(src="n5", msg_id=2, term=9, after=0, entries=[first]))
    assert role.entries == [first, second]
    assert calls.replied[-1] == Appended(term=9, have=2)


@pytest.mark.trio
async def test_half_of_the_members_are_enough_only_with_the_tie_breaker_among_them():
    role, _ = await account(tie_breaker="n1")
    role.nodes = tuple(FIVE[:4])
    assert role.is_enough({"n1", "n3"})
    assert not role.is_enough({"n2", "n3"})
    assert role.is_enough({"n2", "n3", "n4"})


@pytest.mark.trio
async def test_failed_takeover_does_not_cancel_a_newer_one():
    role, calls = await account()

    async def start_newer_takeover(_seconds: float) -> None:
        role.taking_over = 14  # Still running when the takeover of term 9 fails.

    calls.sleep = start_newer_takeover
    with pytest.raises(RpcError):
        await role.take_over(9)
    assert role.taking_over == 14


@pytest.mark.trio
async def test_term_is_taken_over_once():
    role, calls = await account(rule="none")
    role.promised = 9
    calls.sleep = lambda _seconds: role.on_have(Have(src="n2", term=9, entries_term=4, entries=[Entry(1, 5)]))
    await role.take_over(9)
    role.write([Entry(2, 6)])
    calls.sleep = None  # A second takeover would call this and raise.
    await role.take_over(9)
    assert role.entries == [Entry(1, 5), Entry(2, 6)]


@pytest.mark.trio
async def test_waiting_clients_do_not_carry_over_to_the_next_term():
    role, calls = await account()
    role.promised = role.term = 9
    first, second = Balance(src="c1", msg_id=1), Balance(src="c2", msg_id=2)
    role.waiting = [
        PendingReply(1, first, BalanceOk(place=1, balance=5)),
        PendingReply(2, second, BalanceOk(place=2, balance=6)),
    ]
    role.copied = {"n1": 1, "n2": 1, "n3": 1}

    async def promise_newer_term(_request, _answer) -> None:
        role.promise(14)

    calls.reply = promise_newer_term
    await role.answer_copied()
    assert role.waiting == []


@pytest.mark.trio
async def test_long_backlog_is_sent_again_only_after_an_answer():
    role, _ = await account()
    role.promised = role.term = 9
    role.write([Entry(number, 1) for number in range(1000)])
    await role.send_entries()
    assert role.append_for("n1") == Append(term=9, after=1000, entries=[])
    await role.on_appended(Appended(src="n1", term=9, have=0))
    assert role.append_for("n1") == Append(term=9, after=0, entries=role.entries)


def test_no_node_exits_when_syncs_outlast_a_takeover(simulate):
    slow = '[[faults]]\nkind = "disk"\nmode = "slow"\nsync = "300ms"\ntarget = "all"\nat = "0s"\n'
    run = simulate(text_of("split-brain/two-three-both-serve") + slow)
    assert run.events("exited") == []
