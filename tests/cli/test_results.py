"""The sentences of docs/guide/ follow from its tables and outputs, and the numbers agree with arithmetic.

These tests only read the guide. test_docs.py checks that its tables are what their commands print. A table is found by
a part of its command, such as "cap/{" for `chaosctl compare experiments/cap/{multi-paxos,...}.toml`. It has one column
for each compared experiment. The times and counts that the tests calculate with are the settings of these experiments.
"""

import re
import tomllib
from itertools import count
from math import exp, factorial
from pathlib import Path
from statistics import mean

import pytest

from chaosctl.experiment.library import built_in_names, find_experiment
from chaosctl.patterns.composite.leader_workers.protocol import LeaderWorkersOptions
from scripts.draw_report import PICTURES
from scripts.write_tables import CONSOLE, CRASHES, MORE_TABLES, TABLE, arguments

CHAPTERS = sorted((Path(__file__).parents[2] / "docs" / "guide").glob("[a-z]*.md"))
GUIDE = "".join(chapter.read_text("utf-8") for chapter in (*CHAPTERS, MORE_TABLES))
QUANTITY = re.compile(r"(?<![\w./])(\d+(?:\.\d+)?) ?(ms|s|%|/s|)(?!\w)")
NOT_PROSE = re.compile(
    r"^```.*?^```|<!-- table.*?<!-- end -->|^    [^\n]*|`[^`]+`|\]\([^)]+\)|^\d\. ", re.DOTALL | re.MULTILINE
)


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("chapter", CHAPTERS, ids=lambda chapter: chapter.stem)
def test_each_number_in_the_text_is_a_result_or_a_setting_of_its_section(chapter):
    for section in chapter.read_text("utf-8").split("\n## "):
        title = section.partition("\n")[0]
        sources = [block["written"] for kind in (TABLE, CRASHES, CONSOLE) for block in kind.finditer(section)]
        for command in re.findall(r"^(?:    |\$ )(chaosctl .+)", section, re.MULTILINE):
            sources += [settings_of(word) for word in arguments(command) if "/" in word]
        sources.append(calculated_numbers().get(title, ""))
        assert quantities(NOT_PROSE.sub("", section)) <= quantities("\n".join(sources)), title


@pytest.mark.thorough
def test_each_picture_is_drawn_from_the_command_above_it():
    shown = re.findall(r"^    (chaosctl .+)\n(?:    .+\n)?\n!\[.+/(.+)\.png\)", GUIDE, re.MULTILINE)
    named = {picture: [word for word in arguments(command) if "/" in word] for command, picture in shown}
    drawn = {picture: experiments for picture, (experiments, _) in PICTURES.items()}
    del drawn["report"]  # The README shows it.
    assert named == drawn


def test_tables_have_ten_seeds_unless_little_is_left_to_chance():
    """Ten seeds that do not overlap are significant even among two thousand tests: 4 / C(20, 10) < 0.05 / 2000."""
    scripted_or_always_busy = ("paxos/{", "capacity/{no-retries", "capacity/leader-limit", "leader-workers/bottleneck")
    for table in TABLE.finditer(GUIDE):
        assert any(word in table["command"] for word in ("--seeds 10 ", *scripted_or_always_busy)), table["command"]


def test_the_experiments_that_the_text_names_exist():
    assert set() < set(re.findall(r"`([\w-]+/[\w-]+)`", GUIDE)) <= set(built_in_names())


def quantities(text: str) -> set[tuple[float, str]]:
    """Return the numbers of a text with their units. All times are in ms."""
    text = re.sub(r"rate ?= ?(\d+)", r"\1/s", text)
    return {
        (round(1000 * float(number), 3), "ms") if unit == "s" else (float(number), unit)
        for number, unit in QUANTITY.findall(text)
    }


def settings_of(experiment: str) -> str:
    """Return the file of an experiment without its description, which is only more prose."""
    return re.sub(r'""".*?"""', "", find_experiment(experiment).read_text("utf-8"), flags=re.DOTALL)


