"""What an election on a ring promises (Chang and Roberts 1979), of one member and of several.

A `Token` carries a candidate around the ring, and a member that gets its own back has won. It then sends
`Elected` around, which lists the members that it has `visited`. Each such trip is a circuit.

Tests of one role call its handlers directly. `calls` stands in for its node, and logs what the role does.
"""

from fractions import Fraction
from itertools import permutations

import msgspec
import pytest

from chaosctl.node.messages import ErrorCode, RpcError
from chaosctl.patterns.elections.ring import Ack, Elected, Pong, RingMember, RingOptions, Token, rank
from tests.patterns.fake_calls import FakeCalls
from tests.patterns.runs import sent_messages

ELECTED_NS = 450_000_000  # After the first election, and before the next heartbeat.
NODES = ["n1", "n2", "n3", "n4", "n5"]

ONE_ELECTION = """
name = "one-election"
duration = "500ms"
grace = "100ms"
[system]
pattern = "ring"
nodes = 5
options = { heartbeat_interval = "400ms" }
[workload]
clients = 1
rate = 10
"""


def simulate_election(simulate, ring: list[str]) -> list:
    """Return the messages of the first election among these nodes, which form a ring in this order."""
    run = simulate(ONE_ELECTION, seed=1, overrides=[f"system.nodes={ring}"])
    return [row for row in sent_messages(run) if row.time < ELECTED_NS]


class RingCalls(FakeCalls):
    """RPCs to the `crashed` nodes time out. All other nodes acknowledge with term 0."""

    crashed: frozenset[str] = frozenset()

    async def rpc(self, dest, body, _timeout, _answer):
        self.log.append(("rpc", dest, body))
        if dest in self.crashed:
            raise RpcError(ErrorCode.TIMEOUT, "timeout")
        return Ack(term=0)

    @property
    def passed_on(self) -> list[tuple]:
        """The destination and message of each RPC, in order."""
        return [(entry[1], entry[2]) for entry in self.log if entry[0] == "rpc"]


async def start_member(name: str, crashed: tuple[str, ...] = ()) -> tuple[RingMember, RingCalls]:
    calls = RingCalls(name, NODES, RingOptions(), ["ring-member"])
    calls.crashed = frozenset(crashed)
    role = RingMember(calls)
    await role.start()
    calls.log.clear()
    return role, calls


# One member.


@pytest.mark.trio
@pytest.mark.parametrize(
    ("candidate", "passed_on"),
    [("n4", "n4"), ("n2", "n3")],  # The member replaces a lower candidate with itself.
)
async def test_member_passes_on_the_higher_of_a_candidate_and_itself(candidate, passed_on):
    role, calls = await start_member("n3")
    await role.on_token(Token(src="n2", round=1, candidate=candidate))
    assert calls.passed_on == [("n4", Token(round=1, candidate=passed_on))]


@pytest.mark.trio
async def test_candidate_drops_lower_tokens():
    role, calls = await start_member("n3")
    await role.start_election()
    await role.on_token(Token(src="n2", round=1, candidate="n2"))
    assert len(calls.passed_on) == 1


@pytest.mark.trio
async def test_token_of_a_crashed_candidate_is_forwarded_once():
    role, calls = await start_member("n3")
    for _ in range(3):
        await role.on_token(Token(src="n2", round=1, candidate="n5"))
    assert len(calls.passed_on) == 1


@pytest.mark.trio
async def test_token_of_an_older_round_is_dropped():
    role, calls = await start_member("n3")
    await role.on_token(Token(src="n2", round=2, candidate="n5"))
    await role.on_token(Token(src="n2", round=1, candidate="n4"))
    assert len(calls.passed_on) == 1


@pytest.mark.trio
async def test_crashed_members_are_skipped_until_they_answer():
    role, calls = await start_member("n3", crashed=("n4", "n5"))
    await role.start_election()
    assert [dest for dest, _ in calls.passed_on] == ["n4", "n5", "n1"]
    calls.log.clear()
    await role.on_pong(Pong(src="n5"))
    assert role.successors() == ["n5", "n1", "n2", "n3"]


