"""What each kind tells the loader: which keys go together, which names they accept, and what the system must offer."""

import sys

import pytest

from chaosctl.experiment.fault_table import FaultNeed
from chaosctl.experiment.load import load
from chaosctl.faults.fault import Fault
from chaosctl.faults.hit import Hit
from chaosctl.runner.catalogue import catalogue
from chaosctl.support.errors import BadInput
from tests.faults.fake_run import load_table, parse_table

AT_UNLINK = 'when.failpoint = "unlink log:pre"'
FAILOVER = 'target = "leader", until = "failover"'
POWER_CUT = 'disk = "lose-unsynced"'
WHOLE_TABLE = ""

RAFT = 'system = { pattern = "raft", nodes = 3 }'
MAELSTROM = 'duration = "1s"\nsystem = { command = ["true"], nodes = 3 }\nworkload.kind = "key-value"'
BROKER = 'system = { pattern = "transactional-message", options = { broker = "redis" } }'


def fault_of(kind: str, keys: str) -> Fault:
    return load_table(**parse_table(kind, keys)).written_out(node_count=5)


def load_with(system: str, kind: str, keys: str) -> None:
    load(f'{system}\nfaults = [{{ kind = "{kind}", {keys} }}]', catalogue())


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("kind", "valid", "change", "blamed"),
    [
        ("crash", 'target = "n1"', 'target = "each"', "target"),
        ("crash", FAILOVER, 'target = "n1"', "until"),
        ("crash", FAILOVER, 'when.event = "voted"', "when"),
        ("crash", FAILOVER, 'restart_after = "1s"', "restart_after"),
        ("crash", 'target = "n1", restart_after = "1s"', 'duration = "1s"', "duration"),
        ("crash", AT_UNLINK, "sole_copy = true", "sole_copy"),
        ("crash", f'{AT_UNLINK}, target = "n1", sole_copy = true', 'when.event = "voted"', "sole_copy"),
        ("crash", f'when.failpoint = "tear log:pre", {POWER_CUT}', 'disk = "keep"', "when"),
        ("crash", f'when.failpoint = "tear log:pre", {POWER_CUT}', 'when.failpoint = "tear log:post"', "when"),
        ("crash", 'when = { event = "voted", probability = 0.5 }', f"{AT_UNLINK}, when.probability = 0.5", "when"),
        ("crash", AT_UNLINK, 'signal = "TERM"', "signal"),
        ("crash", 'target = "n1", file = "log", disk = "flip"', 'disk = "wipe"', "file"),
        ("crash", 'target = "n1", lost = 2, disk = "lose-tail"', 'disk = "wipe"', "lost"),
        ("crash", 'target = "n1", kill_after = "1s", signal = "TERM"', 'signal = "KILL"', "kill_after"),
        ("crash", 'target = "n1", signal = "TERM"', POWER_CUT, WHOLE_TABLE),
        ("pause", 'target = "n1"', 'target = "each"', "target"),
        ("pause", FAILOVER, 'target = "n1"', "until"),
        ("pause", f'{FAILOVER}, duration = "2s"', 'head_start = "1s"', "head_start"),
        ("pause", 'target = "n1", head_start = "1s", duration = "1001ms"', 'duration = "1s"', "head_start"),
        ("pause", 'target = "n1"', 'head_start = "1s"', "head_start"),
        ("stall", 'when.failpoint = "*", duration = "1s"', 'every = "2s"', "every"),
        ("stall", 'when.failpoint = "*", duration = "1s"', 'target = "each"', "target"),
        ("clock", 'target = "n1", drift = 0.1', 'target = "each"', "target"),
        ("disk", 'target = "n1", mode = "full"', 'until = "one-leader"', "until"),
        ("delay", 'amount = "1s"', 'until = "one-leader"', "until"),
        ("delay", 'amount = "1s", jitter = "1s"', 'jitter = "1001ms"', "jitter"),
        ("delay", 'amount = "1s", jitter = "1s"', 'amount.random = ["1s", "2s"]', "jitter"),
        ("delay", 'until.event = "voted"', 'jitter = "1s"', "jitter"),
        ("delay", 'amount.random = ["0s", "1s"]', 'amount = "0s"', "amount"),
        ("delay", 'duration = "1s"', 'latency = { distribution = "constant", mean = "0s" }', "latency"),
        ("loss", 'to = "n1"', "match.nth = 2", WHOLE_TABLE),
        ("loss", "match.nth = 2", 'target = "n1"', WHOLE_TABLE),
        ("loss", 'message = "vote"', "match.nth = 2", WHOLE_TABLE),
        ("partition", 'shape = "isolate"', 'target = "each"', "target"),
        ("partition", f'shape = "isolate", {FAILOVER}', 'shape = "star"', "until"),
        ("partition", 'shape = "link"', 'target = "n1"', WHOLE_TABLE),
        ("partition", 'shape = "ring"', 'target = "n1"', WHOLE_TABLE),
        ("partition", 'shape = "one-way", to = "n1"', 'shape = "star"', WHOLE_TABLE),
        ("partition", 'shape = "chain", target = ["n1", "n2"]', 'shape = "bridge"', "target"),
        ("partition", 'shape = "link", from = "leader", to = "follower", follower = 2', 'to = "n2"', "follower"),
    ],
)
def test_key_that_would_be_ignored_is_blamed(kind, valid, change, blamed):
    assert not list(fault_of(kind, valid).contradictions())
    changed = load_table(**parse_table(kind, valid) | parse_table(kind, change)).written_out(node_count=5)
    assert [each.key for each in changed.contradictions()] == [blamed]


