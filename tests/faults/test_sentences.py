"""What reports say about a fault must be what the file has asked for: the right nodes, direction, sign and amount."""

import pytest

from chaosctl.faults.hit import Hit
from chaosctl.faults.row import FaultRow
from chaosctl.faults.wording import Names
from tests.faults.fake_run import REGIONS, FakeAdministrator, FakeRun, load_table, parse_table

NAMES = Names(("n1", "n2", "n3", "n4", "n5"))


def applied(kind: str, keys: str) -> FaultRow:
    attributes = {"servers": ("n1-db", "n2-db"), "administrator": FakeAdministrator(), **REGIONS}
    return FakeRun(parse_table(kind, keys), **attributes).row("applied")


def clause(kind: str, keys: str) -> str:
    row = applied(kind, keys)
    return row.fault.clause(row, NAMES)


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("kind", "keys", "sentence"),
    [
        ("crash", 'target = "n1"', "n1 crashes"),
        ("crash", 'target = "eu", disk = "wipe"', "n1 and n2 crash, losing all data"),
        ("crash", 'target = "n1", signal = "TERM"', "n1 is stopped with SIGTERM"),
        ("pause", 'target = "all"', "n1, n2, n3, n4, n5 are paused"),
        ("clock", 'target = "n1", offset = "500ms"', "the clock of n1 is 0.5 s ahead"),
        ("clock", 'target = "n1", drift = 0.1', "the clock of n1 is 10 % fast"),
        ("clock", 'target = "n1", offset = "-5s", drift = -0.2', "the clock of n1 is 5 s behind and is 20 % slow"),
        ("disk", 'target = "n1", mode = "full"', "the disk of n1 is full"),
        ("disconnect", 'target = "n1-db"', "n1-db loses its connections"),
        ("disconnect", 'target = ["n1-db", "n2-db"]', "n1-db and n2-db lose their connections"),
        ("operator", 'target = "n1", command = "add", arguments.node = "n4"', 'an operator sends "add n4" to n1'),
        ("operator", 'target = "n1", command = "upgrade"', 'an operator restarts n1 for "upgrade"'),
        ("command", 'start = ["cut", "it"]', 'the command "cut it" runs'),
        ("command", 'start = ["cut"], target = "n2"', 'the command "cut" runs for n2'),
        ("loss", 'probability = 0.3, message = "vote"', '30 % of the "vote" messages are lost'),
        ("loss", 'match = { message = "vote", nth = 3 }', 'one "vote" message is lost'),
        ("duplicate", "match.count = 2", "2 messages are delivered twice"),
        ("delay", 'amount = "50ms"', "messages are delayed by 50 ms"),
        ("delay", 'amount.random = ["10ms", "2s"]', "messages are delayed by 10 ms to 2 s"),
        ("delay", 'duration = "1s"', "messages are held back"),
        ("reset", "probability = 1.0", "connections are reset"),
        ("reset", "probability = 0.5", "connections are reset at random"),
        ("status", "status = 429", "calls fail with status 429 (emails with 451)"),
        ("status", 'message = "POST /pay"', "calls fail with status 503"),
        ("status", 'message = "SMTP message"', "calls fail with status 451"),
    ],
)
def test_sentence_says_what_happens(kind, keys, sentence):
    assert clause(kind, keys) == sentence


@pytest.mark.parametrize(
    ("keys", "links"),
    [
        ('target = "n1"', "from and to n1"),
        ('target = "asia"', "from and to asia"),
        ('from = "eu"', "from eu"),
        ('to = "clients"', "to clients"),
        ('from = "n2", to = "n1"', "from n2 to n1"),
        ('from = "all", to = "all"', "between nodes"),
        ('from = ["n1", "n2"], to = ["n2", "n1"]', "between n1 and n2"),
        ('match = { from = "n1", to = "leader" }', "from n1 to the leader"),
        ('match.to = "acceptor"', "to acceptor nodes"),
    ],
)
def test_sentence_says_which_links_are_hit(keys, links):
    assert clause("loss", keys) == f"messages {links} are lost"


