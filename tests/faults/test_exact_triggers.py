"""A node that fires a trigger does nothing more until the fault is applied."""

import json
from contextlib import suppress
from random import Random

import pytest

from chaosctl.faults.node_faults import Crash, Pause
from chaosctl.patterns import PATTERNS
from chaosctl.runner.runtimes.simulated_node import SimulatedHost, _TimedDisk
from chaosctl.runner.search_runs import record_in_memory
from chaosctl.support.errors import BadInput
from tests.conftest import plan_of
from tests.patterns.runs import sent_messages, transfer, with_faults, with_script

LOAD_NS = 500_000_000


class FaultEnded(BaseException):
    """Cuts a simulation short, because the rest of it shows nothing."""


@pytest.fixture
def actions(monkeypatch):
    """A list that gets (host, action, name) for all that simulated nodes do, without relying on the runner's logs."""
    log = []

    def spy(owner, method, describe):
        original = getattr(owner, method)

        def logged(*arguments):
            log.append(describe(*arguments))
            return original(*arguments)

        monkeypatch.setattr(owner, method, logged)

    def describe_line(host, line):
        if not 0 < host.now_ns() < LOAD_NS:
            return host, "outside of the workload", ""
        envelope = json.loads(line)
        body = envelope["body"]
        if envelope["dest"] != "runner":
            return host, "message", body["type"]
        action = {"point_reached": "failpoint", "event": "event"}.get(body["type"], "report")
        return host, action, body.get(action)

    def cut_short(*_):
        raise FaultEnded

    monkeypatch.setattr(Crash, "undo", cut_short)
    monkeypatch.setattr(Pause, "undo", cut_short)
    spy(SimulatedHost, "transmit", describe_line)
    spy(SimulatedHost, "pause", lambda host: (host, "pause", ""))
    spy(SimulatedHost, "end", lambda host, _status: (host, "crash", ""))
    spy(_TimedDisk, "commit", lambda disk, *_: (disk._host, "sync", ""))
    return log


@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("pattern", PATTERNS)
@pytest.mark.parametrize(
    "sample", [pytest.param(4, marks=pytest.mark.thorough), pytest.param(None, marks=pytest.mark.conformance)]
)
def test_no_send_or_sync_comes_between_a_trigger_and_its_fault(pattern, sample, actions):
    text = f'duration = "{LOAD_NS}ns"\nsettle = "10ms"\nsystem.pattern = "{pattern}"'
    record_in_memory(plan_of(text, 1), messages_wanted=True, report_points=True)
    steps = {(key, name) for host, key, name in actions if key in ("failpoint", "message", "event")}
    cases = [(step, kind) for step in sorted(steps) for kind in ("crash", "pause")]
    Random(pattern).shuffle(cases)
    checked = 0
    for (key, name), kind in cases:
        try:
            plan = plan_of(text, 1, [with_faults({"kind": kind, "at": "1ns", "when": {key: name}, "duration": "9ms"})])
        except BadInput:  # An event of the library, for which no trigger can wait.
            continue
        actions.clear()
        with suppress(FaultEnded):
            record_in_memory(plan, messages_wanted=True, report_points=True)
            continue  # The trigger never fired.
        victim = next(host for host, action, _ in actions if action == kind)
        own = [(action, detail) for host, action, detail in actions if host is victim]
        fired, hit = own.index((key, name)), own.index((kind, ""))
        assert fired < hit
        assert not [each for each in own[fired + 1 : hit] if each[0] in ("message", "sync")], f"{kind} at {name}"
        checked += 1
        if checked == sample:
            break
    assert checked >= 4


XA = 'duration = "1s"\nsystem = { pattern = "two-phase-commit" }'
PATIENT = 'system.options.vote_timeout="5s"'

COMMITS_BEFORE_FAULT = [
    ({"failpoint": "transaction-manager.send.commit:pre"}, 0),
    ({"failpoint": "transaction-manager.send.commit:pre", "nth": 2}, 1),
    ({"event": "decided", "node": "transaction-manager"}, 0),
    ({"message": "commit"}, 1),
]
"""The coordinator sends its two commits in one step, right after its decision."""


def commits_before_recovery(run):
    [healed] = [row for row in run.finished.recording.faults if row.phase == "healed"]
    [applied] = [row for row in run.finished.recording.faults if row.phase == "applied"]
    times = [row.time for row in sent_messages(run) if row.type == "commit"]
    assert max(times) > applied.time, "the coordinator continues afterwards"
    return sum(time < healed.time for time in times)


@pytest.mark.rows(quick=3)
@pytest.mark.parametrize("setting", ["network.ordered=false", "network.ordered=true", 'cpu.message="1ms"'])
@pytest.mark.parametrize("kind", ["crash", "pause"])
@pytest.mark.parametrize(("when", "commits"), COMMITS_BEFORE_FAULT)
def test_fault_splits_a_broadcast(simulate, setting, kind, when, commits):
    fault = {"kind": kind, "when": when, "duration": "300ms"}
    assert commits_before_recovery(simulate(XA, 1, [setting, with_script(transfer(10)), with_faults(fault)])) == commits


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize(("kind", "case"), [("crash", 3), ("pause", 1), ("pause", 2)])
def test_fault_splits_a_broadcast_on_processes(on_processes, kind, case):
    when, commits = COMMITS_BEFORE_FAULT[case]
    fault = {"kind": kind, "when": when, "duration": "300ms"}
    run = on_processes(XA, 1, [PATIENT, with_script(transfer(10, at="1ms")), with_faults(fault)])
    assert commits_before_recovery(run) == commits


@pytest.mark.thorough
def test_node_continues_while_its_fault_waits_for_a_leader(simulate):
    fault = {"kind": "crash", "target": "leader", "when": {"message": "request_vote"}, "restart_after": "50ms"}
    recording = simulate('duration = "500ms"\nsystem.pattern = "raft"', 1, [with_faults(fault)]).finished.recording
    [applied] = [row for row in recording.faults if row.phase == "applied"]
    assert applied.targets == [applied.fired_by], "the candidate went on to win its election"


def test_stall_holds_only_its_task(simulate):
    fault = {"kind": "stall", "when": {"failpoint": "transaction-manager.reply.transfer_ok:pre"}, "duration": "400ms"}
    script = with_script(transfer(1), transfer(2, "a2", "a3", at="300ms"))
    operations = simulate(XA, 1, [script, with_faults(fault)]).finished.recording.operations
    assert [row.value["amount"] for row in operations if row.type == "ok" and row.f == "transfer"] == [2, 1]


@pytest.mark.thorough
def test_crash_of_the_first_leader_at_its_election_gets_a_verdict(simulate):
    fault = {"kind": "crash", "when": {"event": "became_leader"}, "restart_after": "50ms"}
    assert simulate('duration = "1s"\nsystem.pattern = "raft"', 1, [with_faults(fault)]).verdict == "pass"
