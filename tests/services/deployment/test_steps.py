"""The default plan widens a dangerous moment, cuts single links, and fits its faults to the system's timers.

The service is planted_moments.py. To save time, most tests run only some steps of its default plan.
"""

import sys
from pathlib import Path

import pytest
import tomli
import typer

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.cli.running import run_one
from chaosctl.cli.validate import validate
from chaosctl.experiment.toml.dump import as_written, dump, dump_tables
from chaosctl.experiment.values import toml_text
from chaosctl.faults import FAULTS
from chaosctl.recording.calls import calls_of
from chaosctl.recording.event_types.runner import FaultLengthened
from chaosctl.recording.events import events_of
from chaosctl.reports.details.limits import not_tried, untested_notes
from chaosctl.runner.planning import load_plan
from chaosctl.services.experiment.step import steps_of
from chaosctl.services.process.call_filter import can_filter
from chaosctl.support.units import NS_PER_S
from tests.conftest import ends_as, fails_given_time, skip_at_end
from tests.reports.timeline.step_rows import step_rows

PROGRAM = Path(__file__).with_name("planted_moments.py")
STORE = """
operations.read = { get = "/{key}", missing = 404, refused = [503] }
operations.write = { put = "/{key}", body = "{value}", refused = [503] }
"""
ELECTION = 'leader = { get = "/", success = { leads = true } }'
ONLY_CRASHES = ("system.nodes=1", "duration=3.8s")
"""Leaves time for the crash of all nodes and the two power cuts."""


def plan(keys, bug, *overrides):
    Path("planted.toml").write_text(f"""[system.service]
start = ["{sys.executable}", "{PROGRAM}", "{{name}}", "{{listen:80}}", "{{peers:80}}", "{{data}}", "{bug}"]
ready = "http://{{listen:80}}/"
{keys}""")
    return load_plan(Path("planted.toml"), seed=1, overrides=overrides, simulate=False)


def run(keys, bug, *overrides):
    return run_one(plan(keys, bug, *overrides), Path("results"), simulate=False)


def run_steps(keys, bug, names, *overrides):
    """Run these steps of the default plan, one right after the other."""
    steps = {step.name: step for step in steps_of(plan(keys, bug, *overrides).experiment.faults)}
    faults = [
        as_written(fault) | {"at": f"{1000 + number}ms"}
        for number, name in enumerate(names)
        for fault in steps[name].faults
    ]
    settings = ("wait_for_recovery=true", "generated.drawn_faults=true", "duration=1.1s", "grace=0s")
    return run(keys, bug, f"faults={toml_text(faults)}", *settings, *overrides)


def notes_of(finished):
    return " ".join(untested_notes(finished.recording))


def keys_of(calls, f):
    return {call.invoked.value[0] for call in calls if call.invoked.f == f}


def run_with_power_cuts(bug, *overrides):
    finished = run(STORE, bug, *ONLY_CRASHES, *overrides)
    if not can_filter() or "power-cut" in not_tried(finished.recording):
        pytest.skip("this machine cannot hold a sync, or cut the power of a disk")
    return finished


@pytest.mark.processes
@pytest.mark.parametrize(
    "bug",
    [
        pytest.param("answers-before-others", marks=pytest.mark.thorough),
        pytest.param("shows-before-sync", marks=pytest.mark.conformance),
    ],
)
def test_a_write_that_is_seen_before_its_sync_is_lost(bug):
    finished = run_with_power_cuts(bug, "whole_plan=true")  # An earlier crash may find the bug by luck.
    assert finished.verdict.checks["linearizable"].result == "fail" or skip_at_end(finished.verdict.disturbance)

    # That was no luck: chaosctl itself reads the last writes before the crash, and no later write hides their loss.
    starts_ns = {fault.row.name: fault.start_ns for fault in Phases.of(finished.recording).faults}
    since_hold = [call for call in calls_of(finished.recording) if call.due_ns >= starts_ns["hold-syncs"]]
    probes = [call for call in since_hold if call.invoked.probe and call.due_ns < starts_ns["power-cut-before-sync"]]
    last_writes = [call for call in probes if call.invoked.f == "write"]
    assert keys_of(probes, "read") == keys_of(last_writes, "write") != set()
    assert not keys_of(last_writes, "write") & keys_of([call for call in since_hold if call not in probes], "write")


@pytest.mark.processes
@pytest.mark.conformance
def test_a_store_that_syncs_first_passes_the_hold():
    finished = run_with_power_cuts("none")
    assert ends_as(finished.verdict, "pass"), finished.verdict.why
    assert "hold-syncs" not in notes_of(finished)


@pytest.mark.processes
@pytest.mark.conformance
def test_a_hold_that_meets_no_sync_is_not_tried_and_casts_no_doubt():
    """The store keeps its log outside {data}, so no power cut loses it."""
    start = [sys.executable, str(PROGRAM), "n1", "{listen:80}", "", str(Path.cwd()), "never-syncs"]
    finished = run(STORE, "never-syncs", *ONLY_CRASHES, f"system.service.start={toml_text(start)}")
    assert ends_as(finished.verdict, "pass"), finished.verdict.why
    assert "hold-syncs" in notes_of(finished)


