"""A real program may stop at a disk error or a damaged file, but must give no wrong answer."""

import json
import shutil
import sys
from pathlib import Path

import pytest

from chaosctl.analysis.facts.run.damaged_files import failed_final_reads, nodes_that_stayed_down
from chaosctl.analysis.findings.advice import error_text
from chaosctl.cli.running import run_one
from chaosctl.recording.event_types.runner import FileDamaged
from chaosctl.recording.events import events_of
from chaosctl.reports.details.limits import untested, untested_notes
from chaosctl.reports.wording.fault_text import describe_damage
from chaosctl.runner.planning import load_plan
from chaosctl.services.process.call_filter import can_filter
from chaosctl.support.errors import BadInput, MissingRequirement

STORE = json.dumps([sys.executable, "-S", str(Path(__file__).with_name("planted_store.py"))])[1:-1]

needs_filter = pytest.mark.skipif(not can_filter(), reason="this machine cannot fail a call")


def plan(behaviour, *faults, nodes=3, keys=""):
    Path("store.toml").write_text(f"""
        duration = "1500ms"
        grace = "0s"
        settle = "0s"
        recovery_timeout = "{4 if behaviour in ("spreads", "refuses") else 30}s"
        faults = [{", ".join(faults)}]
        workload = {{ kind = "g-set", rate = 40, timeout = "5s" }}
        {keys}
        [system]
        nodes = {nodes}
        service.start = [{STORE}, "{{listen:80}}", "{{data}}", "{behaviour}"]
        service.ready = "http://{{listen:80}}/health"
        service.operations.add = {{ post = "/{{element}}", refused = [503] }}
        service.operations.read = {{ get = "/", extract = "elements", next = false }}
    """)
    return load_plan(Path("store.toml"), seed=1, overrides=[], simulate=False)


def run(run_plan):
    try:
        return run_one(run_plan, Path("results"), simulate=False)
    except MissingRequirement as missing:
        pytest.skip(str(missing))


def outcome_of(finished):
    return f"{finished.verdict.verdict}: {finished.verdict.why}"


def outcome(run_plan):
    return outcome_of(run(run_plan))


def advises_power_cut(finished):
    return any('disk = "lose-unsynced"' in limit for limit in untested(finished.recording))


def damage(how, target='"n2"', at="500ms", keys=""):
    return f'{{ kind = "crash", disk = "{how}", target = {target}, at = "{at}", restart_after = "100ms" {keys} }}'


def error(mode, duration="800ms"):
    return f'{{ kind = "disk", mode = "{mode}", target = "n1", at = "500ms", duration = "{duration}" }}'


# Disk errors.


@pytest.mark.conformance
@pytest.mark.processes
@needs_filter
@pytest.mark.parametrize(
    ("behaviour", "expected"),
    [("ignores", "fail: durability"), ("exits", "pass"), ("stays-down", "fail: progress: n1 could not restart")],
)
def test_a_full_disk_allows_an_exit_but_no_lost_write(behaviour, expected):
    assert outcome(plan(behaviour, error("full"), nodes=1, keys="wait_for_recovery = true")).startswith(expected)


@pytest.mark.thorough
@pytest.mark.processes
@needs_filter
@pytest.mark.rows(ci=1)
@pytest.mark.parametrize(
    ("behaviour", "expected", "waits_for_recovery"),
    [("retries", "fail: durability", False), ("refuses", "pass", True)],
)
def test_a_power_cut_loses_what_a_failed_sync_has_left(behaviour, expected, waits_for_recovery):
    cut = damage("lose-unsynced", '"n1"', at="500ms" if waits_for_recovery else "1200ms")
    keys = f"wait_for_recovery = {json.dumps(waits_for_recovery)}"
    finished = run(plan(behaviour, error("fsync-error"), cut, nodes=1, keys=keys))
    assert outcome_of(finished).startswith(expected)
    assert not advises_power_cut(finished)


@pytest.mark.processes
@pytest.mark.conformance
@needs_filter
def test_the_report_says_that_a_failed_sync_needs_a_power_cut():
    assert advises_power_cut(run(plan("ignores", error("fsync-error"), nodes=1)))


@pytest.mark.processes
@pytest.mark.conformance
@needs_filter
def test_an_error_that_no_call_has_met_gives_no_pass():
    plan("exits", error("full"), nodes=1)
    file = Path("store.toml")
    Path("a/b/data").mkdir(parents=True)
    file.write_text(file.read_text().replace('"{data}"', json.dumps(str(Path("a/b/data").absolute()))))
    outside = load_plan(file, seed=1, overrides=[], simulate=False)
    assert outcome(outside).startswith('unknown: Fault "disk" had no effect: chaosctl saw no write in {data}')


# Damaged files.

