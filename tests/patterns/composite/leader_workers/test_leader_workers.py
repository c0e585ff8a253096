"""What a leader, its standby and its workers cost and promise, in whole runs.

A hot standby gets each change from the leader. A cold one starts from a checkpoint.
"""

from collections import Counter

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from chaosctl.node.clock import ForwardClock
from chaosctl.node.role import Role
from chaosctl.patterns.composite.leader_workers.leader import LeaderTerm
from chaosctl.patterns.composite.leader_workers.protocol import LeaderWorkersOptions, SteppedDown, View
from chaosctl.patterns.composite.leader_workers.table import TaskTable
from chaosctl.recording.calls import successful_calls
from chaosctl.runner.run import run_in_simulation
from chaosctl.support.units import to_ns
from tests.conftest import Run, plan_of
from tests.patterns.fake_calls import FakeCalls
from tests.patterns.runs import sent_messages, with_faults

DURATION_NS = to_ns(1.1)  # The duration of ONE_TASK.
ONE_TASK = """
name = "one-task"
duration = "1100ms"
grace = "1ms"
seed = 1
[system]
pattern = "leader-workers"
nodes = 4
options = { heartbeat_interval = "400ms", failure_timeout = "900ms", retry_interval = "400ms" }
[network]
latency = { distribution = "uniform", min = "1ms", max = "3ms" }
[workload]
clients = 1
script = [{ at = "900ms", node = "n4", f = "task", value = 1 }]
"""

TWO_TASKS_AND_A_CRASH = """
name = "two-tasks"
duration = "2s"
seed = 1
faults = [{ kind = "crash", target = "n1", at = "1s" }]
[system]
pattern = "leader-workers"
nodes = 4
options = { failure_timeout = "250ms", startup_time = "300ms" }
[workload]
clients = 2
script = [
  { at = "600ms", node = "n4", f = "task", value = 1 },
  { at = "600ms", node = "n4", f = "task", value = 2 },
]
"""
SUSPECT_S = 0.25
COLD_STARTUP_S = 0.3  # `startup_time`. Loading two tasks takes less than a millisecond.

WORKER_AND_LEADER_CRASH_DURING_A_SYNC = """
name = "unsynced-result"
duration = "2s"
grace = "1s"
seed = 1
faults = [
  { kind = "disk", mode = "slow", sync = "300ms", target = "n3", at = "500ms", duration = "600ms" },
  { kind = "crash", target = "n3", at = "1050ms", restart_after = "100ms" },
  { kind = "crash", target = "n1", at = "1050ms" },
]
[system]
pattern = "leader-workers"
nodes = 3
options = { standby = "cold", checkpoint_interval = "5s" }
[workload]
clients = 1
script = [
  { at = "900ms", node = "n2", f = "task", value = 1 },
  { at = "1800ms", node = "n2", f = "task", value = 2 },
]
"""

BUSY_WORKERS = """
duration = "1s"
grace = "2s"
system = { pattern = "leader-workers" }
workload = { clients = 4, timeout = "5s" }
"""

TASK_MESSAGES = {"submit", "forward_submit", "assign", "done", "release", "append", "append_ok", "submit_ok"}


@pytest.mark.parametrize(
    ("standby", "appends", "released"),
    [("none", 0, 1), ("hot", 2, 1), ("cold", 0, 0)],
    ids=["none", "hot", "cold"],
)
def test_message_count_of_one_task(standby, appends, released, simulate):
    run = simulate(ONE_TASK, overrides=[f'system.options.standby="{standby}"'])
    rows = [row for row in sent_messages(run) if row.time < DURATION_NS]
    assert Counter(row.type for row in rows if row.type in TASK_MESSAGES) == Counter(
        submit=1,  # Client to arbiter.
        forward_submit=1,  # Arbiter to leader.
        assign=1,  # Leader to worker.
        done=1,  # Worker to leader.
        append=appends,  # Leader to hot standby: the assignment, then the result.
        append_ok=appends,
        submit_ok=2,  # Leader to arbiter to client.
        release=released,  # With a cold standby, this waits for the next checkpoint.
    )


@pytest.mark.conformance
def test_only_a_cold_standby_recovers_tasks_from_workers(simulate):
    runs = {
        standby: simulate("leader-workers/leader-crash", overrides=[f'system.options.standby="{standby}"'])
        for standby in ("none", "cold", "hot")
    }
    assert [run.verdict for run in runs.values()] == ["pass"] * 3
    assert runs["hot"].metric("tasks-recovered") == 0 < runs["cold"].metric("tasks-recovered")
    assert runs["hot"].metric("downtime") < runs["none"].metric("downtime") / 2
    assert [run.metric("lost-writes") for run in runs.values()] == [0, 0, 0]


