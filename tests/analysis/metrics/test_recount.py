"""The script recount.py gives chaosctl's upper bound of downtime, and its availability, from the history alone."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

import chaosctl
from tests.runner.workloads.limited_experiment import NOTES

SCRIPT = Path(__file__).parents[3] / "examples" / "histories" / "recount.py"

CRASH = '{ kind = "crash", target = "n1", at = "1s", duration = "600ms" }'
FAILOVER = '{ kind = "crash", target = "leader", at = "1s" }'
PAUSE = '{ kind = "pause", target = ["n1", "n2"], at = "1s", duration = "400ms" }'
LATE_RESPONSES = '{ kind = "delay", to = "clients", amount = "300ms", jitter = "300ms", at = "500ms", duration = "1s" }'
JITTER = 'network.latency = { distribution = "exponential", mean = "40ms" }'

REPEATED = {"sends": ["create", "read"], "reads": 0, "retried": ["create"], "create_retries": 2}

RUNS = [
    pytest.param("single", "", "", id="no-fault"),
    pytest.param("single", CRASH, JITTER, id="jitter"),
    pytest.param("raft", FAILOVER, "", id="startup-and-failover"),
    pytest.param("quorum-register", f"{PAUSE}, {LATE_RESPONSES}", "", id="late-responses"),
    pytest.param("transactional-message", CRASH, "", id="rare-kind"),
    pytest.param("primary-backup", CRASH, "", id="redirects"),
]


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize(("pattern", "faults", "network"), RUNS)
def test_the_script_of_the_docs_recounts_a_run(pattern, faults, network, tmp_path):
    file = tmp_path / "e.toml"
    workload = 'workload = { rate = 30, timeout = "1s" }'
    file.write_text(f'duration = "2s"\nsystem.pattern = "{pattern}"\n{workload}\n{network}\nfaults = [{faults}]')
    run = chaosctl.run(file, simulate=True, seed=1, results=tmp_path)
    assert_recounted(run)


@pytest.mark.thorough
@pytest.mark.parametrize("limit", [15, 35])
def test_the_script_leaves_out_the_same_429s(limit, tmp_path):
    file = tmp_path / "e.toml"
    file.write_text(NOTES)
    overrides = {"system.options.limit": limit, "workload.timeout": "1s", "workload.options": REPEATED}
    assert_recounted(chaosctl.run(file, overrides=overrides, simulate=True, results=tmp_path))


def assert_recounted(run):
    command = [sys.executable, SCRIPT, str(run.folder), "2", "1"]
    printed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    bound_s, availability = map(float, re.findall(r"\d[\d.e-]*", printed))
    assert bound_s == pytest.approx(run.metrics.find("downtime").upper_bound)
    assert availability == pytest.approx(run.metrics.find("availability").value)
