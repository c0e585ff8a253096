"""What a row of faults.jsonl tells the checks and reports."""

import pytest

from chaosctl.faults.hit import Hit
from chaosctl.faults.link_faults import Loss
from chaosctl.faults.row import as_recorded, decode_fault, encode_fault
from chaosctl.faults.wording import Names
from tests.faults.fake_run import FakeRun, load_table, parse_table


@pytest.mark.parametrize(
    ("kind", "keys", "targets"),
    [
        ("loss", 'from = "n3", to = ["n1", "clients"]', ["n1", "n3"]),
        ("loss", 'match = { from = "n3", to = "n1" }', ["n1", "n3"]),
        ("partition", 'shape = "one-way", from = "n3"', ["n3"]),
    ],
)
def test_fault_of_links_records_the_nodes_that_it_names(kind, keys, targets):
    assert FakeRun(parse_table(kind, keys)).row("applied").targets == targets


@pytest.mark.parametrize(("kind", "expected"), [("crash", [True, False]), ("pause", [False, False])])
def test_only_an_applied_crash_kills(kind, expected):
    assert [row.is_crash_start for row in FakeRun({"kind": kind, "target": "n1"}).end().rows] == expected


@pytest.mark.parametrize(
    ("when", "trigger"),
    [({"message": "vote"}, "vote"), ({"event": "voted"}, "voted"), ({"failpoint": "*"}, ""), (None, "")],
)
def test_applied_row_names_its_message_or_event(when, trigger):
    run = FakeRun({"kind": "pause", "target": "n1", "when": when})
    run.send("n1", "n2", "vote")
    run.emit("n1", "voted")
    run.schedule.saw_point("n1", "voter.vote:pre")
    row = run.row("applied")
    assert (row.kind, row.trigger, row.onset_ns) == ("pause", trigger, 0)
    assert run.end().row("healed").trigger == ""


@pytest.mark.parametrize(
    ("kind", "source", "is_excused"), [("delay", "n3", True), ("delay", "n1", False), ("loss", "n3", False)]
)
def test_only_some_kinds_are_excused_by_an_idle_link(kind, source, is_excused):
    run = FakeRun({"kind": kind, "from": source, "duration": "1s"})
    run.send("n1", "n2")
    assert [row.met_no_traffic for row in run.end().rows] == [False, is_excused]


@pytest.mark.parametrize(
    ("kind", "keys"),
    [
        ("clock", 'offset = "-250ms"'),
        ("clock", 'offset = "250ms"'),
        ("delay", 'latency = { distribution = "exponential", mean = "20ms" }'),
    ],
)
def test_recorded_fault_is_read_back_unchanged(kind, keys):
    fault = load_table(**parse_table(kind, keys))
    assert decode_fault(object, encode_fault(fault)) == fault


def test_fault_of_the_user_is_read_back_without_its_code():
    class Mine(Loss):
        kind: str

    names = Names(["n1"])
    recorded = as_recorded(Mine(kind="mine.py", name="flaky", probability=0.5), Hit(), names)
    fault = decode_fault(object, encode_fault(recorded))
    assert (fault.name, fault.settings) == ("flaky", {"probability": 0.5})
    assert fault.clause(Hit(), names) == "50 % of the messages are lost"


def test_damaged_row_names_its_key():
    with pytest.raises(ValueError, match=r"^probability: "):
        decode_fault(object, {"kind": "loss", "probability": 7.0})
