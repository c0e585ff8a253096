"""How many workers can one leader keep busy?

A task takes a worker 20 ms, and an assignment takes the leader 2 ms. So the leader is the limit from ten workers on,
unless it assigns tasks in batches. 96 clients each send a task and wait for its result.
"""

from collections.abc import Iterator

from benchmarks.rows import Row, Size, near
from benchmarks.simulating import simulate
from chaosctl.experiment.library import find
from chaosctl.history.calls import answered

WARM_UP_S = 1
"""By this time the queues have their final length."""
DURATION_S = 3
WORK_MS = 20
ASSIGN_MS = 2


def measure(size: Size) -> Iterator[Row]:
    setups = [(1, 1)] if size is Size.TINY else [(4, 1), (16, 1), (16, 4)]
    for workers, batch in setups:
        limit = 1000 * min(workers / WORK_MS, batch / ASSIGN_MS)
        what = f"{workers} workers, batches of {batch}"
        yield near(what, throughput(workers, batch), "tasks/s", expected=limit, tolerance=0.05, source="the limit")


def throughput(workers: int, batch: int, work_ms: int = WORK_MS, assign_ms: int = ASSIGN_MS) -> float:
    """Return the tasks per second that are finished after the warm-up."""
    run = simulate(
        find("leader-workers/bottleneck").read_text("utf-8"),
        f"duration={DURATION_S}s",
        f"system.nodes={workers + 2}",  # The first two nodes are no workers.
        f"system.options.batch={batch}",
        f"system.options.work={work_ms}ms",
        f"system.options.assign_cost={assign_ms}ms",
    )
    finished = sum(WARM_UP_S <= task.ended_ns / 1e9 < DURATION_S for task in answered(run.recording, "task"))
    return finished / (DURATION_S - WARM_UP_S)
