"""What single-decree Paxos promises ("Paxos Made Simple", sections 2.2 and 2.3), role by role and together.

A ballot is (round, proposer), and ballots compare in that order.

Tests of one role call its handlers directly. `calls` stands in for its node, and logs what the role does.
"""

import pytest

from chaosctl.patterns.consensus.paxos import (
    Accept,
    Accepted,
    Acceptor,
    Learn,
    Learner,
    Nack,
    PaxosOptions,
    Prepare,
    Promise,
    Proposal,
    Propose,
    ProposeOk,
    Proposer,
    QueryAccepted,
)
from chaosctl.support.errors import BadInput
from tests.patterns.fake_calls import FakeCalls
from tests.patterns.runs import sent_messages

DECIDED_NS = 400_000_000  # After the decision, and before the final reads.
ROLES = ["proposer", "acceptor", "learner"]

ROLES_APART = """
name = "apart"
duration = "500ms"
[system]
pattern = "paxos"
nodes = ["p", "a1", "a2", "a3", "l1", "l2"]
[system.roles]
proposer = ["p"]
acceptor = ["a1", "a2", "a3"]
learner = ["l1", "l2"]
[workload]
clients = 1
[[workload.script]]
at = "100ms"
node = "p"
f = "propose"
value = 1
"""


def make_calls() -> FakeCalls:
    return FakeCalls("n1", ["n1", "n2", "n3"], PaxosOptions(), ROLES)


async def start_acceptor() -> tuple[Acceptor, FakeCalls]:
    calls = make_calls()
    role = Acceptor(calls)
    await role.start()
    return role, calls


async def start_proposer(value: int) -> tuple[Proposer, FakeCalls]:
    """Return a proposer that has sent its prepares for `value`, and its fake node with an empty log."""
    calls = make_calls()
    role = Proposer(calls)
    await role.start()
    await role.on_propose(Propose(src="c1", value=value))
    calls.log.clear()
    return role, calls


# Single roles.


@pytest.mark.trio
@pytest.mark.parametrize(
    ("message", "point"),
    [(Prepare(src="n2", ballot=(1, "n2")), "promise"), (Accept(src="n2", ballot=(1, "n2"), value=7), "accept")],
    ids=["prepare", "accept"],
)
async def test_acceptor_syncs_before_it_replies(message, point):
    role, calls = await start_acceptor()
    handle = role.on_prepare if isinstance(message, Prepare) else role.on_accept
    await handle(message)
    assert calls.position("put", "promised") < calls.position("sync", point) < calls.position("reply", "n2")


@pytest.mark.trio
async def test_acceptor_refuses_lower_ballots_and_repeats_its_promise():
    role, calls = await start_acceptor()
    await role.on_prepare(Prepare(src="n3", ballot=(2, "n3")))
    await role.on_prepare(Prepare(src="n3", ballot=(2, "n3")))
    await role.on_prepare(Prepare(src="n2", ballot=(2, "n2")))
    await role.on_accept(Accept(src="n2", ballot=(1, "n2"), value=7))
    promise = Promise(ballot=(2, "n3"))
    refused = [Nack(ballot=(2, "n2"), promised=(2, "n3")), Nack(ballot=(1, "n2"), promised=(2, "n3"))]
    assert calls.replied == [promise, promise, *refused]


@pytest.mark.trio
async def test_acceptor_keeps_promise_and_proposal_over_a_restart():
    role, calls = await start_acceptor()
    await role.on_accept(Accept(src="n2", ballot=(3, "n2"), value=7))
    restarted = Acceptor(calls)
    await restarted.start()
    calls.log.clear()
    await restarted.on_accept(Accept(src="n1", ballot=(2, "n1"), value=8))
    await restarted.on_prepare(Prepare(src="n3", ballot=(4, "n3")))
    accepted = Proposal((3, "n2"), 7)
    assert calls.replied == [
        Nack(ballot=(2, "n1"), promised=(3, "n2")),
        Promise(ballot=(4, "n3"), accepted=accepted),
    ]


