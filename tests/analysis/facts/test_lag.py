"""A write is lost only if it has been missing for longer than the reads of its service lag."""

from random import Random

import pytest

from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.support.units import NS_PER_S
from tests.analysis.checks.recording_builder import END_MS, RecordingBuilder

CHECKS = {"g-counter": "counter-bounds", "g-set": "set-full", "queue": "total-queue"}
STEP_MS = 200


def service(workload):
    return RecordingBuilder(
        nodes=1, subject_kind="service", paging="none", workload=workload, recovery_timeout_ns=30 * NS_PER_S
    )


def lagging_run(workload, lag_ms, final_reads_ms, dropped=()):
    """Write 1, 2, 3 and so on until the end of the run. Each shows after the lag, unless it is `dropped`."""
    run = service(workload)
    write_times_ms = range(0, END_MS, STEP_MS)
    visible_ms = {}
    for value, time_ms in enumerate(write_times_ms, start=1):
        run.call("enqueue" if workload == "queue" else "add", time_ms, time_ms + 1, value=value, result=value)
        if value not in dropped:
            visible_ms[value] = time_ms + lag_ms

    for time_ms in [*(each + STEP_MS // 2 for each in write_times_ms), *final_reads_ms]:
        shown = [value for value, since_ms in visible_ms.items() if since_ms <= time_ms]
        is_final = time_ms >= END_MS
        if workload != "queue":
            result = sum(shown) if workload == "g-counter" else shown
            run.call("read", time_ms, time_ms + 1, result=result, final=is_final)
            continue
        for number, message in enumerate([*shown, None]):
            run.call("dequeue", time_ms + number, time_ms + number + 0.5, result=message, final=is_final)
            visible_ms.pop(message, None)
    return run


@pytest.mark.parametrize("workload", CHECKS)
@pytest.mark.rows(ci=3)
@pytest.mark.parametrize("seed", range(4))
def test_only_the_dropped_write_is_ever_lost(workload, seed):
    random = Random(seed)
    lag_ms = random.randrange(500, 4000)
    too_early_ms, late_enough_ms = END_MS + random.randrange(lag_ms - STEP_MS), END_MS + lag_ms + 2000

    def outcome(final_reads_ms, dropped=()):
        run = lagging_run(workload, lag_ms, final_reads_ms, dropped)
        return (
            run.check(CHECKS[workload]).result,
            run.check("durability").result,
            lost_writes(run.recording()).lost_count,
        )

    assert outcome([too_early_ms]) == ("unknown", "unknown", 0)
    assert outcome([too_early_ms, late_enough_ms]) == ("pass", "pass", 0)
    assert outcome([too_early_ms, late_enough_ms], dropped=[random.randint(1, 50)]) == ("fail", "fail", 1)


@pytest.mark.parametrize("workload", CHECKS)
def test_reads_that_never_lagged_show_a_loss_at_once(workload):
    run = lagging_run(workload, lag_ms=0, final_reads_ms=[END_MS], dropped=[50])
    assert (run.check("durability").result, lost_writes(run.recording()).lost_count) == ("fail", 1)


@pytest.mark.parametrize(("lags_in", "lost"), [("calm", 0), ("partition", 1), ("nothing", 1)])
def test_an_overwritten_value_that_a_read_missed_after_a_crash_may_only_have_lagged(lags_in, lost):
    run = service("key-value").call("write", 100, 110, value=[1, 1])
    if lags_in != "nothing":
        run.call("read", 900, 910, value=[1, None], result=[1, None])
    if lags_in == "partition":
        run.fault(0, 950)
    run.call("read", 1000, 1010, value=[1, None], result=[1, 1])
    run.call("write", 2000, 2010, value=[1, 2]).fault(2100, 2200, kind="crash", name="crash", targets=["n1"])
    run.call("read", 2500, 2510, value=[1, None], result=[1, 1]).call("write", 2600, 2610, value=[1, 3])
    run.call("read", END_MS, END_MS + 10, value=[1, None], result=[1, 3], final=True)
    assert lost_writes(run.recording()).lost_count == lost
