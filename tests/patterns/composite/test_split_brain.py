"""One account in a partitioned cluster: every side pays out, unless the majority rule stops it.

Each of the CASES splits the nodes in another way, and is the prefix of two experiments, which end in `no-quorum`
and `majority-quorum`. An account is a list of `Entry(number, amount)`. A new leader takes it over with
`Prepare`, and replicas answer with a `Promise`.

Tests of one role call its handlers directly. `calls` stands in for its node, and logs what the role does.
"""

import tomllib
from pathlib import Path

import pytest

from chaosctl.node.messages import RpcError
from chaosctl.patterns.composite.split_brain import (
    Account,
    Append,
    AppendOk,
    Balance,
    BalanceOk,
    Entry,
    PendingReply,
    Prepare,
    Promise,
    SplitBrainOptions,
)
from tests.conftest import text_of
from tests.patterns.fake_calls import FakeCalls
from tests.patterns.runs import with_faults

CASES = ("", "even-split-", "two-two-one-", "five-ways-")
NODES = ["n1", "n2", "n3", "n4", "n5"]


# Whole runs.


@pytest.mark.conformance
@pytest.mark.parametrize("case", CASES)
def test_majority_rule_prevents_double_spending(case, simulate):
    without_quorum = simulate(f"split-brain/{case}no-quorum", seed=2)
    assert without_quorum.violated >= {"durability", "no-double-spend"}
    assert without_quorum.metric("conflicting-writes") > without_quorum.metric("lost-writes") > 10
    with_quorum = simulate(f"split-brain/{case}majority-quorum", seed=2)
    assert (with_quorum.verdict, with_quorum.metric("lost-writes"), with_quorum.metric("conflicting-writes")) == (
        "pass",
        0,
        0,
    )


@pytest.mark.conformance
def test_evidence_names_the_lost_writes(simulate):
    run = simulate("split-brain/no-quorum")
    check = run.finished.verdict.checks["durability"]
    lost = check.counts["lost"]
    assert check.why.startswith(f"{lost} acknowledged writes are lost")
    evidence_texts = [evidence.text for evidence in check.evidence]
    assert "acknowledged withdraw" in evidence_texts[0]
    assert "discarded" in evidence_texts[-2]
    assert "read without withdraw" in evidence_texts[-1]


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize("case", CASES[1:])
def test_no_side_works_without_a_majority(case, simulate):
    assert simulate(f"split-brain/{case}majority-quorum", seed=2).metric("availability", phase="faults") < 0.2


@pytest.mark.conformance
def test_with_a_tie_breaker_only_its_half_serves(simulate):
    run = simulate("split-brain/even-split-tie-breaker", seed=2)
    recording = run.finished.recording
    split_ns, healed_ns = (row.time for row in recording.faults if row.phase in ("applied", "healed"))
    failover_ns = 500_000_000  # Enough for the old leader to step down, and for an election.
    rows = [row for row in recording.operations if row.type == "ok" and split_ns + failover_ns < row.time < healed_ns]
    assert {row.node for row in rows} == {"n1", "n2"}


def test_files_of_a_split_brain_differ_in_one_line_of_the_system():
    def read_setup_lines(name: str) -> list[str]:
        text = text_of(f"split-brain/{name}")
        return text[text.index("duration") : text.index("[expect]")].splitlines()

    for case in CASES:
        without_rule = read_setup_lines(f"{case}no-quorum")
        with_rule = read_setup_lines(f"{case}majority-quorum")
        assert sum(one != other for one, other in zip(without_rule, with_rule, strict=True)) == 1


def test_demo_files_differ_only_in_the_majority_rule():
    """tests/cli/test_docs.py runs the demo."""
    folder = Path(__file__).parents[3] / "examples" / "split-brain"
    texts = [(folder / f"{name}.toml").read_text() for name in ("no-quorum", "majority-quorum")]
    without_rule, with_rule = (text.splitlines() for text in texts)
    changed = [(old, new) for old, new in zip(without_rule, with_rule, strict=True) if old != new]
    assert changed == [('quorum = "none"', 'quorum = "majority"')]


# One replica of the account.