@pytest.mark.trio
async def test_acceptor_that_accepts_has_promised_that_ballot_too():
    role, calls = await start_acceptor()
    await role.on_accept(Accept(src="n3", ballot=(2, "n3"), value=7))
    await role.on_accept(Accept(src="n1", ballot=(1, "n1"), value=8))
    assert calls.replied[-1] == Nack(ballot=(1, "n1"), promised=(2, "n3"))


@pytest.mark.trio
async def test_acceptor_syncs_before_it_reminds_a_learner():
    role, calls = await start_acceptor()
    await role.on_accept(Accept(src="n3", ballot=(2, "n3"), value=7))
    calls.log.clear()
    await role.on_query_accepted(QueryAccepted(src="n2"))
    assert [entry[:2] for entry in calls.log] == [("sync", "query_accepted"), ("reply", "n2")]


@pytest.mark.trio
async def test_proposer_takes_the_value_of_the_highest_ballot_reported():
    role, calls = await start_proposer(value=9)
    await role.on_promise(Promise(src="n2", ballot=role.ballot, accepted=Proposal((0, "n3"), 5)))
    await role.on_promise(Promise(src="n3", ballot=role.ballot, accepted=Proposal((0, "n2"), 4)))
    assert [body.value for _, body in calls.sent] == [5, 5, 5]


@pytest.mark.trio
async def test_proposer_counts_distinct_acceptors_of_its_ballot():
    role, calls = await start_proposer(value=9)
    await role.on_promise(Promise(src="n2", ballot=(0, "n1")))
    await role.on_promise(Promise(src="n2", ballot=role.ballot))
    await role.on_promise(Promise(src="n2", ballot=role.ballot))
    assert calls.sent == []
    await role.on_promise(Promise(src="n1", ballot=role.ballot))
    for answer in (Accepted(src="n2", ballot=role.ballot), Accepted(src="n2", ballot=role.ballot)):
        await role.on_accepted(answer)
    assert calls.replied == []
    await role.on_accepted(Accepted(src="n3", ballot=role.ballot))
    assert calls.replied == [ProposeOk(value=9)]


@pytest.mark.trio
async def test_restarted_proposer_uses_a_new_ballot():
    role, calls = await start_proposer(value=9)
    first = role.ballot
    restarted = Proposer(calls)
    await restarted.start()
    await restarted.on_propose(Propose(src="c1", value=8))
    assert restarted.ballot > first
    assert calls.position("sync", "round") < calls.position("send", "n1")


@pytest.mark.trio
async def test_refused_proposer_retries_once_with_a_higher_ballot():
    role, calls = await start_proposer(value=9)
    beaten = role.ballot
    for acceptor in ("n2", "n3"):
        await role.on_nack(Nack(src=acceptor, ballot=beaten, promised=(6, "n3")))
    assert role.ballot == (7, "n1")
    assert len(calls.first_arguments("sleep")) == 1


@pytest.mark.trio
async def test_learner_does_not_add_up_acceptances_of_different_ballots():
    role = Learner(make_calls())
    await role.start()
    await role.on_learn(Learn(src="n1", ballot=(1, "n1"), value=7))
    await role.on_learn(Learn(src="n2", ballot=(3, "n1"), value=7))
    await role.on_learn(Learn(src="n2", ballot=(3, "n1"), value=7))
    assert role.learned is None
    await role.on_learn(Learn(src="n3", ballot=(3, "n1"), value=7))
    assert role.learned == 7


# Whole runs.


def test_one_decision_with_separate_roles_takes_the_papers_messages(simulate):
    run = simulate(ROLES_APART, seed=1)
    rows = run.finished.recording.messages()
    types = [row.type for row in rows if row.status == "sent" and row.time < DECIDED_NS]
    counts = {name: types.count(name) for name in ("prepare", "promise", "accept", "accepted", "learn")}
    assert counts == {"prepare": 3, "promise": 3, "accept": 3, "accepted": 3, "learn": 6}
    assert run.outcomes("learn") == ["ok", "ok"]


@pytest.mark.thorough
def test_chosen_value_survives_a_crash_of_all_nodes(simulate):
    run = simulate("paxos/all-crash", seed=4)
    assert run.verdict == "pass"
    assert len({event["value"] for event in run.events("chosen_seen")}) == 1
    assert len(run.events("chosen_seen")) > len({event["node"] for event in run.events("chosen_seen")})


