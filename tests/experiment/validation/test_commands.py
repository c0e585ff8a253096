"""Faults that need a built-in pattern are rejected for the user's own nodes."""

import pytest

from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput

OWN_NODES = """
name = "x"
duration = "2s"
system = { command = ["cat"], nodes = 3 }
workload = { kind = "echo" }
"""


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ('{ kind = "clock", target = "n1", at = "1s", offset = "1s" }', '"clock"'),
        ('{ kind = "disk", mode = "full", target = "n1", at = "1s" }', '"disk"'),
        ('{ kind = "operator", target = "n1", command = "promote", at = "1s" }', '"operator"'),
        ('{ kind = "crash", target = "n1", at = "1s", disk = "lose-tail" }', '"lose-tail"'),
        ('{ kind = "crash", target = "n1", when = { event = "decided" } }', "report no events"),
        ('{ kind = "crash", target = "leader", at = "1s" }', '"leader"'),
    ],
    ids=["clock", "disk", "operator", "torn write", "event as trigger", "leader as target"],
)
def test_pattern_only_fault_is_rejected(fault, message):
    with pytest.raises(BadInput, match=message):
        load(f"{OWN_NODES}faults = [{fault}]", catalogue())
