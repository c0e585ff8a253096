"""A file has one verdict for one seed: every command that runs the file's faults agrees with `run`."""

import csv
import json
import shlex
import shutil
from pathlib import Path
from typing import NamedTuple

import pytest
from hypothesis import HealthCheck, Phase, example, given, settings
from hypothesis import strategies as st
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.experiment.load import load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.seed_job import SeedJob, record_seed, run_seed

pytestmark = pytest.mark.usefixtures("without_workers")

SLOW_GOSSIP = '{ pattern = "eventual", options = { handoff = false, read_repair = false, gossip_interval = "500ms" } }'
"""Its replicas need some rounds of gossip to agree after a fault."""

NEVER_ENDS = '{ pattern = "two-phase-commit", broken = "no-termination-protocol" }'
"""After a fault, a transaction may stay open for good. Only a long enough run can tell that from a slow one."""


class File(NamedTuple):
    """The parts of an experiment. An empty part is not stated."""

    system: str
    fault: str = 'kind = "crash", target = "n1"'
    latency: str = ""
    grace: str = ""
    settle: str = ""
    threshold: str = ""

    def write(self):
        lines = ['duration = "600ms"', f"system = {self.system}", "workload = { rate = 30, timeout = '500ms' }"]
        lines.append(f'faults = [{{ {self.fault}, at = "300ms" }}]')
        times = {"network.latency": self.latency, "grace": self.grace, "settle": self.settle}
        lines += [f'{key} = "{value}"' for key, value in times.items() if value]
        if self.threshold:
            lines.append(f'expect.thresholds = ["{self.threshold}"]')
        Path("e.toml").write_text("\n".join(lines))


FILES = st.builds(
    File,
    system=st.sampled_from([SLOW_GOSSIP, NEVER_ENDS, '{ pattern = "raft" }', '{ pattern = "primary-backup" }']),
    fault=st.sampled_from(['kind = "crash", target = "n1"', 'kind = "partition", shape = "isolate", target = "n1"']),
    latency=st.sampled_from(["", "11ms"]),
    grace=st.sampled_from(["", "0s", "20ms"]),
    settle=st.sampled_from(["", "10ms"]),
    threshold=st.sampled_from(["", "availability >= 80%", "latency-p50 < 20ms"]),
)


def chaosctl(line):
    return CliRunner().invoke(app, shlex.split(line), catch_exceptions=False)


def measurements(line):
    """Return the verdict and the values that a command prints as CSV. Only a single run has values by node."""
    columns = ("verdict", "metric", "phase", "slice", "value", "is_lower_bound")
    rows = csv.DictReader(chaosctl(f"{line} --csv").stdout.splitlines())
    return {tuple(row[column] for column in columns) for row in rows if "node " not in row["slice"]}


@pytest.mark.conformance
@settings(
    max_examples=3,
    deadline=None,
    phases=[Phase.explicit, Phase.generate],
    suppress_health_check=[HealthCheck.function_scoped_fixture],
)
@given(file=FILES, seed=st.integers(0, 1000))
@example(file=File(SLOW_GOSSIP, grace="20ms", settle="10ms"), seed=1)
@example(file=File(SLOW_GOSSIP.replace("500ms", "5s"), grace="20ms"), seed=1)
def test_sweep_and_compare_give_the_verdict_and_the_metrics_of_run(file, seed):
    file.write()
    shutil.rmtree("results", ignore_errors=True)  # A report would include the failures of earlier examples.
    exit_code = chaosctl(f"run --simulate e.toml --seed {seed}").exit_code
    of_run = measurements("report")
    assert of_run

    for command in ("sweep", "compare"):
        line = f"{command} e.toml --first-seed {seed} --seeds 1"
        assert measurements(line) == of_run
        assert chaosctl(line).exit_code == exit_code


@pytest.mark.thorough
def test_a_baseline_does_not_wait_longer_than_run():
    """Seed 0 of the baseline is the run itself, which is too short for a verdict."""
    File(SLOW_GOSSIP, grace="20ms", settle="10ms").write()
    assert chaosctl("run --simulate e.toml --seed 0").exit_code == 4
    assert chaosctl("run --simulate e.toml --save-baseline --seed 0").exit_code == 4
    assert not Path("e.baseline.json").exists()


@pytest.mark.thorough
def test_the_time_that_a_sweep_advises_gives_it_a_verdict():
    File(SLOW_GOSSIP, grace="20ms", settle="10ms").write()
    document = json.loads(chaosctl("sweep e.toml --seeds 1 --json").stdout)
    assert document["exit_code"] == 4
    advice = document["unknown"][0]["why"].rpartition(" Set ")[2].rstrip(".")
    options = [f"--set '{setting}'" for setting in advice.split(" and ")]
    assert chaosctl(f"sweep e.toml --seeds 1 {' '.join(options)}").exit_code == 0


@pytest.mark.conformance
@pytest.mark.parametrize("stated", ['settle="10ms"', 'swarm={ settle = ["10ms"] }'])
def test_explore_keeps_the_stated_times_although_they_are_too_short(stated):
    File(SLOW_GOSSIP, grace="10ms").write()
    text = dump(load_file(Path("e.toml"), catalogue(), [stated]))
    jobs = (SeedJob(text, seed, swarm=True) for seed in range(1000))
    too_short = next(job for job in jobs if run_seed(job).is_suspected)
    experiment = load_file(record_seed(too_short, Path("results")).folder / "experiment.toml", catalogue())
    assert (experiment.grace, experiment.settle, experiment.workload.timeout) == (0.01, 0.01, 0.5)
