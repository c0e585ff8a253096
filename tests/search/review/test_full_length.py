"""A projected cell agrees with a simulation of its full length, and with the arithmetic of a majority."""

from copy import deepcopy
from itertools import product

import pytest

from chaosctl.experiment.toml.dump import dump_tables
from chaosctl.experiment.values import parse_duration
from chaosctl.recording.calls import workload_calls
from chaosctl.search.review.document import LOSS_TIME
from chaosctl.search.review.year import YEAR_S
from tests.search.review.reviews import HOT, RAFT, cell_of, crash, isolation, link_cut, pair, review_of, shop

pytestmark = [pytest.mark.conformance, pytest.mark.usefixtures("without_workers")]

START_S = 45
"""When the fault begins in a full run. It is above every lag here."""

CELLS = {
    "hot-link-cut": (HOT, link_cut("3m")),
    "long-timeout": (pair(failover="automatic", failure_timeout="30s"), crash("leader", "3m")),
    "cold": (pair("80s", mode="asynchronous", lag="40s"), crash("leader", "2m")),
    "backup-dropped": (pair("1m"), crash("n2", "2m")),
    "raft-link-cut": (RAFT, link_cut("2m")),
    "raft-region-lost": (RAFT, crash("east", "3m")),
    "raft-partial-outage": (RAFT, isolation("n1", "2m")),
    "xa": (shop("two-phase-commit"), crash("hub", "2m") | {"when": {"event": "prepared"}}),
    "tcc": (shop("tcc"), crash("stock", "1m") | {"when": {"event": "prepared", "node": "stock"}}),
    "message": (shop("transactional-message"), crash("payment", "1m")),
}


def full_length_toml(design, fault, command):
    data = deepcopy(design)
    data["duration"] = f"{START_S + parse_duration(fault['duration']) + 5}s"
    data["faults"] = [fault | {"at": f"{START_S}s"}]
    if delay := data["system"].pop("operator_delay", None):
        target = {"promote": "standby", "drop-backup": "n1"}[command]
        at = f"{START_S + parse_duration(delay)}s"
        data["faults"].append({"kind": "operator", "command": command, "target": target, "at": at})
    return dump_tables(data)


def failed_requests(run):
    return sum(not call.is_in_time for call in workload_calls(run.finished.recording))


@pytest.mark.parametrize(("design", "fault"), CELLS.values(), ids=CELLS)
def test_cell_agrees_with_its_full_length(design, fault, simulate):
    cell = cell_of(design, fault)
    run = simulate(full_length_toml(design, fault, cell["operator_command"]), seed=0)
    assert cell["is_projected"]
    assert set(cell["failed_checks"]) == run.violated

    for harm in cell["harms"]:
        if harm["name"] == LOSS_TIME:
            continue
        values = run.finished.metrics.values_of(harm["name"])
        ends = [each.ends for each in values if each.phase == "all" and not (each.side or each.node or each.f)]
        assert harm["seconds"]["low"] <= max(high for _low, high in ends), harm
        assert harm["seconds"]["high"] >= max(low for low, _high in ends), harm

    rate = design["workload"]["rate"]
    assert cell["bad_minutes"]["low"] * 60 * rate == pytest.approx(failed_requests(run), rel=1 / 3, abs=rate)
    lost = run.finished.metrics.find("lost-writes")
    assert cell["lost_writes"]["low"] == pytest.approx(lost.value if lost else 0, rel=1 / 3)


def test_majority_of_three_fails_only_while_two_nodes_are_down(simulate):
    """If each node is down for a ratio p of the time, and independently, a majority is for 3p² - 2p³."""
    design = {"system": {"pattern": "raft", "nodes": 3}, "workload": {"rate": 10}}
    nodes = ("n1", "n2", "n3")
    document = review_of({"raft": design}, {node: crash(node, "4h") for node in nodes})
    [row] = document["designs"]
    assert row["verdict"] == "pass"
    assert row["year"]["bad_minutes"]["high"] < 0.1
    # The time that the table leaves out also counts two faults of the same node, so it is half as much again.
    p = 2 * 4 * 3600 / YEAR_S
    assert document["two_faults_s"] / YEAR_S == pytest.approx(1.5 * (3 * p**2 - 2 * p**3), rel=0.01)

    # Each node throws a die with three sides, and each of the 27 results lasts for 10 s.
    p = 1 / 3
    faults = []
    for number, dice in enumerate(product(range(3), repeat=3)):
        if down := [node for node, die in zip(nodes, dice, strict=True) if die == 0]:
            faults.append(crash(down, "9.9s") | {"at": f"{2 + 10 * number}s"})
    run = simulate(dump_tables(design | {"duration": "272s", "faults": faults}), seed=0)
    assert failed_requests(run) / (270 * 10) == pytest.approx(3 * p**2 - 2 * p**3, rel=0.15)

    cell = cell_of(design, crash(["n1", "n2"], "4h"))
    assert cell["bad_minutes"]["low"] == pytest.approx(240, rel=0.01)
