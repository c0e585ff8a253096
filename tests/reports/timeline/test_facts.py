"""The timeline of facts: every line is true, and no fault, leader or loss is missing.

`Files` recomputes the lines from the folder of a run with nothing but `json`. It compares times, names and numbers,
and no sentences. The other tests build recordings by hand, with times in milliseconds, for what the built-in
experiments do not show.
"""

import json
import random
import re

import pytest

from chaosctl.cli.running import run_one
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.timeline.facts import MAX_FACTS, facts_of
from tests.analysis.metrics.run_builder import MS, RunBuilder
from tests.conftest import plan_of, text_of
from tests.reports.printed import range_of, report_of
from tests.reports.run_files import BUILT_IN, Files
from tests.reports.steady_load import PASS, REFUSED, add_workload
from tests.services.backends.conftest import need

SAMPLE = ("raft-election/leader-crash", "split-brain/no-quorum", "two-phase-commit/log-after-send")

NUMBER = r"(?<![\w.-])\d+(?:\.\d+)?"
"""Matches a number, but not the digits of a name."""

LENGTH = rf"((?:[<≥] )?{NUMBER}(?:–{NUMBER})?) s\b"

EVENTS = {"exit": "exited", "again": "started", "discard": "discarded"}
"""The event behind a line that only says what one node did, by the term in that line."""


def check_every_line(folder):
    """Strike out each line that the files demand. None may be missing, and the files must confirm the others."""
    files = Files(folder)
    facts = facts_of(read_run(folder))
    assert [fact.time_ns for fact in facts] == sorted(fact.time_ns for fact in facts)

    others = list(facts)
    for time, fields, pattern in files.expected_lines():
        candidates = [fact for fact in others if fact.time_ns == time and fields.items() <= fact._asdict().items()]
        matching = [fact for fact in candidates if re.search(pattern, fact.text)]
        assert matching, f"no line at {time} has {fields} and {pattern}"
        others.remove(matching[0])
        files.check_leaders(time, re.findall(r"(\w+) \(leader\)", matching[0].text))
    for fact in others:
        assert fact.kind == "event", f"the files have no such fault or leader: {fact}"
        check_values(files, fact)

    outages = json.loads((folder / "metrics.json").read_text()).get("downtime", {"values": []})["values"]
    longest_s = max((value["value"] for value in outages if not value["node"]), default=0)
    assert longest_s < 0.1 or any(length_of_outage(fact) or " % " in fact.text for fact in facts)
    return facts


def check_values(files, fact):
    """Recount the names and numbers of a line. One term in it says what they stand for."""
    time, text = fact.time_ns, fact.text
    names = files.names_in(text)
    numbers = [float(number) for number in re.findall(NUMBER, text)]
    f = next(iter(re.findall(r'"(.+)"', text)), None)
    if "outage" in text:
        files.check_outage(time, f, names, length_of_outage(fact))
    elif " % " in text:
        files.check_share(time, numbers[-1] * 1e9, f, names, numbers[0])
    elif "overload" in text:
        files.check_overload(time, numbers[0] * 1e9, names[0])
    elif ballot := re.match(r"ballot (\d+)\.(\S+)", text):
        files.check_choice(time, [int(ballot[1]), ballot[2]], numbers[-1], names[1:])
    elif re.search("added|removed", text):
        check_change_of_members(files, fact, *names)
    elif term := re.search("|".join(EVENTS), text):
        assert (time, names[0], EVENTS[term[0]]) in [(row["time"], row["node"], row["event"]) for row in files.events]
    elif "lost" in text:
        files.check_lost_writes(time, numbers[0])
    else:
        assert re.search(f"leader.* {LENGTH}", text), f"nothing recounts {fact}"
        files.check_leaders(time, names)


def check_change_of_members(files, fact, node, *members):
    if fact.nodes:
        commits = [row for row in files.events if row["event"] == "members_committed" and row["time"] == fact.time_ns]
        assert list(members) in [row["fields"]["members"] for row in commits]
    else:
        assert node in [row["fields"]["subject"] for row in files.events if row["event"] == "change_stalled"]


