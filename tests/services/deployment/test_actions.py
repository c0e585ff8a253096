"""An administrator's actions happen at the chosen node, and one that fails never lets a run pass."""

import re
import shutil
from pathlib import Path

import psutil
import pytest

from chaosctl.analysis.facts.run.node_lifetimes import own_exits
from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.cli.running import run_one
from chaosctl.recording.event_types.runner import CommandFailed
from chaosctl.recording.events import events_of
from chaosctl.runner.planning import load_plan
from chaosctl.support.errors import BadInput
from chaosctl.support.units import NS_PER_S
from tests.conftest import ends_as

pytestmark = pytest.mark.processes

STORE = Path(__file__).with_name("compacting_store.py")


def start(version):
    return f'["python3", "{STORE}", "{{listen:80}}", "{version}"]'


def plan(actions, top_level, version="old", timeout="20s"):
    """Plan a store on one node."""
    file = Path("store.toml").absolute()
    file.write_text(f"""{top_level}
grace = "0s"
workload.rate = 30
workload.timeout = "{timeout}"
system.nodes = 1
[system.service]
start = {start(version)}
ready = "http://{{listen:80}}/"
operations.read = {{ get = "/{{key}}", missing = 404 }}
operations.write = {{ put = "/{{key}}", body = "{{value}}" }}
[system.service.actions]
{actions}
""")
    return load_plan(file, seed=1, overrides=[], simulate=False)


def run(actions, top_level, version="old", timeout="20s"):
    return run_one(plan(actions, top_level, version, timeout), Path("results"), simulate=False)


def operator(command, when):
    return f'{{ name = "{command}", kind = "operator", command = "{command}", target = "n1", {when} }}'


@pytest.mark.conformance
@pytest.mark.parametrize("version", ["lossy", "correct"])
def test_the_default_plan_finds_a_compaction_that_drops_writes(version):
    finished = run('compact = { post = "/compact" }', 'duration = "2s"\nexpect.promise = "no-durability"', version)
    if version == "lossy":
        assert finished.verdict.checks["linearizable"].why.endswith('appeared after the action "compact" at n1.')
    else:
        assert ends_as(finished.verdict, "pass")


@pytest.mark.conformance
def test_actions_that_fail_or_hang_give_unknown_with_their_output_and_leave_nothing_behind(monkeypatch):
    monkeypatch.setenv("ADMIN_KEY", "hunter22")
    actions = {
        "refused": '{ post = "/fail" }',
        "wrong": '{ run = ["sh", "-c", "echo bad key $0 for {name}; exit 3", "${ADMIN_KEY}"] }',
        "endless": '{ run = ["sh", "-c", "sleep 987 & yes"], timeout = "1s" }',
    }
    faults = ", ".join(operator(name, 'at = "900ms"') for name in actions)
    finished = run("\n".join(f"{name} = {actions[name]}" for name in actions), f'duration = "1s"\nfaults = [{faults}]')

    assert finished.verdict.verdict == "unknown"
    whys = {event.why.split('"')[1]: event.why for event in events_of(finished.recording, CommandFailed)}
    assert finished.verdict.why in whys.values()
    assert whys.keys() == actions.keys()
    assert "status 500 'the disk is on fire'" in whys["refused"]
    assert (
        whys["wrong"] == 'Action "wrong" failed at n1: its command exited with status 3: bad key ${ADMIN_KEY} for n1.'
    )
    assert re.fullmatch(r".* did not exit within 1 s:[ y]{,310}\.", whys["endless"])
    assert not [each for each in psutil.process_iter(["cmdline"]) if each.info["cmdline"] == ["sleep", "987"]]


@pytest.mark.conformance
def test_an_upgrade_kills_a_program_that_ignores_sigterm_and_outlasts_a_crash():
    actions = f"""reload = {{ run = ["kill", "-HUP", "{{pid}}"] }}
upgrade = {{ start = {start("new")}, kill_after = "1s" }}"""
    faults = [
        operator("reload", 'at = "1s"'),
        '{ kind = "command", target = "n1", start = ["touch", "{name}-{port:80}"], at = "1.1s", duration = "10ms" }',
        operator("upgrade", 'at = "1.3s"'),
        '{ kind = "crash", target = "n1", at = "1.4s", duration = "10ms" }',
    ]
    finished = run(
        actions,
        f'duration = "1.5s"\nwait_for_recovery = true\nexpect.promise = "cache"\nfaults = [{", ".join(faults)}]',
    )

    assert ends_as(finished.verdict, "pass")
    assert Path("notes").read_text().splitlines() == ["old", "reloaded", "asked to stop", "new", "new"]
    assert list(Path().glob("n1-[0-9]*"))
    assert not own_exits(finished.recording)
    (upgrade,) = (fault for fault in Phases.of(finished.recording).faults if fault.row.name == "upgrade")
    assert upgrade.end_ns - upgrade.start_ns > NS_PER_S


