"""Semi-synchronous replication: the primary waits for its backup, continues alone after a timeout, and waits again.

Each write has its own key, so the reads after a promotion show exactly which writes are lost.
"""

import pytest

from chaosctl.recording.calls import calls_of
from chaosctl.support.errors import BadInput
from chaosctl.support.units import to_ns
from tests.conftest import plan_of
from tests.patterns.runs import with_faults, with_script

PAIR = """
duration = "4s"
grace = "300ms"
network.latency = "5ms"
workload.timeout = "2s"
[system]
pattern = "primary-backup"
nodes = 2
options = { mode = "semi-synchronous", semi_sync_timeout = "400ms", heartbeat_interval = "100ms" }
"""

WRITE_TIMES_MS = range(250, 2300, 100)

WRITES = [{"at": f"{ms}ms", "node": "n1", "f": "write", "value": [key, 1]} for key, ms in enumerate(WRITE_TIMES_MS)]
READS = [{"at": f"{3200 + 20 * key}ms", "node": "n2", "f": "read", "value": key} for key in range(len(WRITES))]

OUTAGES = {
    "crash": {"kind": "crash", "target": "n2"},
    "partition": {"kind": "partition", "shape": "isolate", "target": "n2"},
}


def fail_over(simulate, outage, from_ms, until_ms, crash_ms):
    """Take the backup away for a time, crash the primary, and promote the backup at 3 s."""
    faults = with_faults(
        {**OUTAGES[outage], "name": "outage", "at": f"{from_ms}ms", "duration": f"{until_ms - from_ms}ms"},
        {"kind": "crash", "target": "n1", "at": f"{crash_ms}ms", "duration": f"{3800 - crash_ms}ms"},
        {"kind": "operator", "command": "promote", "target": "n2", "at": "3s"},
    )
    return simulate(PAIR, overrides=[faults, with_script(*WRITES, *READS)])


def acknowledged(run):
    """Return the acknowledged writes by key."""
    return {call.invoked.value[0]: call for call in calls_of(run.finished.recording, "write") if call.outcome == "ok"}


def lost_keys(run):
    reads = [call for call in calls_of(run.finished.recording, "read") if not call.invoked.final]
    assert [call.outcome for call in reads] == ["ok"] * len(READS)
    return {call.result[0] for call in reads if call.result[1] is None} & acknowledged(run).keys()


def times_ns(run, event):
    return [row.time for row in run.finished.recording.events if row.event == event]


@pytest.mark.thorough
@pytest.mark.parametrize("outage", OUTAGES)
def test_no_write_is_lost_while_the_primary_waits(outage, simulate):
    run = fail_over(simulate, outage, from_ms=1000, until_ms=2500, crash_ms=1400)

    assert run.verdict == "pass", run.why
    assert not times_ns(run, "stopped_waiting")
    assert acknowledged(run).keys() == set(range(8))
    assert not lost_keys(run)


@pytest.mark.thorough
@pytest.mark.parametrize("outage", OUTAGES)
def test_a_promotion_loses_exactly_the_writes_that_were_acknowledged_alone(outage, simulate):
    run = fail_over(simulate, outage, from_ms=1000, until_ms=2500, crash_ms=2000)

    [stopped_ns] = times_ns(run, "stopped_waiting")
    alone = {key for key, call in acknowledged(run).items() if call.ended_ns > stopped_ns}
    assert stopped_ns == pytest.approx(
        to_ns(1.05 + 0.4), abs=to_ns(0.02)
    )  # The first write after 1 s, and the timeout.
    assert lost_keys(run) == alone == set(range(8, 18))
    assert run.metric("lost-writes") == len(alone)
    assert "durability" in run.violated


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("outage", OUTAGES)
def test_the_primary_waits_again_once_the_backup_has_caught_up(outage, simulate):
    run = fail_over(simulate, outage, from_ms=500, until_ms=1500, crash_ms=2400)

    [stopped_ns], [caught_up_ns] = times_ns(run, "stopped_waiting"), times_ns(run, "backup_caught_up")
    writes = acknowledged(run).values()
    alone = {call.latency_ns for call in writes if stopped_ns < call.sent_ns < to_ns(1.5)}
    afterwards = {call.latency_ns for call in writes if call.sent_ns > caught_up_ns}
    assert (alone, afterwards) == ({to_ns(0.01)}, {to_ns(0.02)})  # The second round trip is that to the backup.
    assert run.verdict == "pass", run.why
    assert not lost_keys(run)


@pytest.mark.thorough
def test_an_outage_below_the_timeout_only_delays_writes(simulate):
    run = fail_over(simulate, "partition", from_ms=1000, until_ms=1250, crash_ms=2400)

    assert not times_ns(run, "stopped_waiting")
    assert len(acknowledged(run)) == len(WRITES)
    assert not lost_keys(run)


def test_its_timeout_needs_the_mode():
    with pytest.raises(BadInput, match="semi-synchronous"):
        plan_of(PAIR.replace("semi-synchronous", "synchronous"))


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(4))
def test_under_loss_a_promotion_loses_only_what_was_acknowledged_alone_since_the_last_catch_up(seed, simulate):
    faults = with_faults(
        {"kind": "loss", "from": "n1", "to": "n2", "probability": 0.7, "at": "300ms", "duration": "2s"},
        {"kind": "crash", "target": "n1", "at": "2200ms", "duration": "1600ms"},
        {"kind": "operator", "command": "promote", "target": "n2", "at": "3s"},
    )
    overrides = [faults, with_script(*WRITES, *READS), "system.options.semi_sync_timeout=50ms"]
    run = simulate(PAIR, seed=seed, overrides=overrides)

    last_catch_up_ns = max(times_ns(run, "backup_caught_up"), default=0)
    stops_ns = [time_ns for time_ns in times_ns(run, "stopped_waiting") if time_ns > last_catch_up_ns]
    assert times_ns(run, "stopped_waiting")
    assert all(stops_ns and acknowledged(run)[key].ended_ns > stops_ns[0] for key in lost_keys(run))
