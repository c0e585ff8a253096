"""The bounds of a threshold must fit its metric, and the metric must be measurable."""

import pytest

from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.experiment.values import toml_text
from chaosctl.reports.wording.formatting import PHASE_LABELS, slice_label
from chaosctl.reports.wording.numbers import limit_text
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


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("metric", "bound", "number"),
    [
        ("latency-p95", "50ms", 50),
        ("latency-p95", 50, 50),
        ("failover-time", "50ms", 0.05),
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
        ("availability", 95, "availability is a ratio"),
        ("availability", "120%", "availability is a ratio"),
        ("availability", "50ms", "availability is a ratio"),
        ("availability", -0.1, "availability is a ratio"),
        ("latency-p95", "95%", "must be a duration"),
        ("throughput", "5/m", "throughput is a rate"),
        ("lost-writes", "5/s", "lost-writes is a number"),
        ("lost-writes", "5s", "lost-writes is a number of writes"),
    ],
)
def test_unsuitable_bound_is_rejected(metric, bound, message):
    with pytest.raises(BadInput, match=message):
        load_threshold(metric=metric, min=bound)


@pytest.mark.parametrize(
    ("metric", "selection", "message"),
    [
        ("overdraft", {}, "this system does not report it"),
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


def load_text(threshold):
    overrides = [
        'faults=[{ kind = "partition", shape = "isolate", target = "n1", at = "1s" }]',
        "workload.rate=20",
        'network.round_trips={ us.eu = "10ms" }',
        'network.regions={ us = ["n1"], eu = ["n2", "n3"] }',
        f'expect.thresholds=["{threshold}"]',
    ]
    return load(RAFT, catalogue(), overrides=overrides).expect.thresholds[0].model_dump(exclude_defaults=True)


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("phase", ["before", "faults", "after"])
@pytest.mark.parametrize("metric", ["availability", "convergence-time", "latency-p99", "throughput", "lost-writes"])
def test_bound_and_phase_can_be_written_as_reports_print_them(metric, phase):
    text = f"{metric} >= {limit_text(0.5, catalogue().metric_unit(metric))} {PHASE_LABELS[phase]}"
    assert load_text(text) == {"metric": metric, "phase": phase, "min": 0.5}


@pytest.mark.parametrize(
    ("words", "keys"),
    [
        (f"for write on the {slice_label('majority')}", {"f": "write", "side": "majority"}),
        (f"on the {slice_label('minority')}", {"side": "minority"}),
        ("on n2 after faults", {"side": "n2", "phase": "after"}),
        ("in eu", {"region": "eu"}),
    ],
)
def test_scope_can_be_written_as_reports_print_it(words, keys):
    assert load_text(f"availability >= 1 {words}") == {"metric": "availability", "min": 1, **keys}


@pytest.mark.parametrize("words", ["during", "during fault", "after faults before faults", "for wirte", "on n9"])
def test_no_word_of_a_text_is_ignored(words):
    with pytest.raises(BadInput):
        load_text(f"availability >= 1 {words}")


NODE = 'system.command = ["./node"]\nworkload.kind = "echo"'
ELECTION = """[system.service]
start = ["./node", "{listen:80}"]
ready = "http://{listen:80}/"
leader = { get = "/role", success = { role = "primary" } }"""


@pytest.mark.parametrize(
    ("metric", "system"), [("lost-writes", NODE), ("convergence-time", NODE), ("availability", ELECTION)]
)
def test_metric_that_a_program_never_has_is_rejected_and_not_suggested(metric, system):
    with pytest.raises(BadInput, match=f"{metric} cannot be measured"):
        load(f'expect.thresholds = ["{metric} >= 0"]\n{system}', catalogue())
    with pytest.raises(BadInput, match="unknown metric") as error:
        load(f'expect.thresholds = ["{metric[:-1]} >= 0"]\n{system}', catalogue())
    assert metric not in str(error.value)


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("pattern", "options"),
    [
        ("paxos", ""),
        ("multi-paxos", ""),
        ("outbox", "audits = 0"),
        ("eventual", "reads = 0"),
        ("eventual", "reads = 1"),
        ("split-brain", "reads = 0"),
    ],
)
def test_threshold_loads_exactly_if_a_run_measures_its_metric(pattern, options, simulate):
    text = f'name = "x"\nduration = "1s"\nsystem.pattern = "{pattern}"\n'
    text += f"workload = {{ rate = 20, options = {{ {options} }} }}\n"
    metrics = list(catalogue().dimensions_by_metric())
    with pytest.raises(BadInput) as error:
        load(f"{text}expect.thresholds = {[f'{name} >= 0' for name in metrics]}", catalogue())
    rejected = {diagnostic.what.split()[0] for diagnostic in error.value.diagnostics}
    only_on_demand = {"rpo"}
    assert set(metrics) - rejected - only_on_demand == set(simulate(text, seed=1).finished.metrics)


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("overrides", "texts"),
    [
        ([], ["downtime<500ms", ""]),
        (["expect.thresholds[0].max=1s"], ["", ""]),
        (["expect.thresholds[0].phase=faults"], ["", ""]),
        (["expect.thresholds[1].min=0.5"], ["downtime<500ms", ""]),
        (['expect.thresholds[1]="availability >= 99.50 %"'], ["downtime<500ms", "availability >= 99.50 %"]),
    ],
)
def test_a_threshold_keeps_its_text_until_its_table_changes_also_in_a_saved_file(overrides, texts):
    thresholds = 'expect.thresholds = ["downtime<500ms", { metric = "availability", min = 0.9 }]'
    experiment = load(RAFT + thresholds, catalogue(), overrides=overrides)
    assert [threshold.text for threshold in experiment.expect.thresholds] == texts
    assert load(dump(experiment), catalogue()) == experiment
