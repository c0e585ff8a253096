"""A healthy majority must go on. In each run, recovery_timeout is 4 s. In an election, n1 leads first."""

import pytest

from tests.analysis.checks.recording_builder import MS, RecordingBuilder

PEERS = ("n1", "n2", "n3")
LEADS, QUITS = "became_leader term=0", "stepped_down term=0"
KILLED, RESIGNED = "@1000 !n1 killed", f"@1500 n1 {QUITS}"
BUSY = "!runner machine_busy process=n2 delay_ns=2e9 timeout_ns=5e7 delays=[[2e9,2e9]]"


def cluster(events="", nodes=3, **info):
    defaults = {"subject_kind": "service", "peers": PEERS, "recovery_timeout_ns": 4000 * MS, "end_ns": 30_000 * MS}
    return RecordingBuilder(events, nodes, **defaults | info)


def election(events, *faults, **info):
    """All faults last from 1 s to 9 s."""
    names = {"leader_event": "became_leader", "stepped_down_event": "stepped_down", "peers_elect": True}
    run = cluster(f"@0 n1 {LEADS}; {events}", **names | info)
    for fault in faults:
        run.fault(1000, 9000, **fault)
    return run


def at(node, kind, **keys):
    return {"kind": kind, "targets": [node], "keys": keys}


def cut(node, others=PEERS):
    return {"cuts": [link for other in others if other != node for link in ([node, other], [other, node])]}


CRASH = at("n1", "crash")

ELECTIONS = {
    "no successor": (election(KILLED, CRASH), "fail"),
    "a successor in time, seen one poll later": (election(f"{KILLED}; @5100 n2 {LEADS}", CRASH), "pass"),
    "a late successor": (election(f"{KILLED}; @6000 n2 {LEADS}", CRASH), "fail"),
    "a successor that gives up": (election(f"{KILLED}; @2000 n2 {LEADS}; @3000 n2 {QUITS}", CRASH), "fail"),
    "a short fault": (election(KILLED).fault(1000, 4000, **CRASH), "pass"),
    "an isolated leader": (election("", cut("n1")), "fail"),
    "a paused leader": (election("", at("n1", "pause")), "fail"),
    "a leader that needs every follower": (election(RESIGNED, cut("n3")), "fail"),
    "a leader with one follower": (election("", cut("n1", ["n2"])), "pass"),
    "a deaf leader": (election(RESIGNED, {"cuts": [["n2", "n1"], ["n3", "n1"]]}), "pass"),
    "a deaf follower": (election(RESIGNED, {"cuts": [["n1", "n3"], ["n2", "n3"]]}), "pass"),
    "a mute follower": (election(RESIGNED, {"cuts": [["n3", "n1"], ["n3", "n2"]]}), "fail"),
    "a stalled leader": (election(RESIGNED, at("n1", "disk", mode="slow", sync="1h")), "pass"),
    "a slow leader": (election(RESIGNED, at("n1", "delay", target="n1")), "pass"),
    "a cut within the majority": (election(KILLED, CRASH, cut("n2", ["n3"])), "pass"),
    "loss everywhere": (election(KILLED, CRASH, {"kind": "loss", "keys": {"probability": 0.5}}), "pass"),
    "a full disk in the majority": (election(KILLED, CRASH, at("n2", "disk", mode="full")), "pass"),
    "a command of unknown reach": (election(KILLED, CRASH, {"kind": "command", "keys": {"start": ["x"]}}), "pass"),
    "a wiped voter": (
        election(KILLED).fault(1, 2, **at("n2", "crash", disk="wipe")).fault(1000, 9000, **CRASH),
        "pass",
    ),
    "more faults of the lost node": (election(KILLED, CRASH).fault(4000, 6000, **cut("n1")), "fail"),
    "a healthy dependency": (election(KILLED, CRASH, nodes=4), "fail"),
    "a paused dependency": (election(KILLED, CRASH, at("n4", "pause"), nodes=4), "pass"),
    "a dependency out of reach": (election(KILLED, CRASH, cut("n4", ["n2"]), nodes=4), "pass"),
    "a lock in a dependency": (election("", at("n1", "pause"), nodes=4), "pass"),
    "a slow start": (election(f"{KILLED}; !n2 killed; !n2 started; @6000 !n2 ready", CRASH), "pass"),
    "a node that is never ready": (election(f"{KILLED}; !n2 killed; !n2 started", CRASH), "unknown"),
    "a busy machine": (election(f"{KILLED}; {BUSY}", CRASH), "unknown"),
    "faults that hit other links": (election(f"{KILLED}; !n2 past-network", CRASH), "unknown"),
    "a step that was repeated": (election(f"{KILLED}; @9500 !n1 step_repeated faults=split+other", CRASH), "pass"),
    "a primary that others replace": (election(KILLED, CRASH, peers_elect=False), "pass"),
}


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(("run", "verdict"), ELECTIONS.values(), ids=ELECTIONS)
def test_only_a_healthy_majority_must_have_a_leader(run, verdict):
    assert run.check("majority-available").result == verdict


@pytest.mark.parametrize(("events", "verdict"), [(KILLED, "fail"), (f"{KILLED}; @2000 n2 {LEADS}", "unknown")])
def test_an_interrupt_prevents_a_pass_but_undoes_no_violation(events, verdict):
    run = election(events, CRASH)
    run.complete = False
    assert run.check("majority-available").result == verdict


def test_the_time_counts_from_the_return_of_a_node_and_the_other_crash_is_blamed():
    run = election(f"{KILLED}; @2000 n2 {LEADS}; @3000 !n2 killed; @4000 !n1 started; @4500 !n1 ready")
    run.fault(1000, 4000, **CRASH).fault(3000, 9000, name="second", **at("n2", "crash"))
    result = run.check("majority-available")
    assert "n1 and n3 were a healthy majority, but had no leader for 4.5 s" in result.why
    assert result.evidence[0].faults == (run.recording().faults[-1].occurrence,)


def store(standstills_ms, lengths_ms=(6000, 6000, 6000), events="", asks_ms=6000):
    """Isolate each node in turn. Another one then fails all operations for the time of its standstill."""
    run = cluster(events)
    for number, node in enumerate(PEERS):
        start_ms = 1000 + 8000 * number
        run.fault(start_ms, start_ms + lengths_ms[number], name=f"isolate-{node}", **cut(node))
        for ms in range(0, asks_ms, 200):
            outcome = "info:net-timeout" if ms < standstills_ms[number] else "ok"
            run.call("write", start_ms + ms, start_ms + ms + 100, outcome, node=PEERS[number - 1])
    return run


STORES = {
    "it needs all nodes": (store((6000, 6000, 6000)), "fail", False),
    "a slow failure detector": (store((3000, 3000, 3000)), "pass", False),
    "a fixed primary": (store((6000, 0, 0)), "pass", True),
    "a primary that had no time to fail over": (store((6000, 0, 0), (3000, 3000, 3000)), "pass", False),
    "standbys that were away only briefly": (store((6000, 6000, 6000), (6000, 3000, 3000)), "unknown", False),
    "clients that stopped asking": (store((6000, 6000, 6000), asks_ms=2000), "unknown", False),
    "a busy machine": (store((6000, 6000, 6000), events=BUSY), "unknown", False),
}


@pytest.mark.parametrize(("run", "verdict", "names_n1"), STORES.values(), ids=STORES)
def test_a_store_fails_only_if_it_needs_every_node(run, verdict, names_n1):
    result = run.check("majority-available")
    assert result.result == verdict
    assert ("n1 is a single point of failure" in result.why) == names_n1
