"""A threshold is accepted only if the experiment can give its metric a value."""

import pytest

from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput

RAFT = 'system.pattern = "raft"\n'
SINGLE = 'system.pattern = "single"\n'
CRASH = '[[faults]]\nkind = "crash"\ntarget = "n1"\n'
PARTITION = '[[faults]]\nkind = "partition"\nshape = "bridge"\n'


def load_with_threshold(metric, text):
    return load(
        f'name = "x"\nduration = "2s"\n{text}\n[[expect.thresholds]]\nmetric = "{metric}"\nmax = 1', catalogue()
    )


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("metric", "suitable", "unsuitable", "reason"),
    [
        ("failover-time", RAFT + CRASH, RAFT, "there are no faults"),
        ("leader-convergence-time", RAFT + CRASH + PARTITION, RAFT + CRASH, "there is no partition"),
        ("leader-changes", RAFT, SINGLE, "reports no leader"),
        ("messages-per-election", 'system.pattern = "raft-election"', SINGLE, "declares no election messages"),
        ("siblings", RAFT, 'system.pattern = "raft-election"', "this system does not report it"),
        ("detection-time", 'system.pattern = "failure-detector"\n' + CRASH, SINGLE + CRASH, "does not report it"),
    ],
)
def test_a_threshold_is_rejected_with_what_the_experiment_lacks(metric, suitable, unsuitable, reason):
    load_with_threshold(metric, suitable)
    with pytest.raises(BadInput, match=reason):
        load_with_threshold(metric, unsuitable)
