"""Times that come from the events of nodes, against waits that the test has drawn first. Times are in ms."""

from math import inf
from random import Random
from typing import NamedTuple

import pytest
from hypothesis import given

from tests.analysis.metrics.run_builder import END_MS, MS, RunBuilder
from tests.analysis.metrics.truths import (
    NODES,
    PHASES,
    RANDOMS,
    REPAIR_MS,
    Partition,
    assert_thresholds_are_fair,
    assert_time,
    measure,
)

# Failovers.


class Failover(NamedTuple):
    """A fault stops the leader. The other times count from then, and are `inf` for what never happens."""

    at_ms: int
    detect_ms: float
    failover_ms: float


def draw_failovers(random: Random) -> list[Failover]:
    """Return up to three failovers. After the first, the last one may get stuck before or after its detection."""
    failovers = []
    for at_ms in sorted(random.sample([1000, 4000, 6500], random.randint(1, 3))):
        detect_ms = random.randint(10, 600)
        failovers.append(Failover(at_ms, detect_ms, detect_ms + random.randint(10, 600)))
    if len(failovers) > 1 and random.random() < 0.5:
        failovers[-1] = Failover(random.randint(6500, 7800), random.choice([100, inf]), inf)
    return failovers


def isolation_of(node: str) -> list[list[str]]:
    return [[node], [other for other in (*NODES, "n4", "n5", "n6", "n7") if other != node]]


def run_with_failovers(failovers: list[Failover], random: Random, poll_ms: int = 0) -> RunBuilder:
    """Return a run in which n1, n2, n3 and n4 lead in turn, among faults and events that have nothing to do with it."""
    run = RunBuilder(7).event(-50, "n1", "became_leader", term=1)  # Enough for a quorum without n1, n2 and n5.
    if random.random() < 0.5:  # An isolated follower starts elections all the time.
        run.fault(100, REPAIR_MS, "partition", groups=isolation_of("n5"))
        for at_ms in range(250, REPAIR_MS, 290):
            run.event(at_ms, "n5", "became_candidate")

    for term, failover in enumerate(failovers, 1):
        at_ms, detect_ms, failover_ms = failover
        leader, successor = f"n{term}", f"n{term + 1}"
        add_distractions(run, at_ms, leader, successor, random)
        stop_leader(run, failover, leader, random)
        if detect_ms < inf:
            reaction = random.choice(["suspected", "became_candidate", "election_started"])
            run.event(at_ms + detect_ms, successor, reaction, of=leader)
            run.event(at_ms + detect_ms + 5, successor, "became_candidate")
        if failover_ms < inf:
            seen_ms = at_ms + failover_ms + random.randint(0, poll_ms)
            run.event(seen_ms, successor, "became_leader", term=term + 1, within_ns=poll_ms * MS)
    return run


def add_distractions(run: RunBuilder, at_ms: int, leader: str, follower: str, random: Random) -> None:
    run.fault(at_ms - 400, at_ms - 350, "pause", targets=[leader])  # The leader survives it.
    run.event(at_ms - 300, follower, "became_candidate")
    run.fault(at_ms - 200, at_ms + 100, "delay", targets=[random.choice([leader, follower])])
    run.fault(at_ms - 100, at_ms + 100, "pause", targets=["n5"])
    run.event(at_ms + 2, follower, "suspected", of="n5")
    if random.random() < 0.2:  # It learns of a higher term in the instant of its victory.
        run.event(at_ms + 3, follower, "became_leader", term=0).event(at_ms + 3, follower, "stepped_down")


def stop_leader(run: RunBuilder, failover: Failover, leader: str, random: Random) -> None:
    at_ms, _, failover_ms = failover
    kind = random.choice(["crash", "pause", "partition"])
    end_ms = min(REPAIR_MS, at_ms + failover_ms + random.choice([150, inf]))
    if kind == "crash":  # A restart makes no leader, so it may come at any time.
        end_ms = random.choice([end_ms, at_ms + 50])
        run.event(at_ms, leader, "killed", role="runner")
    aim = {"groups": isolation_of(leader)} if kind == "partition" else {"targets": [leader]}
    run.fault(at_ms, end_ms, kind, is_cut_short=end_ms == REPAIR_MS, **aim)
    if random.random() < 0.3:  # A second fault hits the leader that is already being replaced.
        second_ms = at_ms + random.randint(5, min(failover_ms - 1, 150))
        run.fault(second_ms, REPAIR_MS, "pause", targets=[leader], is_cut_short=True)