@pytest.mark.thorough
@pytest.mark.parametrize(("standby", "startup_s"), [("hot", 0), ("cold", COLD_STARTUP_S)])
def test_only_a_cold_standby_takes_time_to_start(standby, startup_s, simulate):
    run = simulate(TWO_TASKS_AND_A_CRASH, overrides=[f'system.options.standby="{standby}"'])
    assert run.metric("failover-time") == pytest.approx(SUSPECT_S + startup_s, abs=0.05)


@pytest.mark.conformance
@settings(max_examples=3)
@given(work_ms=st.integers(20, 300), sync_ms=st.integers(0, 10), clients=st.integers(1, 8), nodes=st.integers(3, 5))
@example(work_ms=50, sync_ms=1, clients=4, nodes=3)
@example(work_ms=300, sync_ms=1, clients=6, nodes=3)  # One task takes longer than `task_timeout`.
@example(work_ms=10, sync_ms=10, clients=50, nodes=3)  # So do the fsyncs of the backlog.
def test_no_task_is_repeated_without_a_fault(work_ms, sync_ms, clients, nodes):
    overrides = [
        f"system.options.task_time={work_ms}ms",
        f"disk.sync={sync_ms}ms",
        f"workload.clients={clients}",
        f"system.nodes={nodes}",
    ]
    run = Run(run_in_simulation(plan_of(BUSY_WORKERS, seed=1, overrides=overrides), None))
    started = Counter(event["task"] for event in run.events("started") if "task" in event)
    assert set(started.values()) == {1}


@pytest.mark.thorough
def test_lost_assignment_is_repeated_although_its_worker_is_always_busy(simulate):
    loss = {"kind": "loss", "probability": 1.0, "match": {"message": "assign", "nth": 6}}
    run = simulate(BUSY_WORKERS, overrides=["system.options.task_time=50ms", with_faults(loss)])
    backlog_ms = 4 * 50
    timeout_ms = 150
    # The task waits for the backlog twice, and for the tasks that may have overtaken it within one timeout.
    assert backlog_ms + timeout_ms < run.metric("latency-max") < 2 * (backlog_ms + timeout_ms) + 100


@pytest.mark.conformance
@pytest.mark.parametrize(("batch", "tasks_per_s"), [(1, 100), (4, 200)])
def test_batching_lifts_the_leaders_throughput_limit(simulate, batch, tasks_per_s):
    workers = ["system.nodes=18", "system.options.task_time=80ms"]  # 16 workers: 200 tasks a second at most.
    leader = ["system.options.assign_time=10ms", f"system.options.batch={batch}"]  # 100 assignments a second.
    run = simulate("leader-workers/bottleneck", overrides=["duration=3s", *workers, *leader])
    tasks = successful_calls(run.finished.recording, "task")
    after_warm_up = [task for task in tasks if to_ns(1) <= task.ended_ns < to_ns(3)]
    assert len(after_warm_up) / 2 == pytest.approx(tasks_per_s, rel=0.05)


@pytest.mark.conformance
def test_worker_reports_no_result_that_a_crash_can_lose(simulate):
    for seed in range(1, 6):  # The seed decides whether the sync survives the crash.
        run = simulate(WORKER_AND_LEADER_CRASH_DURING_A_SYNC, seed=seed)
        assert run.verdict == "pass", run.why


@pytest.mark.trio
@pytest.mark.parametrize("point", ["take-over", "replay"])
async def test_leader_that_steps_down_during_a_sync_reports_nothing_more(point):
    calls = FakeCalls("n2", ["n1", "n2"], LeaderWorkersOptions(standby="cold"), ["supervisor", "worker", "arbiter"])
    role = Role(calls)
    term = LeaderTerm(role, TaskTable(role.store), ForwardClock(role), epoch=2, quorum=1)
    term.roster.record_arbiter("n2", (2, 0), now=0.0)
    term.recalled = {"n1": [], "n2": []}

    async def step_down_meanwhile(name: str) -> None:
        if name == point:
            term.end("newer-epoch")

    calls.store.sync = step_down_meanwhile
    await term.begin(View(epoch=1, leader="n1"), "detector")
    assert calls.first_arguments("emit")[-1] == SteppedDown(epoch=2, why="newer-epoch")
