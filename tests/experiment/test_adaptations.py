"""A default never meets a threshold for the user, and the first screen names whatever chaosctl has adapted.

The known answers come from the faults. A server that is paused for 1.5 s fails the requests of the first 0.5 s if
clients wait for 1 s. A failover loses the writes of the replication lag: about 25 at 100 operations/s, and 5 at 20/s.
"""

import re
from collections import defaultdict
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from typer.testing import CliRunner

import chaosctl
from chaosctl.cli.app import app
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.details.limits import untested
from chaosctl.reports.screen.notes import notes_of
from chaosctl.runner.run import run_in_simulation
from chaosctl.support.errors import BadInput
from tests.conftest import plan_of

LATENCIES_MS = (1, 10, 11, 50, 51, 200)

PAUSE = '{ kind = "pause", target = "n1", at = "1s", duration = "1500ms" }'
WIPE = '{ kind = "crash", target = "n1", at = "2s", duration = "100ms", disk = "wipe" }'
ISOLATION = '{ kind = "partition", shape = "isolate", target = "n1", at = "1s", duration = "1s" }'
LOSS_OF_PRIMARY = '{ kind = "crash", target = "n1", at = "2s" }'
LAGGING = 'system.options = { mode = "asynchronous", lag = "500ms", failover = "automatic" }'
REGIONS = 'network = { regions = { us = ["n1", "n2"], eu = ["n3"] }, round_trips = { us.eu = "%dms" } }'


def file_of(pattern, *faults, latency_ms=1, threshold="", rest=""):
    lines = ['duration = "3s"', "seed = 1", f'system.pattern = "{pattern}"', f"faults = [{', '.join(faults)}]", rest]
    if latency_ms != 1:
        lines.append(f'network.latency = "{latency_ms}ms"')
    if threshold:
        lines.append(f'expect.thresholds = ["{threshold}"]')
    return "\n".join(lines) + "\n"


def invoke(text, *options):
    Path("e.toml").write_text(text)
    return CliRunner().invoke(app, ["run", "--simulate", "e.toml", *options], env={"COLUMNS": "200"})


def notes_of_run(text):
    """Return the notes of a simulated run, by their label."""
    invoke(text)
    notes = defaultdict(list)
    for label, note in notes_of(read_run(Path("results/e/latest"))):
        notes[label].append(note)
    return notes


def advised_lines(text):
    return sorted(set(re.findall(r'workload\.[\w.]+ = (?:"[\w.]+"|\d+)', " ".join(text.split()))))


def lines_that_it_needs(text):
    """Return the lines that the loader asks for, or none if it accepts the file."""
    try:
        plan_of(text)
    except BadInput as error:
        lines = advised_lines(str(error))
    else:
        return []
    assert lines, "the file is invalid for another reason"
    return lines


# Thresholds.


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(("limit", "verdict"), [("950ms", "fail"), ("1400ms", "fail"), ("1600ms", "pass")])
def test_a_limit_on_latency_needs_a_timeout_that_can_measure_it(simulate, limit, verdict):
    """The only server is paused for 1.5 s, and its peers give up a request after 0.9 s by default."""
    text = file_of("single", PAUSE, threshold=f"latency-max < {limit}")
    [line] = lines_that_it_needs(text)
    assert simulate(text + line).verdict == verdict


@pytest.mark.conformance
@settings(max_examples=10)
@given(
    pattern=st.sampled_from(["single", "eventual", "quorum-register"]),
    fault=st.sampled_from([PAUSE, WIPE, ISOLATION]),
    latency_ms=st.sampled_from(LATENCIES_MS),
    threshold=st.sampled_from(
        ["availability >= 99%", "throughput >= 15/s", "lost-writes <= 10", "lost-writes == 0", "latency-p50 < 800ms"]
    ),
)
def test_a_threshold_and_the_lines_that_it_needs_never_change_the_history(pattern, fault, latency_ms, threshold):
    bare = file_of(pattern, fault, latency_ms=latency_ms, rest='grace = "500ms"')
    bounded = f'{bare}expect.thresholds = ["{threshold}"]\n'
    bounded += "\n".join(lines_that_it_needs(bounded))
    first, second = (run_in_simulation(plan_of(text), None).recording.operations for text in (bare, bounded))
    assert first
    assert first == second


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("pattern", "fault", "threshold", "rest", "rejected_from_ms"),
    [
        ("single", PAUSE, "availability >= 99%", "", 51),
        ("single", PAUSE, "throughput >= 48/s", "workload.rate = 50", 51),
        ("primary-backup", LOSS_OF_PRIMARY, "lost-writes <= 10", LAGGING, 11),
    ],
    ids=["timeout hides an outage", "timeout adds successes", "rate loses less"],
)
def test_a_slower_network_never_turns_a_failure_into_a_pass(pattern, fault, threshold, rest, rejected_from_ms):
    for latency_ms in LATENCIES_MS:
        Path("e.toml").write_text(file_of(pattern, fault, latency_ms=latency_ms, threshold=threshold, rest=rest))
        if latency_ms < rejected_from_ms:
            assert chaosctl.run("e.toml", simulate=True).verdict == "fail", latency_ms
        else:
            with pytest.raises(BadInput, match=r"e\.toml:7:\d+: expect\.thresholds\[0\]"):
                chaosctl.run("e.toml", simulate=True)


