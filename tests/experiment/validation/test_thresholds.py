"""The bounds of a threshold must fit its metric, and the metric must be measurable."""

import pytest

from chaosctl.experiment.load import load
from chaosctl.experiment.values import toml_text
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput

RAFT = """name = "x"
duration = "2s"
system = { pattern = "raft", nodes = 3 }
faults = [{ kind = "partition", shape = "bridge" }]
"""


def load_threshold(**keys):
    """Load `RAFT` with one threshold that has these keys, and return the threshold."""
    text = f"{RAFT}expect.thresholds = [{toml_text(keys)}]"
    return load(text, catalogue()).expect.thresholds[0]


@pytest.mark.parametrize(
    ("metric", "bound", "number"),
    [
        ("latency-p95", "50ms", 50),
        ("latency-p95", 50, 50),
        ("takeover-time", "50ms", 0.05),
        ("availability", "95%", 0.95),
        ("availability", "99.9 %", 0.999),
        ("availability", 0.95, 0.95),
        ("availability", 1, 1),
        ("lost-writes", 0, 0),
    ],
)
def test_bound_is_converted_to_the_metrics_unit(metric, bound, number):
    assert load_threshold(metric=metric, max=bound).max == pytest.approx(number)


@pytest.mark.parametrize(
    ("metric", "bound", "message"),
    [
        ("availability", 95, "availability is a share"),
        ("availability", "120%", "availability is a share"),
        ("availability", "50ms", "availability is a share"),
        ("availability", -0.1, "availability is a share"),
        ("latency-p95", "95%", "must be a duration"),
        ("lost-writes", "5s", "lost-writes is a number of writes"),
    ],
)
def test_unsuitable_bound_is_rejected(metric, bound, message):
    with pytest.raises(BadInput, match=message):
        load_threshold(metric=metric, min=bound)


@pytest.mark.parametrize(
    ("metric", "selection", "message"),
    [
        ("overdrawn", {}, 'workload "key-value" does not show it'),
        ("in-doubt-time", {}, "this system does not report it"),
        ("availability", {"f": "cas"}, "not part of the load"),
        ("availability", {"phase": "before"}, "starts at time 0"),
        ("availability", {"side": "minority"}, "only partitions with"),
        ("stale-reads", {"side": "n1"}, "no values per node"),
        ("availability", {"type": "ok"}, "has no types"),
        ("operations", {"type": "failed"}, "Valid: .*fail"),
    ],
)
def test_unmeasurable_threshold_is_rejected(metric, selection, message):
    with pytest.raises(BadInput, match=message):
        load_threshold(metric=metric, max=1, **selection)


def test_a_fault_at_zero_seconds_leaves_no_phase_before():
    overrides = ["faults[0].at=0s", 'expect.thresholds=[{ metric = "availability", phase = "before", min = 0.5 }]']
    with pytest.raises(BadInput, match="starts at time 0"):
        load(RAFT, catalogue(), overrides=overrides)
