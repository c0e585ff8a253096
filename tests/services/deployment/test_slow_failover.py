"""The default plan outlasts a failover without a `leader` request. The service is slow_failover.py."""

import sys
from pathlib import Path

import pytest

from chaosctl.analysis.facts.run.phases import Phases
from chaosctl.cli.running import run_one
from chaosctl.experiment.toml.dump import as_written
from chaosctl.experiment.values import toml_text
from chaosctl.recording.event_types.runner import FailoverAwaited
from chaosctl.recording.events import events_of
from chaosctl.reports.details.limits import untested_notes
from chaosctl.runner.planning import load_plan
from chaosctl.support.units import NS_PER_S
from tests.conftest import ends_as, skip_at_end

PROGRAM = Path(__file__).with_name("slow_failover.py")
NEVER_S = 3600
STARTS = {"isolate-n1": "1s", "hold-messages-of-n1": "5s", "crash-n1-before-replication": "5s"}

pytestmark = [pytest.mark.processes, pytest.mark.conformance]


def run(failover_s, *overrides):
    """Run the isolation and the crash of the default plan, which must pass."""
    start = [sys.executable, str(PROGRAM), "{name}", "{listen:80}", "{peers:80}", str(Path.cwd()), str(failover_s)]
    Path("pair.toml").write_text(f"""system.nodes = 2
workload = {{ rate = 60, options.keys = 2 }}
[system.service]
start = {toml_text(start)}
ready = "http://{{listen:80}}/"
operations.read = {{ get = "/{{key}}", missing = 404 }}
operations.write = {{ put = "/{{key}}", body = "{{value}}", refused = [503] }}
""")
    whole = load_plan(Path("pair.toml"), seed=1, overrides=overrides, simulate=False)
    faults = [as_written(each) | {"at": STARTS[each.name]} for each in whole.experiment.faults if each.name in STARTS]
    plan = whole.with_override(f"faults={toml_text(faults)}", "wait_for_recovery=true", "duration=8s", "grace=0s")
    finished = run_one(plan, Path("results"), simulate=False)
    assert ends_as(finished.verdict, "pass"), finished.verdict.why
    return finished


def lengths_s(finished):
    return {each.row.name: (each.end_ns - each.start_ns) / NS_PER_S for each in Phases.of(finished.recording).faults}


def waits_of(finished):
    """Return for each fault that was extended whether the other nodes served in the end."""
    return {wait.fault: wait.has_served for wait in events_of(finished.recording, FailoverAwaited)}


def test_an_isolation_and_a_crash_outlast_the_failover_although_the_primary_has_moved():
    finished = run(7)
    assert {"isolate-n1", "extra-crash-n2-before-replication"} <= {
        name for name, length in lengths_s(finished).items() if length > 5
    }
    assert Path("primary").read_text() == "n1"
    assert all(waits_of(finished).values())


def test_a_wait_in_vain_fails_nothing():
    finished = run(NEVER_S, "recovery_timeout=5s")
    assert lengths_s(finished)["isolate-n1"] > 5 < lengths_s(finished)["crash-n1-before-replication"]
    assert not waits_of(finished)["isolate-n1"]
    assert any("isolate-n1" in note and "recovery_timeout" in note for note in untested_notes(finished.recording))


@pytest.mark.parametrize(("failover_s", "overrides"), [(1, []), (NEVER_S, ["expect.promise=no-failover"])])
def test_a_quick_failover_and_the_promise_cost_no_wait(failover_s, overrides):
    finished = run(failover_s, *overrides)
    assert not waits_of(finished) or skip_at_end(finished.verdict.disturbance)