@pytest.mark.conformance
def test_a_node_that_does_not_come_back_from_an_upgrade_fails():
    faults = operator("upgrade", 'at = "900ms"')
    top_level = f'duration = "1s"\nrecovery_timeout = "1s"\nfaults = [{faults}]'
    verdict = run('upgrade = { start = ["false"], kill_after = "10ms" }', top_level, timeout="300ms").verdict
    assert "n1 could not restart" in verdict.checks["progress"].why


@pytest.mark.conformance
def test_a_request_without_an_answer_gives_unknown():
    faults = operator("hang", 'at = "1s"')
    verdict = run('hang = { post = "/hang", timeout = "300ms" }', f'duration = "2s"\nfaults = [{faults}]').verdict
    assert verdict.verdict == "unknown"
    assert verdict.why.startswith('Action "hang" failed at n1')


@pytest.mark.conformance
def test_an_action_that_a_crash_interrupts_has_not_failed():
    crash = '{ kind = "crash", target = "n1", at = "1.5s", duration = "10ms" }'
    faults = operator("hang", 'at = "1s"')
    top_level = f'duration = "2s"\nexpect.promise = "cache"\nfaults = [{faults}, {crash}]'
    assert ends_as(run('hang = { post = "/hang" }', top_level).verdict, "pass")


@pytest.mark.conformance
def test_an_action_at_which_the_node_exits_has_failed_even_if_the_node_restarts():
    faults = operator("exit", 'at = "1s"')
    top_level = f'duration = "2s"\nexpect.promise = "cache"\nsystem.on_exit = "restart"\nfaults = [{faults}]'
    assert 'Action "exit" failed at n1' in run('exit = { post = "/exit" }', top_level).verdict.why


@pytest.mark.conformance
@pytest.mark.skipif(not shutil.which("etcd"), reason="needs etcd")
def test_etcd_compacts_and_defragments_even_if_nothing_was_written_since():
    faults = [operator("compact", 'at = "1s", every = "500ms"'), operator("defragment", 'at = "2.2s"')]
    file = Path("etcd.toml").absolute()
    file.write_text(f"""duration = "3s"
faults = [{", ".join(faults)}]
workload = {{ rate = 30, timeout = "20s", options.reads = 1 }}
system = {{ nodes = 1, service.kind = "etcd" }}
""")
    recording = run_one(
        load_plan(file, seed=1, overrides=[], simulate=False), Path("results"), simulate=False
    ).recording
    assert {row.name for row in recording.faults if row.touched} == {"compact", "defragment"}
    assert not events_of(recording, CommandFailed)


@pytest.mark.parametrize("key", ["run", "start"])
def test_a_missing_program_of_an_action_is_named_before_the_run(key):
    with pytest.raises(BadInput, match=rf"system.service.actions.step.{key}: no such program: no-such-tool"):
        plan(f'step.{key} = ["no-such-tool"]', "")


@pytest.mark.conformance
@pytest.mark.parametrize(("is_drawn", "is_doubted"), [("true", False), ("false", True)])
def test_an_action_may_fail_only_in_a_partition_that_chaosctl_has_drawn(is_drawn, is_doubted):
    partition = '{ kind = "partition", shape = "isolate", target = "n1", at = "1s", duration = "300ms" }'
    faults = f"""faults=[{partition}, {operator("refused", 'at = "1s"')}]"""
    whole = plan('refused = { post = "/fail" }', 'duration = "2s"\nwait_for_recovery = true\nfaults = []')
    whole = whole.with_override("system.nodes=2", faults, f"generated.drawn_faults={is_drawn}")
    finished = run_one(whole, Path("results"), simulate=False)
    cut, action = Phases.of(finished.recording).faults
    assert cut.start_ns <= action.start_ns < cut.end_ns
    assert any("refused" in reason for reason in finished.verdict.reasons) == is_doubted