@pytest.mark.conformance
@pytest.mark.parametrize(("name", "field"), [("failover-time", "failover_ms"), ("detection-time", "detect_ms")])
@given(random=RANDOMS)
def test_each_failover_is_timed_from_the_fault_that_stopped_the_leader(name, field, random):
    failovers = draw_failovers(random)
    truths_ms = [getattr(failover, field) for failover in failovers]
    run = run_with_failovers(failovers, random)
    metrics = measure(run, name)
    measured = metrics.find(name)

    assert_thresholds_are_fair(run, metrics, max(truths_ms))
    assert (measured.samples, measured.is_lower_bound, measured.bounds) == (len(failovers), inf in truths_ms, [])
    for failover, truth_ms, entry in zip(failovers, truths_ms, measured.extra["each"], strict=True):
        assert entry.get("at_least", False) == (truth_ms == inf)
        waited_ms = round(1000 * entry["seconds"])
        assert waited_ms == truth_ms or failover.at_ms + waited_ms in (REPAIR_MS, END_MS)


@pytest.mark.thorough
@given(RANDOMS)
def test_a_polled_failover_is_known_to_within_one_poll(random):
    failovers = draw_failovers(random)
    poll_ms = random.randint(1, 140)
    run = run_with_failovers(failovers, random, poll_ms)
    metrics = measure(run, "failover-time")
    assert_thresholds_are_fair(run, metrics, max(failover.failover_ms for failover in failovers))
    measured = metrics.find("failover-time")
    low_s, high_s = measured.bounds
    assert max(0, high_s - poll_ms / 1000 - 1e-9) <= low_s <= high_s == measured.value
    assert measured.extra["precision_s"] == poll_ms / 1000


@pytest.mark.thorough
@given(RANDOMS)
def test_a_crash_is_detected_when_the_last_monitor_suspects_it_for_good(random):
    crash_ms = random.randint(1000, 5000)
    restart_ms = random.choice([crash_ms + 1500, REPAIR_MS])
    truths_ms = {"n1": random.randint(50, 1000), "n3": random.choice([random.randint(50, 1000), inf])}
    events = []
    for down_ms, up_ms in ((200, 220), (crash_ms, restart_ms)):  # The first is too short for any detector.
        events += [(down_ms, "n2", "killed"), (up_ms, "n2", "started"), (up_ms + 10, "n2", "ready")]
    for monitor, truth_ms in truths_ms.items():
        events += [(crash_ms + random.randint(-50, 20), monitor, "suspected"), (crash_ms + 30, monitor, "trusted")]
        if truth_ms < inf:
            events += [(crash_ms + truth_ms, monitor, "suspected"), (restart_ms + 30, monitor, "trusted")]
    run = RunBuilder(placement={"monitor": ("n1", "n3"), "watched": ("n2",)}).with_monitoring(*events)

    measured = measure(run, "detection-time").find("detection-time")
    seen_ms = [min(truth_ms, restart_ms - crash_ms) for truth_ms in truths_ms.values()]
    assert_time(measured, max(seen_ms), is_lower_bound=inf in truths_ms.values())


# Transactions.


class Wait(NamedTuple):
    node: str
    start_ms: int
    end_ms: float


def draw_waits(partition: Partition, random: Random) -> list[Wait]:
    """Return ordinary waits, also across the repair, and some that are slow, held by the partition, or endless."""
    usual_ms = random.randint(5, 60)
    waits = []
    for node in NODES:
        starts_ms = [*random.sample(range(END_MS - 100), 3), REPAIR_MS - 100, REPAIR_MS - 2, REPAIR_MS + 100]
        waits += [Wait(node, start_ms, start_ms + usual_ms) for start_ms in starts_ms]
    unusual = [
        Wait("n1", 100, random.randint(200, REPAIR_MS - 1)),
        Wait("n2", random.choice([random.randrange(REPAIR_MS), END_MS - 500]), inf),
        Wait("n3", random.randint(partition.start_ms - 5, partition.end_ms - 100), partition.end_ms + 80),
    ]
    return waits + random.sample(unusual, random.randint(0, 3))


def assert_longest_wait(measured, waits: list[Wait], partition: Partition) -> None:
    phase = measured.phase
    seen = [(wait.start_ms, min(wait.end_ms, END_MS)) for wait in waits]
    is_endless = any(wait.end_ms == inf for wait in waits)
    is_held = partition.needs_repair and any(start < REPAIR_MS <= end and end - start > 60 for start, end in seen)
    is_lower_bound = {"all": is_endless or is_held, "before": False, "faults": is_held, "after": is_endless}[phase]
    assert_time(measured, partition.longest_part_ms(phase, seen), is_lower_bound=is_lower_bound)


@pytest.mark.thorough
@given(RANDOMS)
def test_in_doubt_time_is_the_longest_wait_of_each_phase_and_node(random):
    partition = Partition.draw(random)
    waits = draw_waits(partition, random)
    run = partition.add_to(RunBuilder())
    for number, (node, start_ms, end_ms) in enumerate(waits):
        steps = [(start_ms, "prepared"), (start_ms + 1, "prepared")]  # A duplicate starts no new wait.
        if random.random() < 0.2:  # An earlier attempt of this branch was rolled back at once.
            steps = [(start_ms, "prepared"), (start_ms, "aborted"), *steps]
        if end_ms < inf:
            outcome = random.choice(["committed", "aborted"])
            steps += [(end_ms, outcome), (end_ms + 30, outcome)]
        for at_ms, event in steps:
            run.event(at_ms, node, event, gid=str(number), effects={})
    run.event(END_MS - 2, "n1", "prepared", gid="in flight at the end", effects={})

    metrics = measure(run, "in-doubt-time")
    for phase in PHASES:
        assert_longest_wait(metrics.find("in-doubt-time", phase=phase), waits, partition)
    for node in NODES:
        own_waits = [wait for wait in waits if wait.node == node]
        assert_longest_wait(metrics.find("in-doubt-time", node=node), own_waits, partition)
    total_ms = 2 + sum(min(wait.end_ms, END_MS) - wait.start_ms for wait in waits)
    assert metrics.find("in-doubt-time").extra["total"] == pytest.approx(total_ms / 1000)