def calculated_numbers() -> dict[str, str]:
    """Return the numbers that stand in no table and no file, by the title of their section."""
    defaults = LeaderWorkersOptions()
    crash, promotion = tomllib.loads(find_experiment("leader-workers/hot-manual").read_text("utf-8"))["faults"]
    [(crash_ms, _)], [(promotion_ms, _)] = quantities(crash["at"]), quantities(promotion["at"])
    standby = f"{defaults.failure_timeout} s, {defaults.startup_time} s, {promotion_ms - crash_ms} ms"
    queue = f"{1000 / (5 + 5)}/s, {md1_latency_ms(0.8, 0.95)} ms, {md1_latency_ms(0.9, 0.95)} ms"
    return {
        "What each standby saves, and what it costs": standby,
        "Latency rises long before a server is saturated": queue,
        "The highest rate that meets a latency goal": f"{md1_highest_rate(p95_ms=50)}/s",
    }


def read_table(command: str) -> dict[str, list[float | str]]:
    """Return the rows of the first table whose command line contains `command`.

    The row `| latency | 7 ms | - |` becomes `{"latency": [7.0, "-"]}`. The spread below it becomes the two rows
    "latency, lowest" and "latency, highest".
    """
    markdown = next(table["written"] for table in TABLE.finditer(GUIDE) if command in table["command"])
    _header, _alignment, *lines = markdown.splitlines()

    rows = {}
    for line in lines:
        label, *cells = line.strip("| ").split(" | ")
        if label == "... min to max":
            above = next(reversed(rows))
            rows[f"{above}, lowest"] = [parse_cell(cell.split(" .. ")[0]) for cell in cells]
            rows[f"{above}, highest"] = [parse_cell(cell.split(" .. ")[-1]) for cell in cells]
        else:
            rows[f"{label}, at least"] = [parse_cell(cell.partition("–")[0]) for cell in cells]
            rows[label] = [parse_cell(cell) for cell in cells]
    return rows


def parse_cell(cell: str) -> float | str:
    """Return a number without its unit, the middle of a range, and other text as it is."""
    number, _, _unit = cell.removesuffix("/s").partition(" ")
    return mean(map(float, number.split("–"))) if number[0].isdigit() else cell


STORES = ("multi-paxos", "quorum-register", "primary-backup", "single", "automatic-failover", "eventual")
"""The columns of the table that compares stores during a partition."""


def store_results(store: str) -> dict[str, float | str]:
    """Return the column of one store, by row label."""
    return {label: cells[STORES.index(store)] for label, cells in read_table("cap/{").items()}


@pytest.mark.parametrize(
    ("store", "majority_percent", "minority_percent"),
    [("multi-paxos", 100, 0), ("quorum-register", 100, 0), ("primary-backup", 0, 0), ("single", 0, 100)],
)
def test_consistent_stores_are_unavailable_on_a_side(store, majority_percent, minority_percent):
    results = store_results(store)
    assert results["verdict"] == "pass"
    assert results["lost writes"] == 0
    assert results["availability, side of three nodes"] == pytest.approx(majority_percent, abs=2)
    assert results["availability, side of two nodes"] == pytest.approx(minority_percent, abs=2)


def test_no_store_is_both_consistent_and_available():
    assert len(read_table("cap/{")["verdict"]) == len(STORES)
    for store in ("automatic-failover", "eventual"):
        assert store_results(store)["verdict"] == "fail"
        assert store_results(store)["lost writes"] > 0

    eventual = store_results("eventual")
    assert eventual["availability, side of three nodes"] == 100
    assert eventual["availability, side of two nodes"] == 100
    assert eventual["stale reads"] > 0


def test_replicas_need_ten_times_the_messages_and_answer_later():
    paxos = store_results("multi-paxos")
    single = store_results("single")
    assert paxos["messages per operation"] == pytest.approx(10 * single["messages per operation"], rel=0.2)
    assert paxos["steady-state latency, median"] > single["steady-state latency, median"]


