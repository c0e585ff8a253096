"""The bounds of a threshold must fit its metric, and the metric must be measurable."""

import pytest

from chaosctl.catalogue import catalogue
from chaosctl.errors import BadInput
from chaosctl.experiment.load import load

RAFT = """name = "x"
duration = "2s"
system = { pattern = "raft", nodes = 3 }
faults = [{ kind = "partition", shape = "bridge" }]
"""


def threshold(metric, **bounds):
    """Load `RAFT` with one threshold, and return that. The values are TOML, so strings carry their quotes."""
    lines = [f"{key} = {value}" for key, value in bounds.items()]
    text = "\n".join([RAFT, "[[expect.thresholds]]", f'metric = "{metric}"', *lines])
    return load(text, catalogue()).expect.thresholds[0]


@pytest.mark.parametrize(
    ("metric", "text", "number"),
    [
        ("latency-p95", '"50ms"', 50),
        ("latency-p95", "50", 50),
        ("takeover-time", '"50ms"', 0.05),
        ("availability", '"95%"', 0.95),
        ("availability", '"99.9 %"', 0.999),
        ("availability", "0.95", 0.95),
        ("availability", "1", 1),
        ("lost-writes", "0", 0),
    ],
)
def test_bound_is_converted_to_the_metrics_unit(metric, text, number):
    assert threshold(metric, max=text).max == pytest.approx(number)


@pytest.mark.parametrize(
    ("metric", "text", "message"),
    [
        ("availability", "95", "availability is a share"),
        ("availability", '"120%"', "availability is a share"),
        ("availability", '"50ms"', "availability is a share"),
        ("availability", "-0.1", "availability is a share"),
        ("latency-p95", '"95%"', "must be a duration"),
        ("lost-writes", '"5s"', "lost-writes is a number of writes"),
    ],
)
def test_unsuitable_bound_is_rejected(metric, text, message):
    with pytest.raises(BadInput, match=message):
        threshold(metric, min=text)


@pytest.mark.parametrize(
    ("metric", "selection", "message"),
    [
        ("overdrawn", {}, 'workload "key-value" does not show it'),
        ("in-doubt-time", {}, "this system does not report it"),
        ("availability", {"f": '"cas"'}, "not part of the load"),
        ("availability", {"phase": '"before"'}, "starts at time 0"),
        ("availability", {"side": '"minority"'}, "only partitions with"),
        ("stale-reads", {"side": '"n1"'}, "no values per node"),
        ("availability", {"type": '"ok"'}, "has no types"),
        ("operations", {"type": '"failed"'}, 'Did you mean "fail"'),
    ],
)
def test_unmeasurable_threshold_is_rejected(metric, selection, message):
    with pytest.raises(BadInput, match=message):
        threshold(metric, max=1, **selection)
