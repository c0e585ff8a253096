"""One node is a row of any review: it is its own leader, and a fault for what it lacks does not touch it."""

from pathlib import Path

import pytest

from chaosctl.experiment.review import load_review
from chaosctl.experiment.toml.dump import dump_tables
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput
from tests.search.review.reviews import crash, harm_of, isolation, link_cut, review_of

ONE = {"system": {"pattern": "single", "nodes": 1}}

STORE = {
    "system": {"nodes": 2, "operator_delay": "15m", "options": {"heartbeat_interval": "1s"}},
    "workload": {"regions": ["east", "west"]},
    "network": {
        "regions": {"east": ["n1"], "west": ["n2"]},
        "round_trips": {"east": {"west": "30ms"}},
        "links": [{"from": "n1", "to": "n2", "latency": "20ms"}],
    },
    "designs": {"one": ONE, "pair": {"system": {"pattern": "primary-backup"}}},
}
LOCAL_STORE = STORE | {"workload": {"regions": ["east"]}}
SHOP = {
    "system": {"nodes": ["hub", "order", "stock", "payment"], "options": {"items": 2, "customers": 2}},
    "workload": {"kind": "order"},
    "designs": {"one": ONE, "xa": {"system": {"pattern": "two-phase-commit"}}},
}
ALONE = {"designs": {"one": ONE}}


def delay(**keys):
    return {"kind": "delay", "amount": "100ms", "duration": "1m", **keys}


def partition(**keys):
    return {"kind": "partition", "duration": "1m", **keys}


def load(tables, fault):
    Path("review.toml").write_text(dump_tables({"faults": [{"name": "fault", "per_year": 1, **fault}], **tables}))
    return load_review("review.toml", catalogue())


@pytest.mark.rows(quick=6)
@pytest.mark.parametrize(
    ("tables", "fault", "hit"),
    [
        (STORE, crash("leader", "1m"), {"target": ["n1"]}),
        (STORE, crash("primary", "1m"), {"target": ["n1"]}),
        (STORE, crash(["follower", {"random": "east"}], "1m"), {"target": ["n1"]}),
        (STORE, crash("follower", "1m"), None),
        (STORE, crash("backup", "1m"), None),
        (STORE, crash("n2", "1m"), None),
        (STORE, crash("west", "1m"), None),
        (STORE, link_cut("1m"), {"from": ["east"], "to": ["west"]}),
        (STORE, isolation("leader", "1m"), {"groups": [["west"]]}),
        (STORE, isolation("follower", "1m"), None),
        (STORE, partition(groups=[["east"], ["west"]]), {"groups": [["west"]]}),
        (STORE, partition(shape="one-way", **{"from": "leader"}), {"from": ["n1"], "to": ["west"]}),
        (STORE, partition(shape="link", **{"from": "leader", "to": "follower"}), None),
        (STORE, delay(**{"from": "leader", "to": "follower"}), None),
        (STORE, delay(message="replicate"), None),
        (STORE, delay(target="west"), {"target": ["west"]}),
        (LOCAL_STORE, link_cut("1m"), None),
        (LOCAL_STORE, isolation("leader", "1m"), None),
        (LOCAL_STORE, delay(**{"from": "east", "to": "west"}), None),
        (SHOP, crash("stock", "1m"), {"target": ["n1"]}),
        (SHOP, crash({"random": "participant"}, "1m"), {"target": ["n1"]}),
        (SHOP, crash("stock", "1m") | {"when": {"message": "vote"}}, {"target": ["n1"], "when": None}),
        (SHOP, {"kind": "stall", "duration": "1m", "when": {"failpoint": "transaction-manager.decision:pre"}}, None),
        (SHOP, crash("hub", "1m"), None),
        (SHOP, crash("coordinator", "1m"), None),
        (ALONE, crash("leader", "1m"), {"target": ["n1"]}),
        (ALONE, crash("follower", "1m"), None),
    ],
)
def test_a_fault_hits_the_node_or_its_clients_unless_it_is_for_something_else(tables, fault, hit):
    review = load(tables, fault)

    keys = review.designs[0].fault_keys(review.faults[0])

    assert (keys and {key: keys.get(key) for key in hit}) == hit


@pytest.mark.parametrize("tables", [STORE, ALONE])
@pytest.mark.parametrize(
    "fault", [crash("folower", "1m"), isolation("folower", "1m"), delay(**{"from": "n1", "to": "folower"})]
)
def test_a_target_that_no_design_has_is_refused(tables, fault):
    with pytest.raises(BadInput, match="folower"):
        load(tables, fault)


def test_an_operator_of_its_own_is_refused_because_it_has_no_effect():
    one = {"system": ONE["system"] | {"operator_delay": "1m"}}

    with pytest.raises(BadInput, match="operator_delay"):
        load(STORE | {"designs": STORE["designs"] | {"one": one}}, crash("leader", "1m"))


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["key-value", "bank"])
def test_it_is_down_for_as_long_as_its_node_and_gets_a_tick_for_a_follower(kind):
    one = ONE | {"workload": {"kind": kind, "rate": 10}}
    faults = {"leader": crash("leader", "30m"), "follower": crash("follower", "30m")}

    [row] = review_of({"one": one}, faults, ["downtime < 50ms"])["designs"]  # Below the time between requests.

    leader, follower = row["cells"]
    assert (leader["verdict"], follower["verdict"]) == ("fail", "pass")
    assert harm_of(leader)["seconds"]["low"] == pytest.approx(1800, abs=2)
    assert harm_of(follower)["seconds"]["high"] == follower["bad_minutes"]["high"] == 0
