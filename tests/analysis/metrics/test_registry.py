"""Every built-in metric describes itself, and has values only for the dimensions that it declares."""

import pytest

from chaosctl.analysis.metrics import METRICS, load
from tests.analysis.metrics.leaders import Election, with_leaders


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("name", METRICS)
def test_every_metric_has_a_description_and_a_unit(name):
    metric = load(name)
    assert metric.__doc__
    assert metric.unit
    assert metric.better in {"higher", "lower", ""}
    assert set(load(name).dimensions) <= {"phase", "side", "f", "node", "region", "fault"}


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("name", METRICS)
def test_metrics_use_only_their_declared_dimensions(name):
    run = with_leaders(Election(1500, "n2", term=2)).fault(1000, 2000, "partition", groups=[["n1"], ["n2", "n3"]])
    run.call(100, 5).call(1100, 5, "info:net-timeout").call(1200, 5, node="n2").message(5, "n1", "n2")
    run.event(50, "n1", "prepared", gid="a", effects={}).event(60, "n1", "decided", gid="a", decision="abort")
    for metric in run.metrics().values_of(name):
        used = {key for key in ("side", "f", "node") if getattr(metric, key)}
        if metric.phase != "all":
            used.add("phase")
        assert used <= set(load(name).dimensions)