def length_of_outage(fact):
    """Return a text such as "0.98–1.03", or None unless this is the start of an outage."""
    match = re.search(LENGTH, fact.text)
    return match[1] if match and "outage" in fact.text else None


def simulate_into(folder, experiment, overrides=()):
    return run_one(plan_of(text_of(experiment), overrides=list(overrides)), folder, simulate=True).folder


@pytest.mark.thorough
@pytest.mark.rows(ci={"name": SAMPLE})
@pytest.mark.parametrize("name", BUILT_IN)
def test_every_line_follows_from_the_files(shipped):
    check_every_line(shipped.folder)


@pytest.mark.conformance
@pytest.mark.processes
def test_every_line_follows_from_the_files_of_a_run_with_servers(on_processes):
    need("postgresql")
    check_every_line(on_processes("two-phase-commit/postgresql-server-crash").finished.folder)


@pytest.mark.conformance
def test_node_that_a_disk_error_ends_is_listed(tmp_path):
    fault = 'faults=[{kind="disk", mode="fsync-error", target="leader", at="1s", duration="500ms"}]'
    folder = simulate_into(tmp_path, "raft/crash", [fault, "expect.thresholds=[]"])
    exits_ns = {fact.time_ns for fact in check_every_line(folder) if "exit" in fact.text}
    assert exits_ns == {row["time"] for row in Files(folder).events if row["event"] == "exited"} != set()


@pytest.mark.conformance
def test_loss_of_the_network_is_listed(tmp_path):
    facts = check_every_line(simulate_into(tmp_path, "raft-election/leader-crash", ["network.loss=0.05"]))
    assert any("[network]" in fact.text for fact in facts)


def lines_of(run):
    return [f"{time_ns // MS} {text}" for time_ns, text, *_ in facts_of(run)]


