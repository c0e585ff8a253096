"""A default never meets a threshold for the user, and the first screen names whatever chaosctl has adapted.

The known answers come from the faults. A server that is paused for 1.5 s fails the requests of the first 0.5 s if
clients wait for 1 s. A failover loses the writes of the replication lag: about 25 at 100 operations/s, and 5 at 20/s.
"""

import html
import re
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from typer.testing import CliRunner

import chaosctl
from chaosctl.cli.app import app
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


def row(result, name):
    """Return the text of the rows with this name on a first screen, or "" if there is none."""
    found = re.search(rf"^. {name} +(.*(?:\n {{6,}}\S.*)*)", result.stdout, re.MULTILINE)
    return " ".join(found[1].split()) if found else ""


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
@pytest.mark.parametrize(("limit", "verdict"), [("950ms", "fail"), ("1400ms", "fail"), ("1600ms", "pass")])
def test_a_limit_on_latency_needs_a_timeout_that_can_measure_it(simulate, limit, verdict):
    """The only server is paused for 1.5 s, and its peers give up a request after 0.9 s by default."""
    text = file_of("single", PAUSE, threshold=f"latency-max < {limit}")
    [line] = lines_that_it_needs(text)
    assert simulate(text + line).verdict == verdict


@pytest.mark.thorough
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


@pytest.mark.thorough
def test_the_advice_that_accepts_a_loss_includes_the_rate():
    text = file_of("primary-backup", LOSS_OF_PRIMARY, latency_ms=11, rest=LAGGING)
    screen = " ".join(invoke(text).stdout.split())
    threshold = re.search(r'thresholds = \["lost-writes <= \d+"\]', screen)[0]
    assert lines_that_it_needs(f"{text}expect.{threshold}") == advised_lines(screen) == ["workload.rate = 20"]
    assert invoke("\n".join([f"{text}expect.{threshold}", *advised_lines(screen)])).exit_code == 0


# The first screen.

CRASH = '{ kind = "crash", target = "n2", at = "2s", %s }'


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("text", "adapted"),
    [
        (file_of("raft-election", CRASH % 'duration = "1s"', latency_ms=10), ""),
        (file_of("single", CRASH % 'disk = "keep"'), ""),
        (
            file_of("raft-election", latency_ms=11),
            "protocol timeouts 2 times as long and rate 20/s instead of 100/s, because of a round trip of 22 ms",
        ),
        (file_of("raft-election", rest="network.timeout_factor = 2\nworkload.rate = 20"), ""),
        (
            file_of("single", latency_ms=200, rest="workload.rate = 20"),
            "client timeout 4 s instead of 1 s, because of a round trip of 400 ms",
        ),
        (
            file_of("single", CRASH % 'restart_after = "1h"', rest=REGIONS % 4),
            "rate 20/s instead of 100/s, because of the regions; "
            '"crash" cut short at 3 s, because the run\'s duration was over',
        ),
        (
            file_of("paxos", CRASH % 'duration = "1s"'),
            "proposals begin at 2 s, so that the first fault meets an undecided value",
        ),
        (file_of("paxos", CRASH % 'duration = "1s"', rest='workload.options.start = "2s"'), ""),
    ],
    ids=["local", "no end", "slow", "stated", "far", "regions and cut short", "moved start", "stated start"],
)
def test_one_row_names_what_was_adapted_in_every_format(text, adapted):
    assert row(invoke(text), "adapted") == adapted
    markdown = CliRunner().invoke(app, ["report", "e", "--markdown"]).stdout.replace("\\", "")
    CliRunner().invoke(app, ["report", "e", "--html"])
    for source in (markdown, Path("results/e/latest/report.html").read_text(encoding="utf-8")):
        page = " ".join(html.unescape(source).split())
        assert adapted in page
        assert bool(re.search(r"[|>] ?adapted *[|<]", page)) == bool(adapted)


@pytest.mark.thorough
@pytest.mark.parametrize("is_sticky", [False, True])
def test_a_latency_says_that_it_includes_resends(is_sticky):
    """A producer rejects a transfer after 200 ms without its broker, and a second producer after 200 ms more."""
    rest = f'system.options.send_timeout = "200ms"\nworkload = {{ rate = 10, sticky = {str(is_sticky).lower()} }}'
    pause = '{ kind = "pause", target = "n1", at = "1s" }'
    latency = row(
        invoke(file_of("transactional-message", pause, threshold="latency-max < 800ms", rest=rest)), "latency-max"
    )
    assert int(re.search(r"(\d+) ms", latency)[1]) // 200 == (1 if is_sticky else 2)
    assert ("including resends to other nodes" in latency) is not is_sticky


# The two questions of Paxos.

OPEN = 'a value that was not yet chosen before "crash"'
CHOSEN = 'a value that was chosen before "crash"'
MAJORITY = '{ kind = "crash", target = "majority", at = "1s", duration = "200ms", disk = "%s" }'


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("disk", "question", "other"), [("keep", OPEN, CHOSEN), ("wipe", CHOSEN, OPEN), ("lose-tail", CHOSEN, OPEN)]
)
def test_paxos_names_its_question_and_the_line_that_asks_the_other(disk, question, other):
    text = file_of("paxos", MAJORITY % disk)
    tested = row(invoke(text), "tested")
    assert tested.startswith(question)
    [line] = advised_lines(tested)
    assert row(invoke(text + line), "tested").startswith(other)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("keys", "start", "question"),
    [
        ('at = "1s", duration = "1s"', "2500ms", 'no decision during "crash"'),
        ('when = { message = "promise" }, duration = "1s"', "0s", OPEN),
        ('when = { message = "propose_ok" }, duration = "1s"', "0s", CHOSEN),
    ],
)
def test_the_question_follows_from_the_run(keys, start, question):
    text = file_of("paxos", f'{{ kind = "crash", target = "n2", {keys} }}', rest=f'workload.options.start = "{start}"')
    assert row(invoke(text), "tested").startswith(question)


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_wiping_a_majority_of_acceptors_fails(seed):
    Path("e.toml").write_text(file_of("paxos", MAJORITY % "wipe"))
    assert chaosctl.run("e.toml", simulate=True, seed=seed).verdict == "fail"