@pytest.mark.processes
@pytest.mark.conformance
def test_the_crash_comes_even_if_the_machine_cannot_hold_syncs(monkeypatch):
    for module in ("adapter.instructions", "deployment.step_fitting", "deployment.subject"):
        monkeypatch.setattr(f"chaosctl.services.{module}.can_filter", lambda: False)
    finished = run(STORE, "none", *ONLY_CRASHES)
    assert ends_as(finished.verdict, "pass"), finished.verdict.why
    assert "seccomp" in not_tried(finished.recording)["hold-syncs"]
    assert [row.fault for row in step_rows(finished.recording)][-1].endswith("power-cut-before-sync")


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize(("bug", "result"), [("answers-before-copy", "fail"), ("none", "pass")])
def test_a_write_that_is_acknowledged_before_its_copy_is_missed(bug, result):
    settings = ("system.nodes=2", "workload.rate=30", "expect.promise=no-failover")
    verdict = run_steps(STORE, bug, ["crash-n1-before-replication"], *settings).verdict
    assert verdict.checks["linearizable"].result == result or skip_at_end(verdict.disturbance)


@pytest.mark.processes
@pytest.mark.conformance
def test_each_link_of_the_leader_is_cut_in_turn():
    finished = run_steps(ELECTION, "none", ["cut-leader-link-1", "cut-leader-link-2"], "recovery_timeout=6s")
    assert not fails_given_time("leader-steps-down", finished.recording)
    cuts = [fault.row.targets for fault in Phases.of(finished.recording).faults]
    assert cuts == [["n1", "n2"], ["n1", "n3"]] or skip_at_end(finished.verdict.disturbance)


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize(
    ("bug", "name", "link"),
    [
        pytest.param("counts-who-it-hears", "cut-leader-link-1", ["n1", "n2"], marks=pytest.mark.thorough),
        pytest.param("none", "cut-leader-link-2", ["n1", "n3"], marks=pytest.mark.conformance),
    ],
)
def test_one_renamed_step_of_a_saved_plan_does_what_it_did_there(bug, name, link):
    saved = tomli.loads(dump(plan(ELECTION, bug, "recovery_timeout=6s").experiment))
    faults = [fault | {"name": "mine", "at": "1s"} for fault in saved["faults"] if fault["name"] == name]
    Path("saved.toml").write_text(dump_tables(saved | {"faults": faults, "duration": "4s"}))
    finished = run_one(
        load_plan(Path("saved.toml"), seed=1, overrides=(), simulate=False), Path("results"), simulate=False
    )
    assert Phases.of(finished.recording).faults[0].row.targets == link or skip_at_end(finished.verdict.disturbance)
    if bug == "none":
        assert ends_as(finished.verdict, "pass"), finished.verdict.why
    else:
        assert fails_given_time("leader-steps-down", finished.recording)


@pytest.mark.conformance
@pytest.mark.processes
@pytest.mark.parametrize(
    "bug",
    [pytest.param("returns-mute", marks=pytest.mark.conformance), pytest.param("none", marks=pytest.mark.thorough)],
)
def test_a_node_that_has_missed_an_election_must_help_with_the_next(bug):
    finished = run_steps(ELECTION, bug, ["crash-next-leader"], "recovery_timeout=8s")
    first, second, *_ = Phases.of(finished.recording).faults
    assert first.row.targets != second.row.targets
    assert second.start_ns <= first.end_ns < second.end_ns
    assert fails_given_time("majority-available", finished.recording) == (bug != "none")


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize("bug", ["exits-at-stall", "none"])
def test_a_stalled_leader_may_exit_or_lead_on(bug):
    finished = run_steps(ELECTION, bug, ["pause-leader", "stall-leader-disk"])
    assert ends_as(finished.verdict, "pass"), finished.verdict.why
    assert ("stall-leader-disk" in notes_of(finished)) == (bug == "none" or not can_filter())


@pytest.mark.processes
@pytest.mark.conformance
def test_only_links_that_were_idle_in_a_failover_are_skipped():
    Path("idle.toml").write_text(f"""duration = "45s"
[system.services.idle]
start = ["{sys.executable}", "-m", "http.server", "--bind=127.0.0.1", "{{port:81}}"]
[system.services.voter]
start = ["{sys.executable}", "{PROGRAM}", "{{name}}", "{{listen:80}}", "{{peers:80}}", "{{data}}", "{{idle:81}}"]
ready = "http://{{listen:80}}/"
replicas = 3
{ELECTION}""")
    idle_plan = load_plan(Path("idle.toml"), seed=1, overrides=(), simulate=False)
    recording = run_one(idle_plan, Path("results"), simulate=False).recording
    tried = {row.name for row in recording.faults}
    assert "cut-leader-link-1" in tried
    assert "flaky-to-idle" in not_tried(recording).keys() - tried