def test_jitter_spreads_the_delay_to_both_sides_of_its_amount():
    delay = fault_of("delay", 'amount = "300ms", jitter = "100ms"')
    assert (delay.amount, delay.latency.min, delay.latency.max) == (None, 0.2, 0.4)


@pytest.mark.parametrize("file", ["/etc/passwd", "{data}/log", "db/../../log"])
def test_only_files_in_the_data_folder_can_be_damaged(file):
    with pytest.raises(ValueError, match="inside"):
        load_table("crash", disk="remove", file=file)


@pytest.mark.parametrize(
    ("kind", "keys", "needs"),
    [
        ("crash", "", "OWN_PROCESSES"),
        ("crash", 'disk = "wipe"', "OWN_PROCESSES DATA_FOLDER"),
        ("crash", 'disk = "lose-tail"', "OWN_PROCESSES DATA_FOLDER PATTERN"),
        ("crash", 'disk = "flip"', "OWN_PROCESSES DATA_FOLDER FILES"),
        ("crash", POWER_CUT, "OWN_PROCESSES DATA_FOLDER SYNCS"),
        ("crash", 'signal = "TERM"', "OWN_PROCESSES SIGNALS"),
        ("stall", "", "PATTERN"),
        ("clock", 'offset = "1s"', "OWN_PROCESSES WALL_CLOCK"),
        ("clock", "drift = 0.1", "OWN_PROCESSES WALL_CLOCK PATTERN"),
        ("disk", 'mode = "full"', "OWN_PROCESSES SYNCS"),
        ("operator", 'command = "promote"', "ADMINISTRATOR"),
        ("command", 'start = ["cut"]', "USER_PROGRAMS"),
        ("loss", "", "OWN_PROCESSES"),
        ("reset", "", "OWN_PROCESSES CONNECTIONS"),
        ("reset", "burst = 2", "OWN_PROCESSES CONNECTIONS LABELS"),
        ("half-open", "", "OWN_PROCESSES CONNECTIONS STREAMS"),
        ("status", "", "OWN_PROCESSES CONNECTIONS LABELS"),
    ],
)
def test_fault_requires_exactly_what_its_keys_use(kind, keys, needs):
    assert {each.need for each in fault_of(kind, keys).requirements()} == {FaultNeed[name] for name in needs.split()}


@pytest.mark.parametrize(
    ("kind", "keys", "target_kinds"),
    [
        ("crash", "", ("node", "server")),
        ("crash", 'disk = "wipe"', ("node",)),
        ("disk", 'mode = "full"', ("node", "server")),
        ("disk", 'mode = "fsync-error"', ("node",)),
        ("command", 'start = ["cut"], target = "n1"', ("node",)),
    ],
)
def test_server_is_a_target_only_of_what_can_be_done_from_outside(kind, keys, target_kinds):
    assert fault_of(kind, keys).target_kinds() == target_kinds


@pytest.mark.parametrize(("kind", "keys"), [("crash", {"sole_copy": True}), ("partition", {"follower": 1})])
def test_keys_of_steps_need_a_stepwise_run(kind, keys):
    assert load_table(kind, **keys).stepwise_only_keys() == list(keys)
    assert load_table(kind).stepwise_only_keys() == []


@pytest.mark.parametrize(
    ("keys", "spares_nodes"),
    [("", False), ('from = "c1"', True), ('from = "n1", to = "clients"', True), ('to = ["clients", "n1"]', False)],
)
def test_fault_spares_the_links_between_nodes_if_one_end_has_only_clients(keys, spares_nodes):
    assert fault_of("loss", keys).names_only_clients == spares_nodes