@pytest.mark.thorough
@given(RANDOMS)
def test_transfers_orders_and_damaged_data_converge_with_their_last_step(random):
    partition = Partition.draw(random)
    waits = draw_waits(partition, random)
    run = partition.add_to(RunBuilder()).event(0, "n1", "stocked")
    for number, (_, start_ms, end_ms) in enumerate(waits):
        gid = str(number)
        last_step = random.choice(["committed", "settled", "repaired"])
        if last_step == "committed":
            run.event(0, "n3", "began", gid=gid, participants=["n1", "n2"]).event(start_ms, "n1", "committed", gid=gid)
            run.event(END_MS, "n3", "committed", gid=f"{gid}/damage")
            fields = {"gid": random.choice([gid, f"{gid}/back"])}
        elif last_step == "settled":
            run.call(start_ms, 2, f="order", value={"number": number})
            fields = {"order": number, "status": "filled"}
        else:
            fields = {"gid": gid, "kind": "missing"}
            run.event(start_ms, "n2", "damaged", **fields)
        if end_ms < inf:
            run.event(end_ms, "n2", last_step, **fields)

    metrics = measure(run, "convergence-time")
    for phase in PHASES:
        measured = metrics.find("convergence-time", phase=phase)
        assert_longest_wait(measured, waits, partition)
        assert (measured.samples, measured.bounds) == (len(waits), [])


# The other times, of which a run has one wait.


def paxos(start_ms: int, end_ms: float) -> RunBuilder:
    run = RunBuilder(workload="consensus", placement={"acceptor": NODES})
    run.call(start_ms, 5, "info:net-timeout", f="propose")
    run.call(start_ms + 6, min(end_ms, END_MS) - start_ms - 6, "ok" if end_ms < inf else "info", f="propose")
    run.call(END_MS - 1, 1, "ok" if end_ms < inf else "info", f="propose")
    for node, at_ms in zip(NODES, (start_ms + 1, end_ms, end_ms + 9), strict=True):
        if at_ms < inf:
            run.event(at_ms, node, "accepted", role="acceptor", slot=0, ballot=[1, "n1"], value="a")
    return run


def two_leaders(start_ms: int, end_ms: float) -> RunBuilder:
    """The second leader is elected just as a partition heals."""
    run = RunBuilder().event(-50, "n1", "became_leader", term=1).event(start_ms, "n2", "became_leader", term=2)
    run.fault(0, start_ms, "partition", cuts=[["n1", "n2"]])
    return run.event(end_ms, "n1", "stepped_down") if end_ms < inf else run


def overload(start_ms: int, end_ms: float) -> RunBuilder:
    end_ms = min(end_ms, END_MS)
    length_ns = (end_ms - start_ms) * MS
    usage = {"length_ns": length_ns, "busy_ns": length_ns, "queue": 9, "wait_ns": 2000 * MS, "dropped": 1}
    run = RunBuilder().event(end_ms, "n1", "cpu_used", role="runner", **usage)
    return run.call(start_ms, 5, "info:net-timeout").call(end_ms - 5, 5, "info:net-timeout").call(END_MS - 1, 1)


RUN_WITH_ONE_WAIT = {
    "time-to-consensus": paxos,
    "decision-latency": paxos,
    "dual-leader-time": two_leaders,
    "leader-convergence-time": two_leaders,
    "overload-time": overload,
}


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("name", RUN_WITH_ONE_WAIT)
@given(random=RANDOMS)
def test_a_time_is_exact_unless_it_never_ended_or_needed_the_repair(name, random):
    start_ms = random.randint(100, 7000)
    end_ms = random.choice([start_ms + random.randint(10, 900), REPAIR_MS, REPAIR_MS + random.randint(1, 500), inf])
    is_cut_short = random.choice([True, False])
    run = RUN_WITH_ONE_WAIT[name](start_ms, end_ms).fault(50, REPAIR_MS, targets=["n3"], is_cut_short=is_cut_short)
    metrics = measure(run, name)
    measured = metrics.find(name)
    if metrics[name].unit == "ms":
        measured.value /= 1000
    is_lower_bound = end_ms == inf or (is_cut_short and end_ms >= REPAIR_MS)
    assert_time(measured, min(end_ms, END_MS) - start_ms, is_lower_bound=is_lower_bound)
