"""The examples in docs/extend.md work as documented."""

import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.catalogue import catalogue
from chaosctl.checkers import CHECKS
from chaosctl.cli.app import app
from chaosctl.faults import FAULTS
from chaosctl.metrics import METRICS
from chaosctl.patterns import PATTERNS
from chaosctl.workloads import WORKLOADS

PAGE = (Path(__file__).parents[2] / "docs" / "extend.md").read_text(encoding="utf-8")
CORRUPT, OVERLOAD, PATTERN, CHECK, METRIC, WORKLOAD = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
[EXPERIMENT] = re.findall(r"```toml\n(.*?)```", PAGE, re.DOTALL)
SUPPORTS_OWN_KEYS = """
from dataclasses import replace
from chaosctl.patterns.quorum_register import QUORUM_REGISTER
PATTERN = replace(QUORUM_REGISTER, workloads=("own-keys",))
"""
SINGLE_FAULT = """
name = "single-fault"
duration = "2s"
[system]
pattern = "quorum-register"
[workload]
clients = 2
rate = 50
[[faults]]
kind = "{kind}"
target = "n1"
at = "500ms"
duration = "500ms"
{more}
"""


@pytest.fixture
def register(tmp_path, monkeypatch):
    """Save an example as a module of its own, and register what it defines."""
    monkeypatch.syspath_prepend(tmp_path)

    def save(code, registry, name, attribute):
        module = f"page_{name.replace('-', '_')}"
        (tmp_path / f"{module}.py").write_text(code, encoding="utf-8")
        monkeypatch.setitem(registry, name, f"{module}:{attribute}")
        catalogue.cache_clear()

    yield save
    catalogue.cache_clear()


def test_message_fault_example(register, simulate):
    register(CORRUPT, FAULTS, "corrupt", "Corrupt")
    assert "Field of the message, such as `value`." in CliRunner().invoke(app, ["list", "faults", "corrupt"]).stdout
    run = simulate(SINGLE_FAULT.format(kind="corrupt", more='field = "value"'))
    assert run.violated == {"linearizable"}, run.why
    text = SINGLE_FAULT.format(kind="corrupt", more='field = "no-such-field"')
    assert simulate(text).verdict == "unknown", "a fault that changed nothing proves nothing"


def test_node_fault_metric_and_workload_examples(register, simulate):
    register(OVERLOAD, FAULTS, "overload", "Overload")
    register(METRIC, METRICS, "busiest-node", "BusiestNode")
    register(WORKLOAD, WORKLOADS, "own-keys", "OwnKeys")
    register(SUPPORTS_OWN_KEYS, PATTERNS, "quorum-register", "PATTERN")
    run = simulate(SINGLE_FAULT.format(kind="overload", more=""))
    assert run.verdict == "pass", run.why
    assert [row.touched for row in run.finished.recording.faults if row.kind == "overload"] == [0, 1]
    assert {row.value[0] for row in run.finished.recording.operations} == {0, 1, 2}
    assert run.metric("busiest-node") == pytest.approx(1 / 3, abs=0.1)


def test_pattern_example_passes_and_its_broken_variant_fails(register, simulate):
    register(PATTERN, PATTERNS, "ids", "IDS")
    register(CHECK, CHECKS, "ids-grow", "IdsGrow")
    broken = simulate(EXPERIMENT.replace('["unique-ids"]', '["unique-ids", "ids-grow"]'))
    assert broken.as_expected, broken.why
    correct = simulate(
        EXPERIMENT.partition("[expect]")[0].replace('broken = "answers-first"', "")
        + '[expect]\nchecks = ["ids-grow"]\n'
    )
    assert correct.verdict == "pass", correct.why