def outage_from(run, start_ms):
    """Return the line of the outage that begins at this time, and the bounds of its length."""
    [fact] = [fact for fact in facts_of(run) if fact.time_ns // MS == start_ms and length_of_outage(fact)]
    return fact.text, *range_of(length_of_outage(fact))


def recoveries_of(run):
    return [(fact.time_ns // MS, *fact.nodes) for fact in facts_of(run) if fact.kind == "recovery"]


@pytest.mark.thorough
def test_outage_of_one_operation_on_one_side_names_both(store):
    builder = add_workload(RunBuilder()).fault(1000, 2000, "partition", groups=[["n1", "n2"], ["n3"]])
    for at_ms in range(0, 3000, 100):
        builder.call(at_ms, 2, REFUSED if 1000 <= at_ms < 2000 else "ok", node="n3", f="write")
        builder.call(at_ms, 2, node="n3")
    line, low_s, high_s = outage_from(store(builder, PASS), 1000)
    assert {'"write"', "n3"} <= set(line.split())
    assert low_s <= 1 <= high_s


def test_pause_between_two_failures_is_not_told_as_an_outage(store):
    builder = RunBuilder().fault(1000, 3000, "crash", targets=["n1"])
    builder.call(100, 2).call(1100, 2, REFUSED).call(2900, 2, REFUSED).call(5000, 2)
    assert lines_of(store(builder, PASS))[1:-1] == []


def degraded(fails):
    """Return a run with an operation every 20 ms, and a crash of n1 from 1000 to 2500 ms."""
    builder = RunBuilder().fault(1000, 2500, "crash", targets=["n1"])
    for at_ms in range(0, 3000, 20):
        builder.call(at_ms, 2, "fail" if fails(at_ms) else "ok")
    return builder


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("seed", range(10))
def test_chance_streaks_are_told_as_one_degraded_period(store, seed):
    failing = set(random.Random(seed).sample(range(1000, 2500, 20), 45))  # Of 75.
    _crash, period, _restart = lines_of(store(degraded(failing.__contains__), PASS))
    assert period.startswith("1000 40 % ")


def test_without_a_rate_a_share_of_time_is_not_told_as_one_of_operations(store):
    builder = RunBuilder(is_closed_loop=True).call(0, 10).fault(1000, 2000)
    for at_ms in range(1000, 2000, 100):
        builder.call(at_ms, 10).call(at_ms + 10, 90, "fail")
    run = store(builder, PASS)
    assert any(re.fullmatch(r"1000 50 %\D+2.000 s", line) for line in lines_of(run))
    assert run.metrics.find("availability", phase="faults").value == pytest.approx(0.1)


def test_outage_before_a_degraded_period_does_not_end_with_served_again(store):
    builder = degraded(lambda at_ms: 1000 <= at_ms < 1500 or (1500 <= at_ms < 2500 and at_ms % 100 == 60))
    run = store(builder, PASS)
    _line, low_s, high_s = outage_from(run, 1000)
    assert low_s <= 0.5 <= high_s
    assert lines_of(run)[2].startswith("1500 80 % ")


@pytest.mark.thorough
def test_outage_that_starts_at_the_end_of_a_degraded_period_is_no_chance(store):
    builder = degraded(lambda at_ms: 2480 <= at_ms < 2900 or (1000 <= at_ms < 2480 and at_ms % 100 == 20))
    _line, low_s, high_s = outage_from(store(builder, PASS), 2480)
    assert low_s <= 0.42 <= high_s


def test_node_restarts_only_after_its_last_crash(store):
    builder = RunBuilder().fault(1000, 3000, targets=["n1"]).fault(1500, 2000, targets=["n1", "n2"])
    builder.recording.faults.sort(key=lambda row: row.time)
    assert recoveries_of(store(builder, PASS)) == [(2000, "n2"), (3000, "n1")]


@pytest.mark.parametrize(("answer", "had_two_leaders"), [("stepped_down", False), ("leader_confirmed", True)])
def test_unreachable_leader_needs_later_confirmation(store, answer, had_two_leaders):
    builder = RunBuilder().event(1, "n3", "became_leader", term=1).event(1100, "n3", "leader_silent", term=1)
    run = store(builder.event(1220, "n1", "became_leader", term=2).event(2010, "n3", answer, term=1), PASS)
    assert any(line.startswith("1100 n3 ") for line in lines_of(run)) != had_two_leaders
    assert any(row.value for row in run.metrics["dual-leader-time"].values) == had_two_leaders


@pytest.mark.thorough
def test_only_the_whole_report_has_all_of_many_faults(store):
    builder = RunBuilder()
    for at_ms in range(0, 6000, 20):
        builder.fault(at_ms, at_ms + 10, targets=["n1"])
    run = store(builder, PASS)

    restart = next(fact.text for fact in facts_of(run) if fact.kind == "recovery")
    assert report_of(run).count(restart) < MAX_FACTS
    assert report_of(run, "--all").count(restart) == 300


def test_a_one_way_partition_of_two_nodes_has_a_direction(store):
    builder = RunBuilder(nodes=2).fault(0, 100, "partition", cuts=[["n1", "n2"]], keys={"shape": "one-way"})
    assert facts_of(store(builder, PASS))[0].text == "a one-way partition blocks all messages from n1 to n2"


@pytest.mark.thorough
def test_a_node_with_a_head_start_resumes_before_its_fault_ends(tmp_path):
    pause = 'faults=[{ kind = "pause", target = "n1", at = "500ms", duration = "1s", head_start = "300ms" }]'
    saved = run_one(plan_of(text_of(SAMPLE[0]), overrides=[pause]), tmp_path, simulate=True)
    run = read_run(saved.folder)
    assert recoveries_of(run) == [(1200, "n1")]
    assert any(re.match(r"1500 .*\bn1\b", line) for line in lines_of(run))


@pytest.mark.conformance
@pytest.mark.parametrize("seed", [1, 3])
def test_without_a_rate_a_client_that_hangs_shows_as_an_outage_of_its_node(simulated, seed):
    run = simulated(f"""
        seed = {seed}
        duration = "2500ms"
        grace = "100ms"
        system.pattern = "raft"
        workload = {{ clients = 3, timeout = "500ms", sticky = true }}
        faults = [{{ kind = "crash", target = "n3", at = "1s", restart_after = "1s" }}]
    """)
    [fact] = [fact for fact in facts_of(run) if length_of_outage(fact)]
    assert "n3" in fact.text
    assert 0.5 < range_of(length_of_outage(fact))[0] < 2
    assert fact.time_ns == pytest.approx(1000 * MS, abs=20 * MS)
