"""`downtime` against outages of known length. It must describe the system, whatever the clients do."""

import random

import pytest

from chaosctl.analysis.history.records import Operation
from chaosctl.analysis.metrics.downtime import Downtime
from chaosctl.analysis.metrics.metric import Observed
from tests.analysis.metrics.run_builder import MS, RunBuilder


def close_to(seconds):
    return pytest.approx(seconds, rel=0.15, abs=0.1)


def modelled(down_until, *, seed=0, rate=50, latency_ms=2, timeout_ms=1000, holds=False, **info):
    """Return 6 s of a store with three nodes, which refuses or `holds` an operation until `down_until` says.

    That function gets the time in ms, the kind of operation, the node and a key from 0 to 9.
    """
    run, draw = RunBuilder(end_ms=6000, timeout=timeout_ms / 1000, **info).fault(900, 900, "pause"), random.Random(seed)
    rows = run.recording.operations
    for number in range(6 * rate):
        at_ms, node = (number + draw.random()) * 1000 / rate, f"n{number % 3 + 1}"
        [f] = draw.choices(["read", "write", "cas"], [5, 4, 1])
        took_ms = latency_ms * draw.lognormvariate(0, 0.3) + draw.choices([0, 15], [98, 2])[0]
        until_ms = down_until(at_ms, f, node, draw.randrange(10))
        took_ms += until_ms - at_ms if until_ms and holds else 0
        outcome = "info" if took_ms > timeout_ms else "fail" if until_ms and not holds else "ok"
        for time_ms, kind in ((at_ms, "invoke"), (at_ms + min(took_ms, timeout_ms), outcome)):
            rows.append(Operation(index=len(rows), time=round(time_ms * MS), type=kind, process=number, f=f, node=node))
    rows.sort(key=lambda row: row.time)
    return run


def between(start_ms, end_ms, affects=lambda _f, _node, _key: True):
    return lambda at_ms, *operation: end_ms if start_ms <= at_ms < end_ms and affects(*operation) else 0


def downtime(run):
    return Downtime().measure(Observed(run.recording))[0]
