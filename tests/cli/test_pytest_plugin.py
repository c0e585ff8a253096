"""`pytest --chaos` makes each seed a test, which fails if the run is not as expected."""

import subprocess
import sys

import pytest

from tests.conftest import HANG_TIMEOUT_S

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

PASSING_EXPERIMENT = """
name = "passes"
duration = "200ms"
grace = "50ms"
seed = 3
system.pattern = "paxos"
workload.rate = 50
"""

FAILING_EXPERIMENT = """
name = "fails"
duration = "200ms"
grace = "50ms"
seed = 3
system.pattern = "paxos"
workload.rate = 50
expect.thresholds = [{ metric = "latency-p50", max = 0.001 }]
"""

OWN_NODE_EXPERIMENT = """
name = "own"
duration = "1s"
grace = "0s"
system.command = ["python3", "x.py"]
workload = { kind = "echo", rate = 20, timeout = "30s" }
expect.checks = ["echo"]
"""


@pytest.fixture
def run_pytest(tmp_path):
    """Return a function that runs pytest in a folder with these files."""

    def run(files, *options):
        for name, text in files.items():
            (tmp_path / name).write_text(text)
        command = [sys.executable, "-m", "pytest", "-p", "chaosctl.pytest_plugin", "-p", "no:cacheprovider", *options]
        return subprocess.run(
            command, cwd=tmp_path, capture_output=True, text=True, timeout=HANG_TIMEOUT_S, check=False
        )

    return run


@pytest.mark.conformance
def test_each_seed_is_a_test_with_a_command_to_repeat_it(run_pytest, tmp_path):
    files = {
        "passes.toml": PASSING_EXPERIMENT,
        "fails.toml": FAILING_EXPERIMENT,
        "own.toml": OWN_NODE_EXPERIMENT,
        "pyproject.toml": "[project]\n",
        "review.toml": 'faults = [{ name = "crash", kind = "crash", duration = "1h", per_year = 1 }]\n',
    }
    result = run_pytest(files, "--chaos", "--chaos-seeds", "2", "-rs", ".")
    assert "4 failed, 2 passed" in result.stdout  # own.toml fails too, because its program is missing.
    assert f"to repeat: chaosctl run --simulate --seed 1 {tmp_path}/fails.toml" in result.stdout
    assert "latency-p50" in result.stdout
    assert "no such file: x.py" in result.stdout
    assert "Traceback" not in result.stdout


WRONG_ECHO_NODE = """
import json, sys
for message in map(json.loads, sys.stdin):
    body = {"type": message["body"]["type"] + "_ok", "in_reply_to": message["body"]["msg_id"], "echo": "other"}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": body}), flush=True)
"""


@pytest.mark.conformance
def test_buggy_program_fails_and_its_results_are_not_collected(run_pytest):
    result = run_pytest({"own.toml": OWN_NODE_EXPERIMENT, "x.py": WRONG_ECHO_NODE}, "--chaos")
    assert result.returncode == pytest.ExitCode.TESTS_FAILED
    assert "fail, expected pass" in result.stdout
    assert "1 test collected" in run_pytest({}, "--chaos", "--collect-only").stdout


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("keys", "message"),
    [('system.pattern = "paxoss"', 'Did you mean "paxos"'), ('application = "shop.toml"', "no such file: shop.toml")],
    ids=["experiment", "file of trials"],
)
def test_invalid_file_is_a_collection_error(run_pytest, keys, message):
    result = run_pytest({"wrong.toml": f'name = "wrong"\nduration = "1s"\n{keys}\n'}, "--chaos", ".")
    assert result.returncode == pytest.ExitCode.INTERRUPTED
    assert message in result.stdout


@pytest.mark.conformance
def test_without_the_option_nothing_is_collected(run_pytest):
    assert "no tests ran" in run_pytest({"passes.toml": PASSING_EXPERIMENT}, ".").stdout