@pytest.mark.thorough
def test_proposers_without_a_majority_wait_and_do_not_guess(simulate):
    run = simulate("paxos/minority-partition", seed=4)
    assert run.verdict == "pass"
    assert run.metric("availability", phase="faults", side="minority") < 0.3
    assert run.metric("availability", phase="faults", side="majority") > 0.9


def test_distinguished_learner_collects_acceptances_and_informs_the_others(simulate):
    run = simulate(ROLES_APART, seed=1, overrides=['system.options.learners="distinguished"'])
    rows = [row for row in sent_messages(run) if row.time < DECIDED_NS]
    assert [row.dest for row in rows if row.type == "learn"] == ["l1"] * 3
    assert [(row.src, row.dest) for row in rows if row.type == "chosen"] == [("l1", "l2")]
    assert run.outcomes("learn") == ["ok", "ok"]


def test_uncontended_decree_message_count(simulate):
    acceptors = 3
    learners = 2
    one_proposal = 'workload.script=[{at="10ms",node="proposer-1",f="propose",value=1}]'
    run = simulate("paxos/separate-roles", overrides=["workload.clients=1", "faults=[]", one_proposal])
    assert run.metric("messages-per-operation") == 4 * acceptors + acceptors * learners


def test_distinguished_proposer_wastes_no_ballot(simulate):
    duel = simulate("paxos/duel")
    single = simulate("paxos/duel", overrides=['system.options.proposers="distinguished"'])
    assert (duel.verdict, single.verdict) == ("pass", "pass")
    assert duel.metric("failed-ballots") > single.metric("failed-ballots") == 0


def test_phase_2_quorum_is_configurable(simulate):
    run = simulate(ROLES_APART, seed=1, overrides=["system.options.prepare_quorum=3", "system.options.accept_quorum=1"])
    assert run.verdict == "pass"
    assert len(run.events("accepted")) == 3


@pytest.mark.parametrize(
    ("prepare_quorum", "accept_quorum"),
    [(1, 2), (2, 1), (-1, 3), (4, 3)],
    ids=["disjoint, small phase 1", "disjoint, small phase 2", "negative", "too large"],
)
def test_invalid_quorums_are_rejected(prepare_quorum, accept_quorum, simulate):
    with pytest.raises(BadInput, match=r"system\.options: (a )?quorum|prepare_quorum: must not be negative"):
        simulate(
            ROLES_APART,
            overrides=[
                f"system.options.prepare_quorum={prepare_quorum}",
                f"system.options.accept_quorum={accept_quorum}",
            ],
        )


def test_choice_by_fewer_than_the_files_quorum_is_premature(simulate):
    run = simulate("paxos/no-accept-quorum")
    assert run.violated >= {"learned-is-chosen", "agreement"}
    assert run.metric("premature-decisions") > 0


WIPED_APART = """
duration = "600ms"
grace = "500ms"
workload.rate = 20
faults = [{{ kind = "crash", target = {targets}, at = "400ms", disk = "wipe", duration = "10ms" }}]
[system]
pattern = "paxos"
nodes = ["p1", "p2", "a1", "a2", "a3", "l1"]
roles = {{ proposer = ["p1", "p2"], acceptor = ["a1", "a2", "a3"], learner = ["l1"] }}
"""


@pytest.mark.thorough
@pytest.mark.parametrize("proposers", ["duelling", "distinguished"])
@pytest.mark.parametrize(("targets", "violated"), [(["a1", "a2", "a3"], {"agreement"}), (["a1"], set())])
def test_a_chosen_value_is_lost_with_the_disks_of_its_acceptors(simulate, targets, violated, proposers):
    """Every quorum has an acceptor that remembers the value if one of three is wiped, and none has if all are."""
    run = simulate(WIPED_APART.format(targets=targets), 1, [f"system.options.proposers={proposers}"])
    assert (run.verdict, run.violated) == ("fail" if violated else "pass", violated)
    assert run.events("proposed")[-1]["node"] == "p1"
