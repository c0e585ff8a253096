"""The timeline of facts: every line is true, and no fault, leader or loss is missing.

`Files` recomputes the lines from the folder of a run with nothing but `json`. The other tests build recordings by hand,
with times in milliseconds, for what the built-in experiments do not show.
"""

import json
import random
import re
from collections import Counter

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


def check_every_line(folder):
    """Strike out each line that the files confirm. None may be missing, and none may remain."""
    files = Files(folder)
    facts = [(fact.time_ns, fact.text) for fact in facts_of(read_run(folder))]
    assert [time for time, _ in facts] == sorted(time for time, _ in facts)

    exact = Counter(files.leader_lines() + files.loss_lines())
    assert not exact - Counter(facts)
    lines = [line for line in (Counter(facts) - exact).elements() if not files.confirms_overload(*line)]
    for time, pattern in [*files.fault_patterns(), *files.milestone_patterns()]:
        matching = [line for line in lines if line[0] == time and re.search(pattern, line[1])]
        assert matching, f"no line at {time} has {pattern}"
        lines.remove(matching[0])
        files.check_leaders(time, re.findall(r"(\w+) \(leader\)", matching[0][1]))

    for time, text in lines:
        clients = r'(?:clients|"(.+)" operations)(?: (?:of|at) (.+))?'
        if match := re.fullmatch(f"the outage ends for {clients}", text):
            f, nodes = match.groups()
            files.check_outage(time, f, nodes and re.split(", | and ", nodes), None)
        elif match := re.fullmatch(f"{clients} see an outage of (.+) s", text):
            f, nodes, length = match.groups()
            files.check_outage(time, f, nodes and re.split(", | and ", nodes), length)
        elif match := re.fullmatch(r'(\d+) % of (?:"(.+)" )?operations(?: at (.+))? succeed until (\S+) s', text):
            percent, f, nodes, until = match.groups()
            files.check_share(time, float(until) * 1e9, f, nodes and re.split(", | and ", nodes), int(percent))
        elif match := re.fullmatch("(.+) (exits unexpectedly|starts again)", text):
            event = "exited" if "exits" in text else "started"
            assert (time, match[1], event) in [(row["time"], row["node"], row["event"]) for row in files.events]
        elif match := re.fullmatch(r"ballot (\d+)\.(\S+) chooses value (.+) \(accepted by (.+)\)", text):
            ballot = {"ballot": [int(match[1]), match[2]], "value": int(match[3]), "slot": 0}
            rows = [row for row in files.events if row["event"] == "accepted" and row["fields"] == ballot]
            assert set(match[4].split(", ")) <= {row["node"] for row in rows if row["time"] <= time}
            assert len({row["node"] for row in rows if row["time"] < time}) < files.info["quorum"]
        elif match := re.match(r"(?:(\S+) and (\S+) both|several nodes) claim to be leader", text):
            files.check_leaders(time, filter(None, match.groups()))
        elif match := re.match(r"clients make (?:at least )?(\d+) writes? that (is|are) later lost", text):
            files.check_lost_writes(time, int(match[1]))
        elif match := re.match(r"(\S+) (?:is|was not) (?:added|removed): (?:the members are (.+))?", text):
            check_change_of_members(files, time, *match.groups())
        elif match := re.match(r'(\S+) rejects the command "', text):
            assert (time, match[1], "command_rejected") in [(r["time"], r["node"], r["event"]) for r in files.events]
        else:
            node = text.removesuffix(" discards writes and resyncs from another node")
            assert (time, node, "discarded") in [(row["time"], row["node"], row["event"]) for row in files.events]
    outages = json.loads((folder / "metrics.json").read_text()).get("downtime", {"values": []})["values"]
    longest_s = max((value["value"] for value in outages if not value["node"]), default=0)
    assert longest_s < 0.1 or any(re.search("see an outage|succeed until", text) for _, text in facts)
    return [text for _, text in facts]


def check_change_of_members(files, time, node, members):
    if members:
        commits = [row for row in files.events if row["event"] == "members_committed" and row["time"] == time]
        assert members.split(", ") in [row["fields"]["members"] for row in commits]
    else:
        assert node in [row["fields"]["subject"] for row in files.events if row["event"] == "change_stalled"]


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
    lines = check_every_line(simulate_into(tmp_path, "raft/crash", [fault, "expect.thresholds=[]"]))
    assert any(line.endswith("exits unexpectedly") for line in lines)
    assert "the disk fault ends" in lines


@pytest.mark.thorough
def test_loss_of_the_network_is_listed(tmp_path):
    lines = check_every_line(simulate_into(tmp_path, "raft-election/leader-crash", ["network.loss=0.05"]))
    assert any(line.startswith("[network] loses") for line in lines)


def lines_of(run):
    return [f"{time_ns // MS} {text}" for time_ns, text, *_ in facts_of(run)]


def outage_from(run, start_ms):
    """Return the line of the outage that begins at this time, and the bounds of its length."""
    [line] = [line for line in lines_of(run) if line.startswith(f"{start_ms} ") and "outage of " in line]
    return line, *range_of(line.partition("outage of ")[2])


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
    assert "1000 50 % of operations succeed until 2.000 s" in lines_of(run)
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
    assert lines_of(store(builder, PASS))[2:] == ["2000 n2 restarts", "3000 n1 restarts"]


@pytest.mark.parametrize(("answer", "had_two_leaders"), [("stepped_down", False), ("leader_confirmed", True)])
def test_unreachable_leader_needs_later_confirmation(store, answer, had_two_leaders):
    builder = RunBuilder().event(1, "n3", "became_leader", term=1).event(1100, "n3", "leader_silent", term=1)
    run = store(builder.event(1220, "n1", "became_leader", term=2).event(2010, "n3", answer, term=1), PASS)
    assert ("1100 n3 stops responding to leader polls" in lines_of(run)) != had_two_leaders
    assert any(row.value for row in run.metrics["dual-leader-time"].values) == had_two_leaders


@pytest.mark.thorough
def test_only_the_whole_report_has_all_of_many_faults(store):
    builder = RunBuilder()
    for at_ms in range(0, 6000, 20):
        builder.fault(at_ms, at_ms + 10, targets=["n1"])
    run = store(builder, PASS)

    assert report_of(run).count("n1 restarts") < MAX_FACTS
    assert report_of(run, "--all").count("n1 restarts") == 300


def test_a_one_way_partition_of_two_nodes_has_a_direction(store):
    builder = RunBuilder(nodes=2).fault(0, 100, "partition", cuts=[["n1", "n2"]], keys={"shape": "one-way"})
    assert facts_of(store(builder, PASS))[0].text == "a one-way partition blocks all messages from n1 to n2"


@pytest.mark.thorough
def test_a_node_with_a_head_start_resumes_before_its_fault_ends(tmp_path):
    pause = 'faults=[{ kind = "pause", target = "n1", at = "500ms", duration = "1s", head_start = "300ms" }]'
    saved = run_one(plan_of(text_of(SAMPLE[0]), overrides=[pause]), tmp_path, simulate=True)
    lines = lines_of(read_run(saved.folder))
    assert {"1200 n1 resumes", "1500 the isolation of n1 ends"} <= set(lines)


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
    [fact] = [fact for fact in facts_of(run) if "see an outage" in fact.text]
    assert "n3" in fact.text
    assert 0.5 < range_of(fact.text.partition("outage of ")[2])[0] < 2
    assert fact.time_ns == pytest.approx(1000 * MS, abs=20 * MS)
