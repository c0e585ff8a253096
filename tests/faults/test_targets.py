"""Whom a target stands for: keywords, regions with their clients, and Maelstrom's stores."""

import pytest

from chaosctl.experiment.values import Range
from tests.faults.fake_run import REGIONS, FakeRun, load_table, parse_table

LED_BY_N1 = {"leaders_newest_first": ["n1"]}


@pytest.mark.parametrize(
    ("target", "system", "outcomes"),
    [
        ("leader", {"leaders_newest_first": ["n2", "n1"]}, {"n2"}),
        ("leaders", {"leaders_newest_first": ["n2", "n1"]}, {"n1 n2"}),
        ("follower", {}, {""}),
        ("follower", {"leaders_newest_first": ["n3"]}, {"n4", "n5"}),
        ("follower", {"leaders_newest_first": ["n3"], "down": {"n4"}}, {"n5"}),
        ("follower", LED_BY_N1 | {"failover_group": ("n1", "n2")}, {"n2"}),
        ("follower", LED_BY_N1 | {"voters": lambda: ("n1", "n4")}, {"n4"}),
        ("follower", LED_BY_N1 | {"nodes": 3, "placement": {}, "voters": lambda: ("n3",)}, {"n2", "n3"}),
        ("standby", {"failover_group": ("n1", "n2")}, {"n2"}),
        ("standby", {"failover_group": ("n1", "n2"), "down": {"n2"}}, {"n1"}),
        (["standby", "us"], REGIONS | {"failover_group": ("n2", "n3")}, {"n2 n3 n4 n5"}),
        (["random", "standby"], {"nodes": 2, "failover_group": ("n1", "n2"), "down": {"n1"}}, {"n1 n2"}),
        ("majority", {"voters": lambda: ("n1", "n2", "n3")}, {"n1 n2", "n1 n3", "n2 n3"}),
        ("minority", {"voters": lambda: ("n1", "n2", "n3")}, {"n1", "n2", "n3"}),
        ("random", {"nodes": 2, "down": {"n1", "n2"}}, {"n1", "n2"}),
    ],
)
def test_keyword_has_exactly_these_outcomes(target, system, outcomes):
    schedule = FakeRun(**system).schedule
    assert {" ".join(schedule.resolve(target)) for _ in range(30)} == outcomes


def test_role_that_is_called_follower_needs_no_leader():
    run = FakeRun({"kind": "pause", "target": "follower"}, placement={"follower": ("n2", "n3")})
    assert run.row("applied").targets == ["n2", "n3"]


def test_nodes_have_no_sides_if_only_clients_are_isolated():
    assert FakeRun({"kind": "partition", "shape": "isolate", "target": "asia"}, **REGIONS).row("applied").groups == []


@pytest.mark.parametrize(("nodes", "phase"), [(1, "never"), (2, "applied")])
def test_ends_may_overlap_if_that_leaves_a_link(nodes, phase):
    assert FakeRun({"kind": "loss", "from": "random", "to": "all"}, nodes=nodes).end().rows[0].phase == phase


@pytest.mark.parametrize(("source", "dropped"), [("standby", "n1>n3"), ("clients", "c1>n3")])
def test_match_follows_a_failover(source, dropped):
    run = FakeRun({"kind": "loss", "match": {"from": source}}, failover_group=("n1", "n2"))
    run.emit("n2", "became_leader")
    assert dropped_links(run, "n1>n3 n2>n3 c1>n3") == dropped


def test_rest_chooses_after_a_random_entry():
    run = FakeRun({"kind": "partition", "groups": [["rest"], [{"random": "all"}]]})
    assert [len(group) for group in run.row("applied").groups] == [4, 1]


def test_each_takes_the_nodes_in_turn():
    run = FakeRun({"kind": "pause", "target": "each", "every": "2s", "duration": "1s", "count": 4}, nodes=3).end()
    assert [node for _, action, node in run.calls if action == "pause"] == ["n1", "n2", "n3", "n1"]


@pytest.mark.parametrize(
    ("kind", "keys"),
    [
        ("pause", 'target = "minority"'),
        ("command", 'target = "minority", start = ["cut"]'),
        ("loss", 'target = "minority"'),
        ("loss", 'from = "minority"'),
        ("loss", 'to = "minority"'),
        ("loss", 'from = ["n1", "leader"]'),
        ("partition", 'shape = "star", target = "minority"'),
        ("partition", 'groups = [["n1", "leader"]]'),
    ],
)
def test_fault_does_not_start_without_its_whole_target(kind, keys):
    assert FakeRun(parse_table(kind, keys), nodes=2).end().history() == [(20, "never")]


