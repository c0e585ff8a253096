"""`--set` overrides keys of the file.

The fixture `catalogue`, in `conftest.py`, has toy patterns and faults.
"""

import pytest

from chaosctl.experiment.load import load
from chaosctl.support.errors import BadInput

ONE_CRASH = """\
name = "x"
duration = "10s"
[system]
pattern = "toy-election"
[[faults]]
kind = "crash"
target = "n1"
at = "1s"
"""


@pytest.mark.parametrize(
    ("override", "is_applied"),
    [
        ("workload.clients=16", lambda experiment: experiment.workload.clients == 16),
        ("workload.timeout=50ms", lambda experiment: experiment.workload.timeout == 0.05),
        ("workload.timeout = '50ms'", lambda experiment: experiment.workload.timeout == 0.05),
        ('faults[0].target=["n2", "n3"]', lambda experiment: experiment.faults[0].target == ["n2", "n3"]),
        ("faults[0].at={ random = ['1s', '2s'] }", lambda experiment: experiment.faults[0].at == (1.0, 2.0)),
        ("faults=[]", lambda experiment: experiment.faults == []),
        ("system.options.prevote=false", lambda experiment: experiment.system.options == {"prevote": False}),
        ('system."options".retries=7', lambda experiment: experiment.system.options == {"retries": 7}),
    ],
)
def test_an_override_replaces_or_adds_a_key(override, is_applied, catalogue):
    assert is_applied(load(ONE_CRASH, catalogue, overrides=[override]))


def test_last_override_wins(catalogue):
    assert load(ONE_CRASH, catalogue, overrides=["system.nodes=5", "system.nodes=7"]).system.nodes == 7


@pytest.mark.parametrize(
    ("override", "path", "message"),
    [
        ("workload.clients=many", "workload.clients", 'integer from 1 to 10000, not "many"'),
        ("workload.client=16", "workload.client", 'Did you mean "clients"'),
        ("faults[0].at=5", "faults[0].at", "a duration with a unit"),
        ("faults[1].at=5s", "", "[1] does not exist"),  # An override that cannot be applied has no path.
        ("faults.at=5s", "", "faults[0].at"),
        ("system.nodes.count=3", "system.nodes", "must be an integer"),
        ("duration.at=3s", "", "is not a table"),
        ("workload.clients", "", "must look like"),
        ("=3", "", "must look like"),
        ("[0]=3", "", "must look like"),
        ("a b=3", "", "must look like"),
    ],
)
def test_errors_point_to_the_override(override, path, message, catalogue):
    with pytest.raises(BadInput) as raised:
        load(ONE_CRASH, catalogue, overrides=[override])

    diagnostic = raised.value.diagnostics[0]
    assert (diagnostic.file, diagnostic.line, diagnostic.path) == (f"--set {override}", 0, path)
    assert message in diagnostic.what


def test_override_can_fix_the_file(catalogue):
    time_without_unit = ONE_CRASH + "restart_after = 1\n"
    assert load(time_without_unit, catalogue, overrides=["faults[0].restart_after=1s"])
