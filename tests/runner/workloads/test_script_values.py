"""A script cannot give `true` where a number belongs, although Python takes it for 1."""

import pytest

from chaosctl.runner.workloads import WORKLOADS
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.support.registry import load

STEPS = [
    ("account", "deposit", lambda number: number),
    ("shop", "browse", lambda number: number),
    ("tasks", "task", lambda number: number),
    ("consensus", "propose", lambda number: number),
    ("g-counter", "add", lambda number: number),
    ("key-value", "read", lambda number: number),
    ("key-value", "write", lambda number: [number, 5]),
    ("counter", "read", lambda number: number),
    ("counter", "increment", lambda number: [0, number]),
    ("txn-list-append", "txn", lambda number: [["r", number]]),
    ("bank", "transfer", lambda number: {"from": "a0", "to": "a1", "amount": number}),
]


@pytest.mark.parametrize(("name", "f", "value_with"), STEPS)
def test_true_is_no_number(name, f, value_with):
    workload_class = load(WORKLOADS[name])
    scripts = workload_class(workload_class.Options(), ("n1", "n2"), {}).part(Scripts)
    assert scripts.scripted(f, value_with(1)).f == f
    with pytest.raises(ValueError, match=r"takes|number"):
        scripts.scripted(f, value_with(True))