@pytest.mark.rows(quick=6)
@pytest.mark.parametrize(
    ("threshold", "rest", "lines"),
    [
        ("availability >= 99%", REGIONS % 100, []),
        ("availability >= 99%", REGIONS % 220, ['workload.timeout = "3s"']),
        ("availability >= 99%", 'network.links = [{ to = "clients", latency = "400ms" }]', ['workload.timeout = "2s"']),
        ("availability >= 99%", "network.timeout_factor = 5", []),
        ("throughput >= 10/s", REGIONS % 220, ["workload.rate = 20", 'workload.timeout = "3s"']),
        ("lost-writes <= 10", REGIONS % 4, ["workload.rate = 20"]),
        ("lost-writes <= 10", 'disk.sync = "30ms"', ["workload.rate = 20"]),
        ("lost-writes <= 10", 'disk.sync = "30ms"\nworkload.clients = 4', []),
        ("stale-reads <= 5%", REGIONS % 220, ["workload.rate = 20"]),
        ("lost-writes == 0", REGIONS % 220, []),
        ("downtime < 2s", REGIONS % 220, []),
    ],
)
def test_the_error_gives_all_lines_that_a_threshold_needs(threshold, rest, lines):
    text = file_of("eventual", threshold=threshold, rest=rest)
    assert lines_that_it_needs(text) == lines
    assert lines_that_it_needs(text + "\n".join(lines)) == []


@pytest.mark.conformance
def test_the_advice_that_accepts_a_loss_includes_the_rate():
    text = file_of("primary-backup", LOSS_OF_PRIMARY, latency_ms=11, rest=LAGGING)
    screen = " ".join(invoke(text).stdout.split())
    threshold = re.search(r'thresholds = \["lost-writes <= \d+"\]', screen)[0]
    assert lines_that_it_needs(f"{text}expect.{threshold}") == advised_lines(screen) == ["workload.rate = 20"]
    assert invoke("\n".join([f"{text}expect.{threshold}", *advised_lines(screen)])).exit_code == 0


# The first screen.

CRASH = '{ kind = "crash", target = "n2", at = "2s", %s }'


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize(
    ("text", "adapted"),
    [
        (file_of("raft-election", CRASH % 'duration = "1s"', latency_ms=10), ""),
        (file_of("single", CRASH % 'disk = "keep"'), ""),
        (file_of("raft-election", latency_ms=11), r"\b2 times.*20/s.*22 ms"),
        (file_of("raft-election", rest="network.timeout_factor = 2\nworkload.rate = 20"), ""),
        (file_of("single", latency_ms=200, rest="workload.rate = 20"), "timeout.* 4 s.*400 ms"),
        (file_of("single", CRASH % 'restart_after = "1h"', rest=REGIONS % 4), '20/s.*"crash".* 3 s'),
        (file_of("paxos", CRASH % 'duration = "1s"'), "proposals.* 2 s"),
        (file_of("paxos", CRASH % 'duration = "1s"', rest='workload.options.start = "2s"'), ""),
    ],
    ids=["local", "no end", "slow", "stated", "far", "regions and cut short", "moved start", "stated start"],
)
def test_the_notes_name_what_was_adapted(text, adapted):
    notes = notes_of_run(text)["Adapted"]
    assert bool(notes) == bool(adapted)
    assert re.search(adapted, " ".join(notes))


@pytest.mark.thorough
def test_the_notes_do_not_say_that_a_timeout_of_the_file_was_adapted():
    text = file_of("raft", latency_ms=11, rest='system.options.election_timeout_min = "500ms"')
    note = " ".join(notes_of_run(text)["Adapted"])
    assert "heartbeat_interval" in note
    assert "election_timeout" not in note
    assert "protocol timeouts" not in note


# The two questions of Paxos.

MAJORITY = '{ kind = "crash", target = "majority", at = "1s", duration = "200ms", disk = "%s" }'


def untested_question(text):
    invoke(text)
    return next(untested(read_run(Path("results/e/latest")).recording)).partition(":")[0]


@pytest.fixture
def questions():
    """Return what is untested after a crash during the decision, and after one that follows it."""
    crash = '{ kind = "crash", target = "n2", when = { message = "%s" }, duration = "1s" }'
    texts = [file_of("paxos", crash % each, rest='workload.options.start = "0s"') for each in ("promise", "propose_ok")]
    return [untested_question(text) for text in texts]


@pytest.mark.thorough
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(("disk", "hits_decision"), [("keep", True), ("wipe", False), ("lose-tail", False)])
def test_paxos_names_the_untested_question(questions, disk, hits_decision):
    assert len(set(questions)) == 2
    assert untested_question(file_of("paxos", MAJORITY % disk)) == questions[0 if hits_decision else 1]


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_wiping_a_majority_of_acceptors_fails(seed):
    Path("e.toml").write_text(file_of("paxos", MAJORITY % "wipe"))
    assert chaosctl.run("e.toml", simulate=True, seed=seed).verdict == "fail"