def test_a_majority_loses_nothing_and_equal_halves_stop():
    rows = read_table("split-brain/{")
    both_serve, minority_refuses, halves_refuse = rows["lost account entries"]
    assert both_serve > 0
    assert minority_refuses == halves_refuse == 0
    assert rows["availability, sides of two nodes"] == pytest.approx([100, 0, 0], abs=2)
    election_s = 0.12 + 0.06  # `failure_timeout` and `response_timeout`.
    outages_s = rows["outage, side of three nodes, at least"]
    assert all(election_s < outage_s < election_s + 0.06 for outage_s in outages_s[:2])


def test_the_timeout_is_most_of_every_election():
    rows = read_table("failover/{")
    timeout_s = 0.2
    heartbeat_s = 0.02
    failovers_s = rows["failover time"]
    assert min(failovers_s) >= timeout_s - heartbeat_s
    assert max(failovers_s) < 0.3

    assert all(0.2 <= outage_s <= 0.25 for outage_s in rows["downtime"])
    assert max(rows["downtime, lowest"]) < min(rows["downtime, highest"])

    # The fault lasts 1 s. After the failover, all clients are served.
    expected_percent = [100 * (1 - failover_s) for failover_s in failovers_s]
    assert rows["availability during the fault"] == pytest.approx(expected_percent, abs=3)


def test_a_hot_standby_saves_the_start_and_pays_for_every_task():
    rows = read_table("leader-workers/{")
    restart_s = 1.5
    manual_s = 0.8
    automatic_s = 0.25
    cold_start_s = 0.2 + 60 * 0.0001
    expected_s = [restart_s, manual_s, automatic_s, manual_s + cold_start_s, automatic_s + cold_start_s]
    assert rows["failover time"] == pytest.approx(expected_s, abs=0.06)
    assert rows["downtime"] == pytest.approx(expected_s, abs=0.09)

    without_standby, *_ = rows["availability during the fault"]
    assert without_standby == 0

    for cost in ("fsyncs per operation", "steady-state latency, median"):
        _, hot_manual, hot_automatic, cold_manual, cold_automatic = rows[cost]
        assert min(hot_manual, hot_automatic) > max(cold_manual, cold_automatic)


def test_workers_help_until_the_leader_is_the_limit():
    worker_s_per_task = 0.02
    leader_s_per_task = 0.002
    limits = [min(workers / worker_s_per_task, 1 / leader_s_per_task) for workers in (2, 4, 16, 32)]
    assert read_table("leader-workers/bottleneck")["operations per second"] == pytest.approx(limits, rel=0.03)


def test_separate_services_limit_a_crash_and_replicas_replace_the_crashed_part():
    rows = read_table("base/{monolith")
    together, split, replicated = rows["availability during the fault"]
    assert 0 == together < split < replicated == 100

    _, split_messages, replicated_messages = rows["messages per operation"]
    assert replicated_messages > split_messages
    assert read_table("base/{microservices")["availability without a storefront"] == pytest.approx([0, 100], abs=1)


def test_message_patterns_need_one_node_and_the_others_two():
    rows = read_table("transfers/participant-crash")
    two_phase_commit, tcc, saga, transactional_message, outbox = rows["availability during the fault"]

    # The crashed node has 8 of the 30 accounts.
    source_is_up = 22 / 30
    destination_is_up = 21 / 29
    for percent in (tcc, saga):
        assert percent == pytest.approx(100 * source_is_up * destination_is_up, abs=5)
    for percent in (transactional_message, outbox):
        assert percent == pytest.approx(100 * source_is_up, abs=5)
    assert 35 < two_phase_commit < min(tcc, saga, transactional_message, outbox)


@pytest.mark.parametrize("cost", ["steady-state latency, median", "fsyncs per transfer"])
def test_an_outbox_costs_least(cost):
    *others, outbox = read_table("transfers/participant-crash")[cost]
    assert outbox < min(others)


def test_two_phase_commit_needs_one_round_more_than_tcc():
    """Each participant gets work, prepare and commit, against try and confirm."""
    rows = read_table("transfers/participant-crash")
    two_phase_commit, tcc, *_ = rows["messages per transfer"]
    assert two_phase_commit / tcc == pytest.approx(3 / 2, rel=0.05)
    two_phase_commit_ms, *others_ms = rows["steady-state latency, median"]
    assert two_phase_commit_ms > max(others_ms)
    two_phase_commit_syncs, tcc_syncs, *_ = rows["fsyncs per transfer"]
    assert tcc_syncs > two_phase_commit_syncs


