"""The CAP trade-off of each replicated store in the same partition.

The options n, r and w are the number of replicas of a key, and how many must answer a read and a write.
"""

import pytest


@pytest.mark.conformance
def test_eventual_store_is_available_but_stale(simulate):
    run = simulate("cap/eventual")
    assert run.as_expected
    assert run.violated == {"linearizable", "durability"}
    assert run.metric("availability") == 1
    assert run.metric("stale-reads", phase="before") == 0
    assert run.metric("stale-reads", phase="faults") > 0.2
    assert run.metric("lost-writes") > 0
    assert run.metric("convergence-time", phase="after") < 0.5


@pytest.mark.conformance
def test_eventual_store_with_exact_clocks_is_as_stale_but_loses_nothing(simulate):
    run = simulate("cap/eventual", overrides=["system.options.timestamps=wall"])
    assert run.violated == {"linearizable"}
    assert run.metric("stale-reads", phase="faults") > 0.2
    assert run.metric("lost-writes") == 0


@pytest.mark.conformance
def test_quorum_store_is_consistent_and_serves_the_majority(simulate):
    run = simulate("cap/quorum-register")
    assert run.verdict == "pass"
    assert run.metric("availability") < 1
    assert run.metric("availability", phase="faults", side="majority") == 1
    assert run.metric("availability", phase="faults", side="minority") < 0.5
    assert run.metric("stale-reads") == 0


@pytest.mark.conformance
def test_siblings_keep_writes_that_last_writer_wins_loses(simulate):
    siblings = simulate("eventual/siblings-partition")
    last_writer_wins = simulate("eventual/partition")
    assert siblings.metric("siblings") > 1
    assert siblings.metric("lost-writes") == 0
    assert last_writer_wins.metric("siblings") == 1
    assert last_writer_wins.metric("lost-writes") > 0


@pytest.mark.conformance
def test_slow_clock_breaks_wall_stamps_but_not_lamport_stamps(simulate):
    wall = simulate("eventual/clock-offset")
    lamport = simulate("eventual/clock-offset", overrides=["system.options.timestamps=lamport"])
    assert wall.metric("availability") == lamport.metric("availability") == 1
    assert wall.metric("stale-reads", phase="faults") > 0.05
    assert lamport.metric("stale-reads", phase="faults") == 0


@pytest.mark.conformance
def test_r1_w1_is_not_linearizable(simulate):
    run = simulate("quorum-register/r1-w1")
    assert run.violated == {"linearizable"}
    assert simulate("quorum-register/r1-w1", overrides=["system.options.w=3"]).metric("stale-reads") == 0


@pytest.mark.conformance
def test_replication_factor_two_stores_each_key_on_two_nodes(simulate):
    sizes = [f"system.options.{name}=2" for name in ("n", "r", "w")]
    run = simulate("eventual/no-fault", overrides=[*sizes, "system.options.timestamps=wall"])
    assert run.verdict == "pass"
    assert run.metric("stale-reads") == 0
    holders = {(event["key"], event["node"]) for event in run.events("stored")}
    for stored_key in ("0", "1", "2"):
        nodes = {node for key, node in holders if key == stored_key}
        assert len(nodes) == 2


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("experiment", "roles"),
    [
        ("raft/crash", 'voter = ["n1", "n2", "n3"]'),
        ("raft/crash", 'voter = ["n1", "n2", "n3"], store = ["n4", "n5"]'),
        ("multi-paxos/crash", 'acceptor = ["n1", "n2", "n3"], proposer = ["n1", "n2"], store = ["n3", "n4", "n5"]'),
    ],
)
def test_store_on_a_node_that_does_not_vote_serves_too(experiment, roles, simulate):
    faults = 'faults=[{ kind = "crash", target = "n2", at = "1s", restart_after = "300ms" }]'
    run = simulate(
        experiment, overrides=[f"system.roles={{ {roles} }}", faults, "workload.rate=40", "expect.thresholds=[]"]
    )
    assert run.verdict == "pass", run.why
    assert run.metric("availability", phase="after") > 0.9
