"""Timing must neither hide a violation nor make a correct pattern fail.

A failure is overdue if something had not happened by the end of the run. If too little time could explain that, the
result is only suspected: unknown instead of fail. Every other failure stands, whatever the timing.

`text_of` and `plan_of`, in `tests/conftest.py`, load experiments.
"""

import dataclasses
import re

import pytest
from msgspec.structs import replace

from chaosctl.errors import ExitCode
from chaosctl.experiment.options import durations
from chaosctl.history.measurements import RunMetrics
from chaosctl.history.records import Event
from chaosctl.runner.run import judge_in_simulation
from chaosctl.search import baseline
from chaosctl.search.explore import Exploration
from chaosctl.search.schedules import FaultDurations, Outcome
from chaosctl.search.sweep import Search, Sweep
from chaosctl.search.trial import Result, Trial, run_trial
from chaosctl.verdict.decide import judge
from tests.conftest import EXPERIMENTS, SHIPPED_PATTERNS, plan_of, text_of

MS = 1_000_000
FAULT_AT_MS = 800  # As in LATE_FAULT.
LATE_FAULT = """
name = "late-fault"
duration = "1s"
system = {{ pattern = "{pattern}", nodes = 5 }}
workload = {{ rate = 30 }}
faults = [{{ kind = "{kind}", target = "n1", at = "800ms" }}]
"""

BROKEN = [name for name in EXPERIMENTS if re.search(r'^broken = "', text_of(name), re.MULTILINE)]
"""The experiments that run a pattern with a planted bug."""


def sample(names, *in_ci):
    """Return `names` as parameters. Those that are not `in_ci` run only under `make conformance`."""
    return [pytest.param(name, marks=[] if name in in_ci else [pytest.mark.conformance]) for name in names]


def simulated(text, *overrides):
    """Simulate an experiment, and return its plan, recording and verdict."""
    plan = plan_of(text, overrides=list(overrides))
    return plan, *judge_in_simulation(plan, messages_wanted=True)


def delayed(recording, start_ns, length_ns):
    """Return the recording with a measured delay of the machine."""
    fields = {"process": "n1", "delay_ns": length_ns, "timeout_ns": MS, "slowdown_needed": 2}
    fields["delays"] = [[start_ns, length_ns]]
    event = Event(time=recording.info.end_ns, node="runner", role="runner", event="machine_busy", fields=fields)
    return dataclasses.replace(recording, events=[*recording.events, event])


def failures(verdict):
    """Return the reason of each failed check, by name."""
    return {name: check.why for name, check in verdict.checks.items() if check.valid == "fail"}


@pytest.mark.parametrize("name", sample(BROKEN, "paxos/own-value", "two-phase-commit/presume-commit"))
def test_timing_never_turns_a_failure_into_a_pass(name):
    """Other timeouts would give another history, so this judges the same one under other conditions."""
    plan, recording, verdict = simulated(text_of(name))
    info = recording.info
    no_grace = replace(info, grace=0.0)
    short_timeouts = replace(info, timeout_advice="Set wait.", short_timeouts=("wait",))
    for changed in (
        dataclasses.replace(recording, info=no_grace),
        dataclasses.replace(recording, info=short_timeouts),
        delayed(recording, info.load_end_ns, 1000 * MS),
    ):
        checks = judge(changed, plan.experiment.expect, plan.check_names, RunMetrics()).checks
        for check in failures(verdict):
            if checks[check].valid != "fail":
                assert verdict.checks[check].overdue
                assert checks[check].is_suspected


@pytest.mark.parametrize("name", sample(BROKEN, "two-phase-commit/presume-commit"))
def test_a_search_finds_the_bug_without_a_grace_period(name):
    text = 'grace = "0s"\n' + re.sub(r"(?m)^grace = .*", "", text_of(name))
    result = run_trial(Trial(text, plan_of(text).seed))
    assert result.verdict == plan_of(text).experiment.expect.verdict, result.why


@pytest.mark.parametrize("pattern", sample(SHIPPED_PATTERNS, "two-phase-commit", "bully"))
def test_a_correct_pattern_never_fails_for_lack_of_time(pattern):
    text = 'grace = "0s"\nsettle = "0s"' + LATE_FAULT.format(pattern=pattern, kind="crash")
    _, _, verdict = simulated(text)
    assert not failures(verdict)
    result = run_trial(Trial(text, 0))
    assert (result.violated, result.is_suspected) == ([], False), result.why


@pytest.mark.parametrize("pattern", sample(SHIPPED_PATTERNS, "raft-election"))
def test_a_correct_pattern_never_fails_with_timeouts_shorter_than_a_round_trip(pattern):
    text = LATE_FAULT.format(pattern=pattern, kind="crash")
    options = plan_of(text).pattern.options
    usual = {name: getattr(options(), name) for name in durations(options)}
    fixed = [f"system.options.{name}={seconds * 1e3:g}ms" for name, seconds in usual.items() if seconds]
    slow = "network.latency={distribution='constant',mean='100ms'}"
    _, _, verdict = simulated(text, slow, "grace=2s", "recovery_timeout=1s", *fixed)
    assert not failures(verdict)


@pytest.mark.parametrize("pattern", sample(SHIPPED_PATTERNS, "raft-election"))
def test_a_correct_pattern_never_fails_when_the_machine_stops_a_node(pattern):
    duration_ms = 2500
    text = LATE_FAULT.format(pattern=pattern, kind="pause")
    plan, recording, _ = simulated(text, f"duration={duration_ms}ms", "grace=0s")
    stopped = delayed(dataclasses.replace(recording, faults=[]), FAULT_AT_MS * MS, (duration_ms - FAULT_AT_MS) * MS)
    assert not failures(judge(stopped, plan.experiment.expect, plan.check_names, RunMetrics()))


@pytest.mark.parametrize("is_suspected", [False, True])
def test_only_suspected_seeds_make_a_search_unknown(is_suspected):
    passed = [Result(seed=seed, verdict="pass", as_expected=True, why="") for seed in range(40)]
    results = [*passed[:-1], Result(seed=39, verdict="unknown", as_expected=False, why="", is_suspected=is_suspected)]
    experiment = plan_of(LATE_FAULT.format(pattern="saga", kind="crash")).experiment
    assert Sweep(experiment, Search(), results).exit_code == (ExitCode.UNKNOWN if is_suspected else ExitCode.PASSED)
    changes = baseline.changes(baseline.summary("", passed), baseline.summary("", results), None)
    assert [change.is_worse for change in changes] == [is_suspected]
    explored = Exploration(experiment, 0, "", FaultDurations.of(experiment, None), Outcome("pass", ""))
    for result in results:
        explored.take((), Outcome(result.verdict, "", is_suspected=result.is_suspected))
    assert explored.exit_code == (ExitCode.UNKNOWN if is_suspected else ExitCode.PASSED)


def test_an_operation_that_a_pattern_lacks_is_no_outage():
    text = 'name = "cas"\nduration = "1s"\nsystem = { pattern = "primary-backup", nodes = 3 }'
    _, _, verdict = simulated(text, "workload.rate=30", "workload.options.cas=0.4", "workload.options.keys=1")
    assert verdict.verdict == "unknown"
    assert "No cas succeeded" in verdict.why
