"""What a leader, its standby and its workers cost and promise, in whole runs."""

from collections import Counter

import pytest

from benchmarks.leader_bottleneck import throughput
from tests.patterns.runs import sent_messages

DURATION_NS = 1_100_000_000  # The duration of ONE_TASK.
ONE_TASK = """name = "one-task"
duration = "1100ms"
grace = "1ms"
seed = 1
[system]
pattern = "leader-workers"
nodes = 4
options = { heartbeat = "400ms", suspect = "900ms", retry = "400ms", standby = "STANDBY" }
[network]
latency = { distribution = "uniform", min = "1ms", max = "3ms" }
[workload]
clients = 1
script = [{ at = "900ms", node = "n4", f = "task", value = 1 }]
"""

TASK_MESSAGES = {"submit", "accept", "assign", "done", "release", "append", "append_ok", "submit_ok"}


@pytest.mark.parametrize(
    ("standby", "appends", "released"),
    [("none", 0, 1), ("hot", 2, 1), ("cold", 0, 0)],
    ids=["none", "hot", "cold"],
)
def test_message_count_of_one_task(standby, appends, released, simulate):
    run = simulate(ONE_TASK.replace("STANDBY", standby))
    rows = [row for row in sent_messages(run) if row.time < DURATION_NS]
    assert Counter(row.type for row in rows if row.type in TASK_MESSAGES) == Counter(
        submit=1,  # Client to arbiter.
        accept=1,  # Arbiter to leader.
        assign=1,  # Leader to worker.
        done=1,  # Worker to leader.
        append=appends,  # Leader to hot standby: the assignment, then the result.
        append_ok=appends,
        submit_ok=2,  # Leader to arbiter to client.
        release=released,  # With a cold standby, this waits for the next checkpoint.
    )


@pytest.mark.thorough
def test_only_a_cold_standby_recovers_tasks_from_workers(simulate):
    runs = {
        standby: simulate("leader-workers/leader-crash", overrides=[f'system.options.standby="{standby}"'])
        for standby in ("none", "cold", "hot")
    }
    assert [run.verdict for run in runs.values()] == ["pass"] * 3
    assert runs["hot"].metric("tasks-recovered") == 0 < runs["cold"].metric("tasks-recovered")
    assert runs["hot"].metric("longest-unavailability") < runs["none"].metric("longest-unavailability") / 2
    assert [run.metric("lost-writes") for run in runs.values()] == [0, 0, 0]


@pytest.mark.parametrize(("standby", "startup_s"), [("hot", 0), ("cold", 0.3 + 2 * 0.1)])  # start_cost + 2 / load_rate
def test_only_a_cold_standby_takes_time_to_start_and_to_load_its_tasks(standby, startup_s, simulate):
    two_tasks = ", ".join(f'{{ at = "600ms", node = "n4", f = "task", value = {task} }}' for task in (1, 2))
    run = simulate(
        f"""name = "two-tasks"
        duration = "2s"
        workload = {{ clients = 2, script = [{two_tasks}] }}
        faults = [{{ kind = "crash", target = "n1", at = "1s" }}]
        [system]
        pattern = "leader-workers"
        nodes = 4
        options = {{ standby = "{standby}", suspect = "250ms", start_cost = "300ms", load_rate = 10 }}
    """,
        seed=1,
    )
    assert run.metric("takeover-time") == pytest.approx(0.25 + startup_s, abs=0.05)


@pytest.mark.conformance
def test_batching_lifts_the_leaders_throughput_limit():
    # The workers can finish 200 tasks a second, and the leader can make 100 assignments.
    unbatched = throughput(workers=16, batch=1, work_ms=80, assign_ms=10)
    batched = throughput(workers=16, batch=4, work_ms=80, assign_ms=10)
    assert unbatched == pytest.approx(100, rel=0.05)
    assert batched == pytest.approx(200, rel=0.05)