@pytest.mark.parametrize(
    ("kind", "keys", "label", "is_expected"),
    [
        ("reset", 'message = "vote"', "", True),
        ("reset", "match.nth = 2", "", True),
        ("reset", "", "COMMIT", True),
        ("reset", "", "", False),
        ("partition", "", "", False),
    ],
)
def test_messages_are_expected_only_if_the_fault_picks_them(kind, keys, label, is_expected):
    assert fault_of(kind, keys).targets_certain_messages(Hit(label=label)) == is_expected


def test_only_a_delay_without_an_amount_holds_messages():
    faults = [load_table("delay"), load_table("delay", amount="1s"), load_table("loss")]
    assert [fault.holds_messages() for fault in faults] == [True, False, False]


def test_burst_needs_one_request_per_reset():
    assert [fault_of("reset", keys).extra_requests() for keys in ("", "burst = 7")] == [0, 7]


@pytest.mark.parametrize(("shape", "has_sides"), [(None, True), ("isolate", True), ("ring", False), ("link", False)])
def test_partial_partition_has_no_minority_side(shape, has_sides):
    assert load_table("partition", shape=shape).has_sides() == has_sides


def test_half_open_connections_need_linux():
    assert bool(load_table("half-open").why_not_on_this_machine()) == (sys.platform != "linux")


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("system", "kind", "keys", "error"),
    [
        (RAFT, "loss", 'from = "n9"', "faults[0].from:"),
        (RAFT, "loss", 'to = "n9"', "faults[0].to:"),
        (RAFT, "loss", 'message = "nothing"', "faults[0].message:"),
        (RAFT, "loss", 'match.to = "n9"', "faults[0].match.to:"),
        (RAFT, "loss", 'until.event = "nothing"', "faults[0].until.event:"),
        (RAFT, "operator", 'target = "n1", command = "nothing"', "faults[0].command:"),
        (RAFT, "partition", 'shape = "link", from = "clients"', "faults[0].from:"),
        (RAFT, "partition", 'shape = "link", to = "clients"', "faults[0].to:"),
        (RAFT, "partition", 'shape = "ring", target = "n1"', 'shape = "ring" has no `target`'),
        (RAFT, "partition", 'groups = [["n9"]]', "faults[0].groups[0][0]:"),
        (RAFT, "partition", 'groups = [["n1"], []]', "faults[0].groups[1]: is empty"),
        (RAFT, "partition", 'groups = [["n1", "n1"]]', "twice"),
        (RAFT, "partition", 'groups = [["minority"], ["minority"]]', "already in groups[0]"),
        (RAFT, "partition", 'groups = [["n1", "n2"], ["n3"], ["rest"]]', '"rest" is empty'),
        (RAFT, "partition", 'groups = [["n1", "n2", "n3"]]', "no partition"),
        (MAELSTROM, "command", 'start = ["true", "{name}"]', "faults[0].start:"),
        (MAELSTROM, "command", 'start = ["true"], end = ["true", "{name}"]', "faults[0].end:"),
        (MAELSTROM, "command", 'start = ["true"], target = "n1"', "faults[0].target: has no effect"),
        (BROKER, "disk", 'mode = "full", target = "message-broker"', "cannot affect a message broker"),
    ],
)
def test_wrong_name_is_reported_at_its_key(system, kind, keys, error):
    with pytest.raises(BadInput) as raised:
        load_with(system, kind, keys)
    assert error in str(raised.value)


@pytest.mark.parametrize(
    ("system", "kind", "keys"),
    [
        (RAFT, "loss", 'from = "clients"'),
        (RAFT, "loss", 'to = "c1"'),
        (RAFT, "disk", 'mode = "full", target = "n1"'),
        (RAFT, "partition", 'groups = [["n1"]]'),
        (RAFT, "partition", 'groups = [["n1", "n2"], ["n2", "n3"]]'),
        (RAFT, "partition", 'groups = [["random", "random"], ["rest"]]'),
        (RAFT, "partition", 'groups = [[{ random = "all" }], [{ random = "all" }]]'),
        (MAELSTROM, "partition", 'groups = [["n1", "lin-kv"], ["n2", "lin-kv"]]'),
        (MAELSTROM, "command", 'start = ["true"]'),
    ],
)
def test_documented_names_are_accepted(system, kind, keys):
    load_with(system, kind, keys)
