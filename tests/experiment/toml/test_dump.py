"""Experiments and durations survive a round trip through TOML.

The constants are Hypothesis strategies for the parts of a valid file. `EXPERIMENTS` puts them together.

The fixture `catalogue`, in `conftest.py`, has toy patterns and faults.
"""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.experiment.values import MAX_DURATION_S, duration_text, parse_duration, toml_assignments
from tests.experiment.conftest import MINIMAL_EXPERIMENT

DURATIONS = st.sampled_from(["1ns", "35ms", "0.1ms", "1.5s", "7s", "2m", "1h"])
SHORT_DURATIONS = st.sampled_from(["1ms", "10ms", "1.234567s"])
START_TIMES = SHORT_DURATIONS | st.just({"random": ["1ms", "2s"]})
LATENCIES = st.one_of(
    st.fixed_dictionaries({"distribution": st.just("constant"), "mean": SHORT_DURATIONS}),
    st.just({"distribution": "uniform", "min": "1ms", "max": "3ms"}),
    st.just({"distribution": "lognormal", "median": "1ms", "sigma": 0.5}),
    st.just({"distribution": "exponential", "mean": "1ms"}),
)
TRIGGERS = st.sampled_from(
    [
        {"message": "append_entries", "from": "leader", "nth": 3},
        {"event": "became_leader", "probability": 0.25},
        {"failpoint": "n1/voter.vote:pre#1"},
    ]
)
TARGETS = st.sampled_from(["leader", "n1", ["n1", "random"]])
CRASHES = st.fixed_dictionaries(
    {"kind": st.just("crash"), "target": TARGETS},
    optional={
        "at": START_TIMES,
        "when": TRIGGERS,
        "restart_after": SHORT_DURATIONS,
        "disk": st.sampled_from(["keep", "wipe"]),
    },
)
DELAYS = st.fixed_dictionaries(
    {"kind": st.just("delay"), "latency": LATENCIES},
    optional={
        "match": st.just({"from": "n1", "to": "n2", "nth": 2, "count": 1}),
        "every": st.just("1s"),
        "duration": SHORT_DURATIONS,
    },
)
PARTITIONS = st.fixed_dictionaries(
    {"kind": st.just("partition"), "groups": st.just([["leader", "random"], ["rest"]])}, optional={"at": START_TIMES}
)
TOML_VALUES = st.recursive(
    st.booleans()
    | st.integers(-(2**60), 2**60)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=6),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=4), inner, max_size=3),
    max_leaves=6,
)
SCRIPT_STEPS = st.fixed_dictionaries(
    {"node": st.just("n1"), "f": st.just("who-leads"), "at": SHORT_DURATIONS}, optional={"value": TOML_VALUES}
)


def tables_with_some_of(**keys):
    """Return a strategy for tables that have any subset of these keys."""
    return st.fixed_dictionaries({}, optional=keys)


def with_nodes_for_roles(system):
    """If a system places its roles, give it exactly the nodes that they name."""
    if "roles" in system:
        return system | {"nodes": ["n1", "n2"]}
    return system


SYSTEMS = st.fixed_dictionaries(
    {"pattern": st.just("toy-election")},
    optional={
        "nodes": st.sampled_from([5, ["n1", "n2", "node-3"]]),
        "broken": st.just("forgets-votes"),
        "roles": st.just({"voter": ["n1", "n2"]}),
        "options": tables_with_some_of(
            heartbeat_interval=DURATIONS, pauses=st.lists(DURATIONS, max_size=2), mode=st.just("fast")
        ),
    },
).map(with_nodes_for_roles)
LINKS = st.fixed_dictionaries({"from": st.just("n1"), "loss": st.just(0.5)}, optional={"latency": LATENCIES})
THRESHOLDS = st.just([{"metric": "availability", "side": "n1", "min": 0.95}])

EXPERIMENTS = st.fixed_dictionaries(
    {
        "name": st.from_regex(r"[a-z](-?[a-z0-9]){0,4}", fullmatch=True),
        "duration": st.sampled_from(["5s", "2m"]),
        "system": SYSTEMS,
    },
    optional={
        "description": st.text(max_size=20),
        "seed": st.integers(0, 2**63 - 1),
        "grace": DURATIONS,
        "network": tables_with_some_of(latency=LATENCIES, loss=st.floats(0, 1), links=st.lists(LINKS, max_size=2)),
        "disk": st.fixed_dictionaries({"sync": DURATIONS}),
        "workload": tables_with_some_of(clients=st.integers(1, 9), script=st.lists(SCRIPT_STEPS, max_size=2)),
        "faults": st.lists(CRASHES | DELAYS | PARTITIONS, max_size=3),
        "expect": tables_with_some_of(checks=st.just(["progress"]), thresholds=THRESHOLDS),
    },
)


@pytest.mark.conformance
@settings(max_examples=150)
@given(data=EXPERIMENTS)
def test_experiment_round_trips(data, catalogue):
    text = "\n".join(toml_assignments(data))
    experiment = load(text, catalogue)
    assert load(dump(experiment), catalogue) == experiment


def test_dump_includes_overrides(catalogue):
    experiment = load(MINIMAL_EXPERIMENT, catalogue, overrides=["system.options.heartbeat_interval=80ms"])
    assert 'heartbeat_interval = "80ms"' in dump(experiment)


@pytest.mark.thorough
@given(seconds=st.just(0.0) | st.floats(1e-9, MAX_DURATION_S))
def test_duration_round_trips(seconds):
    assert parse_duration(duration_text(seconds)) == seconds


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0.0, "0s"), (0.05, "50ms"), (0.035, "35ms"), (1.5, "1.5s"), (90.0, "1.5m"), (7200.0, "2h"), (1e-9, "1ns")],
)
def test_duration_uses_a_natural_unit(seconds, text):
    assert duration_text(seconds) == text