async def start_account(**options):
    calls = FakeCalls("n2", NODES, SplitBrainOptions(**options), ["account"])
    role = Account(calls)
    await role.start()
    return role, calls


@pytest.mark.trio
async def test_replica_refuses_entries_below_its_promise():
    role, calls = await start_account()
    await role.on_prepare(Prepare(src="n4", msg_id=1, term=13))
    await role.on_append(Append(src="n5", msg_id=2, term=9, prefix_length=0, entries=[Entry(1, 5)]))
    assert calls.replied == [Promise(term=13, entries_term=0, entries=[]), AppendOk(term=13, length=0)]
    assert role.ledger.entries == []


@pytest.mark.trio
async def test_stale_append_does_not_truncate():
    role, calls = await start_account()
    first, second = Entry(1, 5), Entry(2, 6)
    await role.on_append(Append(src="n5", msg_id=1, term=9, prefix_length=0, entries=[first, second]))
    await role.on_append(Append(src="n5", msg_id=2, term=9, prefix_length=0, entries=[first]))
    assert role.ledger.entries == [first, second]
    assert calls.replied[-1] == AppendOk(term=9, length=2)


@pytest.mark.trio
async def test_half_of_the_members_are_enough_only_with_the_tie_breaker_among_them():
    role, _ = await start_account(tie_breaker="n1")
    role.nodes = tuple(NODES[:4])
    assert role.is_quorum({"n1", "n3"})
    assert not role.is_quorum({"n2", "n3"})
    assert role.is_quorum({"n2", "n3", "n4"})


@pytest.mark.trio
async def test_failed_failover_does_not_cancel_a_newer_one():
    role, calls = await start_account()

    async def start_newer_failover(_seconds: float) -> None:
        role.failover_term = 14  # Still running when the failover of term 9 fails.

    calls.sleep = start_newer_failover
    with pytest.raises(RpcError):
        await role.take_over(9)
    assert role.failover_term == 14


@pytest.mark.trio
async def test_term_is_taken_over_once():
    role, calls = await start_account(quorum="none")
    role.promised = 9
    calls.sleep = lambda _seconds: role.on_promise(Promise(src="n2", term=9, entries_term=4, entries=[Entry(1, 5)]))
    await role.take_over(9)
    role.ledger.append([Entry(2, 6)])
    calls.sleep = None  # A second failover would call this and raise.
    await role.take_over(9)
    assert role.ledger.entries == [Entry(1, 5), Entry(2, 6)]


@pytest.mark.trio
async def test_waiting_clients_do_not_carry_over_to_the_next_term():
    role, calls = await start_account()
    role.promised = role.led_term = 9
    first, second = Balance(src="c1", msg_id=1), Balance(src="c2", msg_id=2)
    role.pending_replies = [
        PendingReply(1, first, BalanceOk(place=1, balance=5)),
        PendingReply(2, second, BalanceOk(place=2, balance=6)),
    ]
    role.copied_up_to = {"n1": 1, "n2": 1, "n3": 1}

    async def promise_newer_term(_request, _answer) -> None:
        role.promise(14)

    calls.reply = promise_newer_term
    await role.send_ready_replies()
    assert role.pending_replies == []


@pytest.mark.trio
async def test_long_backlog_is_sent_again_only_after_an_answer():
    role, _ = await start_account()
    role.promised = role.led_term = 9
    role.ledger.append([Entry(number, 1) for number in range(1000)])
    await role.send_entries()
    assert role.append_for("n1") == Append(term=9, prefix_length=1000, entries=[])
    await role.on_append_ok(AppendOk(src="n1", term=9, length=0))
    assert role.append_for("n1") == Append(term=9, prefix_length=0, entries=role.ledger.entries)


@pytest.mark.thorough
def test_no_node_exits_when_syncs_outlast_a_failover(simulate):
    slow_disks = {"kind": "disk", "mode": "slow", "sync": "300ms", "target": "all", "at": "0s"}
    own_faults = tomllib.loads(text_of("split-brain/no-quorum"))["faults"]
    run = simulate("split-brain/no-quorum", overrides=[with_faults(*own_faults, slow_disks)])
    assert run.events("exited") == []