LOSS = ("fail: durability", "fail: set-full")
"""Both checks see the same loss, and the one with the earlier evidence comes first."""


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize(
    ("how", "behaviour", "verdict"),
    [
        ("flip", "ignores", LOSS),
        ("truncate", "exits", "pass"),
        ("remove", "ignores", LOSS),
        ("flip", "refuses", "pass"),
        # One healthy node may have shown its recovery just before the damage spreads.
        ("flip", "spreads", ("fail: progress: n1", "fail: progress: n3")),
    ],
)
def test_only_a_damaged_node_may_stay_down_and_none_may_be_wrong(how, behaviour, verdict):
    finished = run(plan(behaviour, damage(how), keys="wait_for_recovery = true"))
    assert outcome_of(finished).startswith(verdict)
    [event] = events_of(finished.recording, FileDamaged)
    assert (event.node, event.file, event.how) == ("n2", "log", how)

    [note] = [note for note in untested_notes(finished.recording) if describe_damage(event) in note]
    if behaviour == "exits":
        assert nodes_that_stayed_down(finished.recording) == {"n2"}
        assert "fatal: the log cannot be trusted" in note
    if behaviour == "refuses":
        assert error_text(failed_final_reads(finished.recording, "n2")[-1]) in note


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize(
    ("faults", "words"),
    [
        ([damage("flip", keys=', file = "*.wal"')], 'no file of n2 that matches "*.wal" had data'),
        # A draw prefers a node that runs, so it chooses another one.
        ([damage("flip"), damage("remove", '"random"', at="550ms")], "more than a minority"),
    ],
)
def test_a_crash_that_damages_nothing_gives_no_pass(faults, words):
    text = outcome(plan("exits", *faults))
    assert text.startswith("unknown")
    assert words in text


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize("waits_for_recovery", [False, True])
@pytest.mark.parametrize("how", ["lose-unsynced", "wipe"])
def test_losing_an_empty_disk_gives_no_pass(how, waits_for_recovery):
    plan("exits", damage(how, '"n1"'), nodes=1, keys=f"wait_for_recovery = {json.dumps(waits_for_recovery)}")
    elsewhere = Path("a/b/data").absolute()
    elsewhere.mkdir(parents=True)
    start = f'system.service.start=[{STORE}, "{{listen:80}}", {json.dumps(str(elsewhere))}, "exits"]'
    outside = load_plan(Path("store.toml"), seed=1, overrides=[start], simulate=False)
    verdict = run(outside).verdict
    assert verdict.verdict == "unknown"
    no_loss = 'Fault "crash" could lose no data'
    assert any(reason.startswith(no_loss) for reason in verdict.reasons), verdict.reasons
    assert verdict.why.startswith(no_loss), verdict.why


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(
    ("nodes", "faults", "words"),
    [
        (2, [damage("flip", '"random"')], "needs at least 3 nodes"),
        (3, [damage("flip", '"all"')], "3 of the 3 nodes"),
        (4, [damage("flip", '["n1", "random"]')], "2 of the 4 nodes"),
        (5, [damage("flip", '"majority"')], "3 of the 5 nodes"),
        (3, [damage("flip"), damage("remove", '"n3"', at="1s")], r"faults\[1\].disk: would damage the data of 2"),
        (3, [damage("flip"), damage("wipe", '"n3"', at="1s")], "2 of the 3 nodes"),
        (3, [damage("keep", keys=', file = "log"')], 'needs disk = "truncate"'),
        (3, [damage("flip", keys=', file = "{data}/log"')], "without that directory"),
        (3, [damage("flip", keys=', file = "../log"')], "without that directory"),
    ],
)
def test_a_file_that_could_prove_nothing_is_rejected(nodes, faults, words):
    with pytest.raises(BadInput, match=words):
        plan("exits", *faults, nodes=nodes)


def test_a_minority_may_be_damaged_again_and_again():
    plan("exits", damage("flip"), damage("remove", at="1s"))
    plan("exits", damage("flip", '"minority"'), damage("remove", '["n1", "n2"]', at="1s"), nodes=5)


@pytest.mark.processes
@pytest.mark.conformance
@needs_filter
@pytest.mark.skipif(not shutil.which("etcd"), reason="etcd is not installed")
@pytest.mark.parametrize(
    "fault",
    [
        'kind = "disk", mode = "fsync-error", duration = "1500ms"',
        'kind = "crash", disk = "flip", file = "*.wal", restart_after = "200ms"',
    ],
)
def test_etcd_survives_a_bad_disk_at_its_leader(fault):
    Path("etcd.toml").write_text(f"""
        wait_for_recovery = true
        duration = "3s"
        workload.rate = 30
        system.service.kind = "etcd"
        faults = [{{ {fault}, target = "leader", at = "1s" }}]
    """)
    assert outcome(load_plan(Path("etcd.toml"), seed=1, overrides=[], simulate=False)).startswith("pass")
