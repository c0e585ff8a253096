"""A run that waits for recovery proves the whole outage. The service is slow_start.py."""

import sys
from pathlib import Path

import pytest

from chaosctl.cli.running import run_one
from chaosctl.experiment.values import toml_text
from chaosctl.runner.planning import load_plan

PROGRAM = Path(__file__).with_name("slow_start.py")
OUTAGE_S = 7

pytestmark = [pytest.mark.processes, pytest.mark.conformance]


@pytest.mark.parametrize(("mode", "reads"), [("closed", 0.5), ("busy", 0.5), ("no-adds", 0.5), ("no-adds", 0.99)])
def test_an_outage_after_a_restart_misses_a_lower_limit(mode, reads):
    start = [sys.executable, str(PROGRAM), "{port:80}", "{data}", mode, str(OUTAGE_S)]
    Path("slow.toml").write_text(f"""wait_for_recovery = true
duration = "2s"
grace = "0s"
settle = "1s"
workload = {{ kind = "g-set", rate = 30, options.reads = {reads} }}
faults = [{{ kind = "crash", target = "n1", at = "1s", duration = "300ms" }}]
expect.thresholds = ["downtime < 4s"]
system.nodes = 1
[system.service]
start = {toml_text(start)}
ready = "http://{{listen:80}}/"
operations.add = {{ post = "/items", body = "{{element}}", refused = [503] }}
operations.read = {{ get = "/items", refused = [503] }}
""")
    plan = load_plan(Path("slow.toml"), seed=1, overrides=[], simulate=False)
    [judged] = run_one(plan, Path("results"), simulate=False).verdict.thresholds

    at_least_s, at_most_s = judged.bounds
    assert at_least_s > 4
    assert at_most_s > OUTAGE_S
    assert judged.result == "fail" or judged.is_suspected
