"""Three copies of a single-process service are told from replicas that lose writes."""

import pytest

from chaosctl.analysis.facts.run.separate_nodes import are_nodes_separate
from tests.analysis.checks.record_histories import records_run


@pytest.mark.parametrize(
    ("more", "is_separate"),
    [
        ("final 1 none at=n2", True),
        ("delete 1; final 1 none at=n2", True),
        ("update 2 3 at=n2; update 2 3; read 2 3", True),  # A repeat has brought the value to n1.
        ("read 1 1 at=n2; crash; final 1 none at=n2", False),
    ],
)
def test_nodes_are_separate_if_none_returns_a_value_of_another(more, is_separate):
    run = records_run(f"create 1 id=5; read 1 1; create 2 id=6 at=n2; read 2 2 at=n2; {more}", nodes=2)
    assert are_nodes_separate(run.recording()) == is_separate


def test_one_node_that_serves_alone_is_not_separate():
    run = records_run("create 1 id=5; read 1 1; crash; final 1 none at=n2", nodes=2)
    assert not are_nodes_separate(run.recording())
