"""Faults that need a built-in pattern are rejected for the user's own nodes."""

import pytest

from chaosctl.catalogue import catalogue
from chaosctl.errors import BadInput
from chaosctl.experiment.load import load

HEAD = 'name = "x"\nduration = "2s"\n[system]\ncommand = ["cat"]\nnodes = 3\n[workload]\nkind = "echo"\n[[faults]]\n'


@pytest.mark.parametrize(
    ("fault", "named"),
    [
        ('kind = "clock"\ntarget = "n1"\nat = "1s"\noffset = "1s"', '"clock"'),
        ('kind = "disk"\nmode = "full"\ntarget = "n1"\nat = "1s"', '"disk"'),
        ('kind = "operator"\ntarget = "n1"\ncommand = "promote"\nat = "1s"', '"operator"'),
        ('kind = "crash"\ntarget = "n1"\nat = "1s"\ndisk = "lose-tail"', '"lose-tail"'),
        ('kind = "crash"\ntarget = "n1"\nwhen = { event = "decided" }', "report no events"),
        ('kind = "crash"\ntarget = "leader"\nat = "1s"', '"leader"'),
    ],
)
def test_pattern_only_fault_is_rejected(fault, named):
    with pytest.raises(BadInput, match=named):
        load(HEAD + fault, catalogue())
