"""Validation and duration of each kind of fault.

`load_table(kind, **keys)` validates the keys of one `[[faults]]` table, as loading a file does.
"""

from typing import Any

import pytest

from chaosctl.experiment.fault_table import FaultTable
from chaosctl.experiment.load import load
from chaosctl.experiment.values import toml_text
from chaosctl.faults import FAULTS
from chaosctl.runner.catalogue import catalogue, load_fault
from chaosctl.support.errors import BadInput
from tests.faults.fake_run import load_table


@pytest.mark.parametrize("kind", FAULTS)
def test_every_kind_is_registered_and_documented(kind: str) -> None:
    model = load_fault(kind)
    assert issubclass(model, FaultTable)
    assert model.model_fields["kind"].default == kind
    assert model.__doc__


@pytest.mark.rows(quick=10)
@pytest.mark.parametrize(
    ("kind", "keys", "message"),
    [
        ("crash", {}, "needs a `target`"),
        ("crash", {"target": "n1", "disk": "torn-tail"}, "Use lose-tail"),
        ("disk", {"target": "n1", "mode": "lose-tail"}, 'Use kind = "crash"'),
        ("disk", {"target": "n1", "mode": "slow"}, "`sync`"),
        ("disk", {"target": "n1", "mode": "full", "sync": "1s"}, "`sync`"),
        ("clock", {"target": "n1"}, "`offset`, `drift`"),
        ("clock", {"target": "n1", "offset": "soon"}, "duration with a unit"),
        ("clock", {"target": "n1", "drift": -1.0}, "above -1"),
        ("stall", {"when": {"event": "voted"}, "duration": "1s"}, "failpoint"),
        ("partition", {}, "either `groups` or a `shape`"),
        ("partition", {"groups": [["n1"]], "shape": "ring"}, "cannot be combined with `shape`"),
        ("partition", {"shape": "one-way"}, "`from`, `to`"),
        ("partition", {"shape": "ring", "from": "n1"}, "`from`, `to`"),
        ("partition", {"groups": [["n1"]], "target": "n1"}, "no `target`"),
        ("delay", {"target": "n1"}, "needs `amount`"),
        ("delay", {"amount": "1s", "latency": "5ms"}, "not both"),
        ("loss", {"target": "n1", "from": "n2"}, "either by `target`"),
        ("loss", {"match": {"message": "accept"}, "message": "accept"}, "inside `match`"),
        ("loss", {"probability": 0.0}, "above 0"),
        ("bandwidth", {"bytes_per_second": 0}, "from 1 to"),
    ],
)
def test_invalid_table_is_rejected_with_a_hint(kind: str, keys: dict[str, Any], message: str) -> None:
    with pytest.raises(BadInput) as raised:
        load(f'system.pattern = "raft"\nfaults = [{toml_text({"kind": kind, **keys})}]', catalogue())
    assert message in str(raised.value)


def test_nth_alone_selects_one_message() -> None:
    loss = load_table("loss", match={"message": "accept", "nth": 1})
    assert loss == load_table("loss", match={"message": "accept", "count": 1})


@pytest.mark.parametrize(
    ("table", "seconds"),
    [
        ({"kind": "crash", "target": "n1", "restart_after": "2s"}, 2),
        ({"kind": "crash", "target": "n1", "restart_after": "2s", "every": "5s", "count": 3}, 12),
        ({"kind": "operator", "target": "n1", "command": "promote"}, 0),
    ],
    ids=["one restart", "two intervals and a restart", "instant"],
)
def test_duration_includes_restarts_and_repetitions(table: dict[str, Any], seconds: int) -> None:
    length = load_table(**table).total_length()
    assert length is not None
    assert (length.low, length.high) == (seconds, seconds)