def test_xa_wins_on_the_fast_network_and_tcc_on_the_slow_one():
    sync_ms = 1
    counts = [(4, 2), (3, 4)]  # The round trips, with that of the client, and the syncs of XA and of TCC.
    expected_ms = [trips * 2 * link_ms + syncs * sync_ms for link_ms in (0.25, 2.5) for trips, syncs in counts]
    assert read_table("network.latency=0.25ms")["latency, median"] == expected_ms


def test_a_crash_shows_half_transfers_without_two_phases_and_a_normal_day_with_an_outbox():
    rows = read_table("fractured-reads")
    whole_run, before = (f"audits that saw a partial transfer, {when}" for when in ("whole run", "before the crash"))
    assert min(rows[whole_run]) > 0
    assert max(rows[f"{whole_run}, highest"][:2]) < min(rows[f"{whole_run}, lowest"][2:])

    *lowest, outbox_lowest = rows[f"{before}, lowest"]
    *highest, _ = rows[f"{before}, highest"]
    *medians, _ = rows[before]
    assert max(lowest) < min(highest)
    assert max(medians) < outbox_lowest


def test_participants_are_in_doubt_until_the_coordinator_is_back():
    rows = read_table("transactions/{")
    assert rows["longest time in doubt"] == pytest.approx([0.5, 0.5, 0, 0], abs=0.02)
    assert rows["availability without the coordinator"] == pytest.approx([0, 0, 0, 100 * 9 / 29], abs=6)


def test_two_phase_commit_is_slow_and_far_slower_with_contention():
    rows = read_table("system.pattern=two-phase-commit,outbox")
    # Transfers are either spread over all accounts, or all use the same two hot accounts.
    spread, hot, outbox_spread, outbox_hot = rows["transfers per second"]
    assert outbox_spread / spread == pytest.approx(2, rel=0.15)
    assert outbox_hot / hot == pytest.approx(7, rel=0.15)

    latency, _, outbox_latency, _ = rows["latency, median"]
    assert latency == pytest.approx(2 * outbox_latency, rel=0.15)
    assert rows["aborted"] == [0] * 4, "the table compares lock timeouts, not patterns"


def test_contention_hardly_slows_tcc():
    spread, hot = read_table("system.pattern=tcc")["transfers per second with TCC"]
    assert hot > 0.8 * spread


def test_one_acceptance_chooses_no_value():
    assert read_table("paxos/{")["verdict"] == ["fail", "pass"]


# Five nodes in three regions. The columns are 5-0-0, 3-1-1 and 2-2-1, and the leader is in us.


@pytest.mark.parametrize(
    ("row", "to_leader_ms"),
    [("median latency in us, with all regions", 2), ("median latency in eu", 80), ("median latency in asia", 150)],
)
def test_latency_is_the_way_to_the_leader_plus_its_way_to_a_majority(row, to_leader_ms):
    for latency_ms, to_majority_ms in zip(read_table("regions/{")[row], (2, 2, 80), strict=True):
        through_follower_ms = latency_ms - to_leader_ms - to_majority_ms
        assert through_follower_ms in (0, 2)


def test_only_a_placement_without_a_majority_in_one_region_survives_its_loss():
    table = read_table("regions/{")
    *dependent_s, spread_s = table["failover time, after the US region fails"]
    assert min(dependent_s) > 10
    # The last heartbeat left up to 0.1 s before the crash. Pre-vote and vote each take a round trip of 0.22 s.
    assert 1 - 0.1 + 2 * 0.22 < spread_s < 2 + 2 * 0.22
    availability = table["availability while the US region is down"]
    # A request may wait for the new leader, at most for the clients' timeout of 1 s.
    assert availability[:2] == [0, 0]
    assert 100 * (1 - spread_s / 10) - 3 < availability[2] < 100 * (1 - (spread_s - 1) / 10)


