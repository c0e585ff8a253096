"""Looking up the metrics of a run."""

import pytest

from chaosctl.recording.files.measurements import MeasuredMetric, MeasuredValue, RunMetrics

ABORTS = [
    MeasuredValue(value=0.1, extra={"type": "timeout"}),
    MeasuredValue(value=0.5, phase="faults"),
    MeasuredValue(value=None, phase="after"),
    MeasuredValue(value=0.25, samples=4),
]
METRICS = RunMetrics({"abort-rate": MeasuredMetric(unit="share", values=ABORTS)})


@pytest.mark.parametrize(("selection", "value"), [({}, 0.25), ({"phase": "faults"}, 0.5), ({"type": "timeout"}, 0.1)])
def test_value_is_the_total_unless_a_part_is_selected(selection, value):
    assert METRICS.value("abort-rate", **selection) == value


@pytest.mark.parametrize(("metric", "phase"), [("aborts", "all"), ("abort-rate", "before"), ("abort-rate", "after")])
def test_missing_value_is_an_error(metric, phase):
    with pytest.raises(KeyError, match=metric):
        METRICS.value(metric, phase=phase)


def test_json_omits_only_an_empty_extra():
    part, *_, total = METRICS.as_json()["abort-rate"]["values"]
    assert part["extra"] == {"type": "timeout"}
    assert total == {"value": 0.25, "samples": 4, "phase": "all", "side": "", "f": "", "node": ""}