@pytest.mark.parametrize(
    ("kind", "keys", "dropped", "delivered"),
    [
        ("loss", 'from = "eu"', "n1>n3 c2>n3", "n3>n1 c3>n1 c9>n1 lin-kv>n1"),
        ("loss", 'to = ["eu", "asia"]', "n3>c9 n3>c1", "c9>n3 n1>c3"),
        ("loss", 'target = "asia"', "c9>n1 n1>c9", "c1>n1 n1>n3"),
        ("loss", 'from = "n1"', "n1>n2", "c1>n2"),
        ("partition", 'shape = "isolate", target = "eu"', "n1>n3 c1>n3 c9>n1", "n1>n2 c1>n2 c9>n3"),
        ("partition", 'shape = "isolate", target = ["eu", "n3"]', "n1>n3 n3>n4", "n1>n2 n4>n5"),
        ("partition", 'shape = "isolate", target = "asia"', "c9>n1 n3>c9", "n1>n3"),
        ("partition", 'groups = [["n1", "asia"]]', "c9>n2", "c9>n1"),
        ("partition", 'groups = [["n1", "n2", "n3"], ["rest"]]', "c9>n1", "c9>n4"),
        ("partition", 'groups = [["n1", "n2"], ["n3", "n4", "n5"]]', "c9>n1", "c9>n3"),
        ("partition", 'groups = [["n1", "n2"], ["us"]]', "c9>n1 c9>n3", "c1>n2"),
        ("partition", 'shape = "one-way", from = "asia"', "c9>n1", "n1>c9 n1>n3"),
        ("partition", 'shape = "one-way", from = "eu"', "n1>c9 n1>n3", "c9>n1 c9>n3"),
        ("partition", 'shape = "one-way", from = "all", to = "n1"', "c9>n1", "n2>c9"),
        ("partition", 'shape = "one-way", to = ["asia", "n1"]', "n2>c9 n2>n1", "c9>n1"),
        ("partition", 'shape = "link", from = "eu", to = "asia"', "c9>n1 n2>c9", "c9>n3"),
    ],
)
def test_region_takes_its_clients_with_it(kind, keys, dropped, delivered):
    run = FakeRun(parse_table(kind, keys), **REGIONS)
    assert dropped_links(run, f"{dropped} {delivered}") == dropped


@pytest.mark.parametrize(
    ("groups", "dropped", "delivered"),
    [
        ([["n1", "n2"]], "n1>lin-kv", "n3>lin-kv lin-kv>n1 n1>n2"),
        ([["n1", "n2", "n3"]], "n4>lin-kv", "n1>lin-kv"),
        ([["n1", "lin-kv"]], "n2>lin-kv", "n1>lin-kv"),
    ],
)
def test_store_stays_with_the_largest_group_unless_it_is_named(groups, dropped, delivered):
    assert dropped_links(FakeRun({"kind": "partition", "groups": groups}), f"{dropped} {delivered}") == dropped


@pytest.mark.parametrize(
    ("kind", "keys", "changes"),
    [
        ("pause", 'target = "manager", duration = "9s"', 'target = ["n1"], duration = "2s"'),
        ("crash", 'target = "leader", restart_after = "9s"', 'restart_after = "2s"'),
        ("loss", 'target = ["eu", "n3"]', ""),
        ("loss", 'from = "manager"', 'from = ["n1"]'),
        ("partition", 'shape = "one-way", from = "manager", to.random = "n2"', 'from = ["n1"], to = ["n2"]'),
        ("partition", 'groups = [["acceptor"]]', 'groups = [["n3", "n4", "n5"], ["n1", "n2"]]'),
        ("partition", 'groups = [["eu"], ["rest"]]', ""),
        ("partition", 'shape = "isolate", target = "manager"', 'target = ["n1"]'),
    ],
)
def test_shrinking_writes_down_nodes_and_lengths_but_keeps_leaders_and_regions(kind, keys, changes):
    table = parse_table(kind, keys)
    run = FakeRun(table, **REGIONS, **LED_BY_N1)
    row = run.row("applied")
    assert row.fault.fixed_to(row, Range(2, 2), run.control.regions) == load_table(**table | parse_table(kind, changes))


def dropped_links(run: FakeRun, links: str) -> str:
    """Send a message over each link in a text such as "n1>n2 c1>n3", and return the links that dropped it."""
    return " ".join(link for link in links.split() if run.send(*link.split(">")).dropped)
