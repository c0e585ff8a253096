"""A variant is named by what tells it from the others."""

import pytest

from chaosctl.search.compare.columns import list_columns
from chaosctl.search.compare.names import variant_names

CRASH = '[{ kind = "crash", target = "n1", at = "1s", restart_after = "2s" }]'
PARTITION = '[{ kind = "partition", shape = "isolate", target = "leader", at = "1s", duration = "2s" }]'


@pytest.mark.parametrize(
    ("files", "varied", "names"),
    [
        (["a"], ["system.pattern=raft,single", "system.nodes=3"], ["raft", "single"]),
        (["a"], ["system.nodes=3"], ["nodes=3"]),
        (["a"], ['system={ pattern = "raft", nodes = 3 },{ pattern = "raft", nodes = 5 }'], ["nodes=3", "nodes=5"]),
        (["a"], [f"faults={CRASH},{PARTITION}"], ["kind=crash", "kind=partition"]),
        (["a"], [f"faults=[],{CRASH}"], ["faults=[]", "kind=crash"]),
        (["a"], ["system.options={ a = 1 },{ a = 1, b = 2 }"], ["no b", "b=2"]),
        (["a"], ["x={ a.n = 1, b.n = 1 },{ a.n = 2, b.n = 2 }"], ["x.a.n=1 x.b.n=1", "x.a.n=2 x.b.n=2"]),
        (
            ["/home/somebody/projects/shop/old/a.toml", "/home/somebody/projects/shop/new/a.toml"],
            [],
            ["old/a", "new/a"],
        ),
    ],
)
def test_a_name_has_only_what_differs(files, varied, names):
    assert variant_names([spec.label for spec in list_columns(files, (), varied)]) == names