def md1_latency_ms(load: float, share: float) -> float:
    """Return a percentile of the latency at the server of capacity/load-curve, by Erlang's formula for M/D/1."""

    def share_within(wait: float) -> float:  # In service times.
        terms = ((load * (k - wait)) ** k / factorial(k) * exp(load * (wait - k)) for k in range(int(wait) + 1))
        return (1 - load) * sum(terms)

    wait_ms = next(wait_ms for wait_ms in count() if share_within(wait_ms / 10) >= share)
    return 12 + wait_ms


def test_latency_follows_the_queue_until_the_server_is_overloaded():
    rows = read_table("capacity/load-curve")
    loads = (0.2, 0.5, 0.8, 0.9)
    assert rows["verdict"] == ["pass"] * 4 + ["unknown"]
    assert rows["utilization"] == pytest.approx([20, 50, 80, 90, 100], abs=3)
    for label, share in (("latency, median", 0.5), ("latency, 95th percentile", 0.95)):
        # 30 s have only a few long queues, so these are rough. benchmarks/queueing.py measures for longer.
        assert rows[label][:4] == pytest.approx([md1_latency_ms(load, share) for load in loads], rel=0.25)
    for column in (2, 3):
        lowest_ms, highest_ms = (rows[f"latency, 95th percentile, {end}"][column] for end in ("lowest", "highest"))
        assert lowest_ms < md1_latency_ms(loads[column], 0.95) < highest_ms
    assert rows["availability"] == pytest.approx([100, 100, 100, 100, 100 * 5 / 30], abs=4)


def md1_highest_rate(p95_ms: float) -> int:
    """Return the highest whole rate at which that server keeps its 95th percentile. At 100/s, its load is 1."""
    return next(rate for rate in count(1) if md1_latency_ms((rate + 1) / 100, 0.95) > p95_ms)


def test_the_highest_rate_that_meets_a_latency_goal_is_that_of_the_queue():
    verdicts = dict(zip((50, 60, 65, 70, 80), read_table("capacity/latency-goal")["verdict"], strict=True))
    for rate, verdict in verdicts.items():
        assert (verdict == "pass") == (rate <= md1_highest_rate(p95_ms=50)), rate
    assert int(re.search(r"fail (\d+) of 10", verdicts[70])[1]) > 5


def test_an_election_timeout_must_outlast_a_late_heartbeat_and_fit_twice_into_the_goal():
    rows = read_table("raft-election/jitter")
    for column, timeout_ms in enumerate((50, 100, 200, 400, 1000, 2000)):
        outlasts_late_heartbeat, fits_twice = timeout_ms > 50 + 30, 2 * timeout_ms < 1000
        assert (rows["leader changes, highest"][column] <= 2) == outlasts_late_heartbeat
        assert (rows["failover time, highest"][column] <= 1) == fits_twice
        assert (rows["verdict"][column] == "pass") == (outlasts_late_heartbeat and fits_twice)


def test_the_leader_limits_throughput_by_its_messages():
    limits = [1000 / (3 * nodes - 2 + 1 / nodes) for nodes in (3, 5, 7, 9)]
    throughputs = read_table("capacity/leader-limit")["operations per second"]
    for throughput, limit in zip(throughputs, limits, strict=True):
        assert 0.9 * limit < throughput <= limit
    assert throughputs[-1] < throughputs[0] / 3


def test_only_a_server_without_retries_recovers():
    rows = read_table("capacity/{no-retries")
    assert rows["verdict"] == ["pass", "unknown", "unknown"]
    assert rows["availability before the pause"] == [100, 100, 100]
    assert rows["recovery time, at least"][0] == pytest.approx((200 - 100) / 20, abs=0.6)
    assert all(cell.startswith("≥") for cell in rows["recovery time"][1:])

    after_s = 25 + 2  # With the grace period.
    expected_percent = [100 * (after_s - 5) / after_s, 0, 100 * 4 / after_s]
    assert rows["availability after the pause"] == pytest.approx(expected_percent, abs=2)