@pytest.mark.parametrize(
    ("keys", "ending"),
    [
        ('groups = [["rest"], ["n2"]]', "isolates n2"),
        ('groups = [["us"]]', "separates n1, n2 from n3, n4, n5"),
        ('groups = [["n1"], ["n2"]]', "splits the nodes into n1 | n2 | n3, n4, n5"),
        ('groups = [["n1", "us"], ["n2", "us"]]', "separates n1 from n2"),
        ('groups = [["n1", "n2", "n3"], ["n2", "us"]]', "isolates n1"),
        ('groups = [["n1", "n2"], ["n2", "n3"], ["us"]]', "blocks 5 links"),  # Of 10, and 1 + 1 + 3 stay open.
        ('shape = "chain", target = ["n2", "n3"]', "with n2 at one end"),
        ('shape = "link", from = "n2", to = "n1"', "blocks the link between n2 and n1"),
        ('shape = "link", from = "n3", to = "eu"', "blocks the links of n3 with n1 and n2"),
        ('shape = "one-way", from = "n1"', "all messages from n1 to its peers"),
        ('shape = "one-way", to = "n1"', "all messages to n1 from its peers"),
        ('shape = "one-way", from = "n3", to = "eu"', "all messages from n3 to n1 and n2"),
        ('shape = "one-way", from = "eu", to = "n3"', "all messages from n1 and n2 to n3"),
        ('shape = "one-way", from = "eu", to = "us"', "all messages from n1 and n2 to n3, n4, n5"),
        ('shape = "isolate", target = "eu"', "isolates the region eu: n1 and n2"),
    ],
)
def test_sentence_says_whom_a_partition_separates(keys, ending):
    row = FakeRun(parse_table("partition", keys), regions=REGIONS["regions"]).row("applied")
    assert row.fault.clause(row, NAMES).endswith(ending)


@pytest.mark.parametrize(
    ("nodes", "keys", "ending"),
    [
        (2, 'shape = "one-way", from = "n1"', "messages from n1 to n2"),
        (3, 'shape = "one-way", from = "n1"', "messages from n1 to its peers"),
        (3, 'shape = "one-way", to = "n1"', "messages to n1 from its peers"),
        (2, 'shape = "isolate", target = "n1"', "separates n1 from n2"),
        (3, 'shape = "isolate", target = "n1"', "isolates n1"),
    ],
)
def test_other_nodes_are_left_out_only_if_there_are_several(nodes, keys, ending):
    run = FakeRun(parse_table("partition", keys), nodes=nodes)
    row = run.row("applied")
    assert row.fault.clause(row, Names(run.control.nodes)).endswith(ending)


def test_crash_names_its_file_call_and_the_role_of_its_node():
    crash = load_table("crash", when={"failpoint": "unlink log:pre"})
    names = NAMES._replace(roles={"n1": "leader"})
    assert crash.clause(Hit(targets=["n1"]), names) == 'n1 (leader) crashes just before "unlink log"'


def test_more_than_five_nodes_are_counted():
    assert NAMES.of([*NAMES.all_nodes, "n6"]) == "6 nodes"


@pytest.mark.parametrize(
    ("kind", "name", "phrase"),
    [("loss", None, "the loss"), ("loss", "flaky", 'loss "flaky"'), ("reorder", "reorder", "the reorder fault")],
)
def test_fault_is_called_by_its_name_only_if_the_user_gave_one(kind, name, phrase):
    assert load_table(kind).noun_phrase(name) == phrase


@pytest.mark.parametrize(("keys", "remark"), [({"amount": "1s"}, "delayed"), ({"duration": "1s"}, "held")])
def test_diagram_tells_a_delay_from_a_hold(keys, remark):
    assert load_table("delay", **keys).remark(Hit(), "vote") == remark


@pytest.mark.parametrize("keys", [{}, {"probability": 0.5}, {"match": {"nth": 9}}])
def test_advice_for_a_fault_without_effect_names_the_key_that_narrows_it(keys):
    advice = load_table("loss", **keys).advice_for_effect()
    assert [key for key in ("probability", "match") if key in advice] == list(keys)


@pytest.mark.parametrize(
    ("when", "wanted"),
    [
        ({"message": "vote", "nth": 2, "from": "n1", "to": "n2"}, '"vote" message number 2 from n1 to n2'),
        ({"message": "COMMIT", "with_id": True}, '"COMMIT" message with the ID of a request'),
        ({"event": "voted", "node": "n1"}, 'event "voted" on n1'),
        ({"failpoint": "voter.vote:pre"}, 'failpoint "voter.vote:pre"'),
    ],
)
def test_trigger_that_never_fired_is_described_with_all_its_keys(when, wanted):
    row = FakeRun({"kind": "pause", "when": when}).end().row("never")
    assert (row.why, row.advice) == (f"it waits for {wanted}, but none matched", "Change its `when`")


def test_point_of_a_message_that_was_never_reached_suggests_that_message():
    run = FakeRun({"kind": "pause", "when": {"failpoint": "voter.send.vote:pre"}})
    assert 'message = "vote"' in run.end().row("never").advice