@pytest.mark.trio
async def test_member_that_is_alone_wins_and_does_not_serve():
    role, _calls = await start_member("n3", crashed=("n1", "n2", "n4", "n5"))
    await role.start_election()
    assert (role.leader, role.is_serving) == ("n3", False)


@pytest.mark.trio
async def test_leader_serves_after_a_majority_circuit():
    role, _calls = await start_member("n5")
    await role.on_token(Token(src="n4", round=1, candidate="n5"))
    announcement = {"src": "n4", "term": role.term, "leader": "n5", "circuit": 1}
    await role.on_elected(Elected(visited=["n5", "n4"], **announcement))
    assert not role.is_serving
    await role.on_elected(Elected(visited=["n5", "n1", "n4"], **announcement))
    assert role.is_serving


@pytest.mark.trio
async def test_member_syncs_the_term_before_forwarding():
    role, calls = await start_member("n1")
    await role.on_elected(Elected(src="n5", term=9, leader="n5", circuit=1, visited=["n5"]))
    assert calls.position("put", "term") < calls.position("sync", "term") < calls.position("rpc", "n2")
    assert calls.passed_on[0][1].visited == ["n5", "n1"]


@pytest.mark.trio
async def test_old_announcement_is_rejected():
    role, calls = await start_member("n1")
    await role.on_elected(Elected(src="n4", term=13, leader="n4", circuit=1, visited=["n4"]))
    calls.log.clear()
    await role.on_elected(Elected(src="n5", term=9, leader="n5", circuit=1, visited=["n5"]))
    assert (calls.replied, calls.passed_on) == ([Ack(term=13)], [])


def test_candidates_are_ordered_by_their_numbers():
    assert sorted(["n10", "n9", "n1"], key=rank) == ["n1", "n9", "n10"]


# Whole runs.


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("nodes", "tokens"),
    [
        (["n1", "n2", "n3", "n4", "n5"], 9),  # 2N - 1: every token but the highest travels one hop.
        (["n5", "n4", "n3", "n2", "n1"], 15),  # N(N + 1) / 2: every token travels to the highest node.
        (["n2", "n5", "n1", "n4", "n3"], 12),  # Hops to the next higher node: 1 + 5 + 1 + 3 + 2.
    ],
)
def test_token_count_matches_the_paper(nodes, tokens, simulate):
    sent = simulate_election(simulate, nodes)
    assert sum(row.type == "token" for row in sent) == tokens
    circuits = [msgspec.json.decode(row.body)["circuit"] for row in sent if row.type == "elected"]
    assert circuits.count(1) == 5  # The announcement takes N messages. Later circuits are heartbeats.


@pytest.mark.thorough
def test_mean_token_count_is_n_times_harmonic_n(simulate):
    counts = []
    for others in permutations(["n1", "n2", "n3"]):  # Rotations of a ring are equivalent.
        sent = simulate_election(simulate, ["n4", *others])
        counts.append(sum(row.type == "token" for row in sent))
    harmonic = Fraction(1) + Fraction(1, 2) + Fraction(1, 3) + Fraction(1, 4)
    assert Fraction(sum(counts), len(counts)) == 4 * harmonic


@pytest.mark.conformance
def test_side_with_a_minority_elects_and_refuses(simulate):
    run = simulate("ring/leader-in-minority", seed=3)
    assert run.verdict == "pass"
    assert run.metric("availability", phase="faults", side="minority") < 0.1
    assert "no-majority" in [event["why"] for event in run.events("stepped_down")]


@pytest.mark.thorough
def test_leader_that_returns_does_not_unseat_its_successor(simulate):
    assert simulate("ring/leader-crash", seed=2, overrides=["workload.rate=10"]).metric("leader-changes") == 2