def test_validate_gives_the_duration_of_the_plan_as_a_range(capsys):
    plan(STORE, "none")
    with pytest.raises(typer.Exit):
        validate(["planted.toml"], overrides=[*ONLY_CRASHES, "recovery_timeout=10m"])
    assert "workload for 3.8 s to about 31 min" in " ".join(capsys.readouterr().out.split())  # Three recoveries.


@pytest.mark.thorough
@pytest.mark.parametrize("keys", [STORE, ELECTION, STORE + ELECTION])
def test_a_saved_plan_loads_as_the_same_experiment(keys):
    experiment = plan(keys, "none").experiment
    Path("saved.toml").write_text(dump(experiment))
    saved = load_plan(Path("saved.toml"), seed=1, overrides=(), simulate=False)
    assert saved.experiment == experiment


@pytest.mark.processes
@pytest.mark.conformance
def test_later_faults_outlast_a_slow_failover_and_quick_restarts_stay_quick():
    finished = run_steps(ELECTION, "slow", ["pause-leader", "isolate-follower", "restart-follower"])
    _, isolation, restart = (fault.end_ns - fault.start_ns for fault in Phases.of(finished.recording).faults)
    [lengthened] = events_of(finished.recording, FaultLengthened)
    assert lengthened.failover_ns > NS_PER_S
    assert restart < 1.9 * lengthened.failover_ns < isolation


@pytest.mark.processes
@pytest.mark.conformance
def test_each_kind_of_fault_is_tried_or_listed():
    finished = run(STORE, "none", *ONLY_CRASHES)
    tried = {row.kind for row in finished.recording.faults}
    only_for_others = {"stall", "disconnect", "status", "command"}
    assert not [kind for kind in FAULTS.keys() - tried - only_for_others if kind not in notes_of(finished)]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("keys", "override", "present", "absent"),
    [
        (
            STORE,
            "system.nodes=3",
            {"cut-n1-and-n2", "cut-n1-to-n3", "crash-n1-before-replication", "hold-syncs"},
            set(),
        ),
        (STORE, "system.nodes=4", {"cut-n1-and-n2", "cut-n1-to-n3", "cut-n1-to-n4"}, set()),
        (STORE, "expect.promise=no-fsync", {"crash-n1-before-replication"}, {"hold-syncs", "power-cut-before-sync"}),
        (STORE, "expect.promise=no-durability", {"cut-n1-and-n2"}, {"hold-syncs", "hold-messages-of-n1"}),
        (
            STORE + ELECTION,
            "system.nodes=5",
            {"cut-leader-link-4", "crash-leader-before-replication"},
            {"crash-n1-before-replication"},
        ),
        (STORE + ELECTION, "system.nodes=2", {"cut-all-to-leader"}, {"cut-leader-link-1"}),
        (STORE + ELECTION, "expect.promise=no-failover", {"cut-n1-and-n2"}, {"isolate-leader"}),
        (STORE, "expect.promise=no-failover", {"isolate-n1"}, {"stall-leader-disk"}),
        (STORE + ELECTION, "system.nodes=3", {"stall-leader-disk", "miss-election", "crash-next-leader"}, set()),
        (ELECTION, "system.nodes=2", {"stall-leader-disk"}, {"miss-election", "crash-next-leader"}),
        (ELECTION, "system.nodes=3", {"cut-leader-link-2", "restart-follower"}, {"cut-leader-link-3", "hold-syncs"}),
    ],
)
def test_the_plan_fits_the_cluster_and_its_promises(keys, override, present, absent):
    names = {fault.name for fault in plan(keys, "none", override).experiment.faults}
    assert present <= names
    assert not absent & names


@pytest.mark.thorough
@pytest.mark.parametrize(("wait_for_recovery", "hooks_writes"), [(True, False), (False, True)])
def test_a_hold_before_a_crash_does_not_slow_every_write(wait_for_recovery, hooks_writes):
    experiment = plan(STORE, "none").experiment.model_copy(update={"wait_for_recovery": wait_for_recovery})
    assert experiment.has_lasting_disk_fault == hooks_writes


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("address", ["{peers:80}", "{self:80}"])
def test_a_pair_with_a_witness_gets_faults_between_its_replicas_and_a_power_cut(address):
    Path("pair.toml").write_text(f"""[system.services.witness]
start = ["python3", "-c", "pass", "{{listen:81}}"]
[system.services.db]
start = ["python3", "-c", "pass", "{{listen:80}}", "{address}", "{{witness:81}}", "{{data}}"]
ready = "http://{{listen:80}}/"
replicas = 2
{STORE}""")
    faults = load_plan(Path("pair.toml"), seed=1, overrides=(), simulate=False).experiment.faults
    assert {"cut-db-1-and-db-2", "delay-from-db-1", "isolate-db-1", "power-cut"} <= {fault.name for fault in faults}
