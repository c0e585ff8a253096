"""Workloads generate unique values, well-formed requests, and final reads for every node.

A workload is made from its options, the nodes that clients talk to, and the nodes of each role. The tests call it
as a client does:

    next(client, random)         the next invocation: the name `f` of an operation, and its value
    request(invocation)          the body of the message to send
    outcome(invocation, reply)   what the history records
    final()                      the reads that end the run
"""

from itertools import groupby
from random import Random

import pytest

from chaosctl.runner.workloads import WORKLOADS
from chaosctl.runner.workloads.bank import Bank, BankOptions
from chaosctl.runner.workloads.canaries import FaultOutlook
from chaosctl.runner.workloads.consensus import Consensus, Leadership
from chaosctl.runner.workloads.kafka import KafkaWorkload
from chaosctl.runner.workloads.key_value import KeyValueOptions, KeyValueWorkload
from chaosctl.runner.workloads.maelstrom import (
    Broadcast,
    BroadcastOptions,
    CommutativeOptions,
    GCounter,
    GSet,
    PnCounter,
    neighbours,
)
from chaosctl.runner.workloads.mergeable import CounterWorkload, MergeableOptions, SetWorkload
from chaosctl.runner.workloads.operation_log import outcome_of
from chaosctl.runner.workloads.parts.around_faults import AroundFaults
from chaosctl.runner.workloads.parts.messaging import Messaging
from chaosctl.runner.workloads.parts.probing import Probing
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.runner.workloads.queue import QueueOptions, QueueWorkload
from chaosctl.runner.workloads.shop import Shop
from chaosctl.runner.workloads.txn import TxnListAppend, TxnOptions, TxnRwRegister
from chaosctl.runner.workloads.workload import Invocation, Outcome, WorkloadOptions
from chaosctl.support import registry
from chaosctl.support.units import END_OF_TIME
from tests.conftest import plan_of, text_of

NODES = ("n1", "n2", "n3")


def generate(workload, count):
    """Return the next `count` operations of client 0."""
    random = Random(1)
    return [workload.next(0, random) for _ in range(count)]


def make_bank(balance=100, **options):
    placement = {"transaction-manager": ("n1",), "resource-manager": ("n2", "n3")}
    return Bank(BankOptions(balance=balance, **options), ("n1",), placement)


# Consensus and leadership.


def test_leadership_returns_leader_and_term():
    workload = Leadership(WorkloadOptions(), NODES, {"voter": NODES})
    invocation = workload.next(0, Random(1))
    assert workload.request(invocation) == {"type": "who_leads"}
    reply = {"type": "who_leads_ok", "leader": "n2", "term": 3}
    assert workload.outcome(invocation, reply) == Outcome("ok", {"leader": "n2", "term": 3})


def test_consensus_never_proposes_a_value_twice():
    workload = Consensus(WorkloadOptions(), NODES, {})
    values = [workload.next(client, Random(1)).value for client in (0, 1, 0, 2) for _ in range(5)]
    assert len(set(values)) == len(values)


def test_final_reads_of_consensus_go_to_the_learners():
    workload = Consensus(WorkloadOptions(), ("p",), {"proposer": ("p",), "learner": ("l1", "l2")})
    assert [(operation.f, operation.node, operation.final) for operation in workload.final()] == [
        ("learn", "l1", True),
        ("learn", "l2", True),
    ]


def test_a_learner_may_answer_null():
    workload = Consensus(WorkloadOptions(), NODES, {})
    assert workload.outcome(Invocation("learn"), {"type": "get_chosen_ok"}) == Outcome("ok", None)


# The bank.


def test_the_bank_moves_money_between_two_different_accounts():
    workload = make_bank(accounts=4, audits=0.0)
    for transfer in generate(workload, 100):
        value = transfer.value
        assert value["from"] != value["to"]
        assert {value["from"], value["to"]} <= {"a0", "a1", "a2", "a3"}
        assert value["amount"] >= 1


def test_clients_use_the_accounts_that_the_pattern_has():
    plan = plan_of("""
        name = "two-accounts"
        duration = "1s"
        system = { pattern = "saga", options = { accounts = 2 } }
    """)
    assert plan.workload.options.accounts == 2


def test_a_hot_bank_uses_two_accounts_alone():
    for transfer in generate(make_bank(accounts=50, audits=0.0, hotspot=1.0), 50):
        assert {transfer.value["from"], transfer.value["to"]} == {"a0", "a1"}


def test_audits_go_to_the_nodes_that_hold_accounts():
    workload = make_bank(audits=1.0)
    assert {audit.node for audit in generate(workload, 50)} == {"n2", "n3"}
    assert [operation.node for operation in workload.final()] == ["n2", "n3"]


def test_a_transfer_is_a_message_with_the_fields_of_its_value():
    invocation = Invocation("transfer", {"from": "a0", "to": "a1", "amount": 7})
    assert make_bank().request(invocation) == {"type": "transfer", "from": "a0", "to": "a1", "amount": 7}


def test_unknown_balances_are_audited_before_transfers():
    bank = Bank(BankOptions(audits=0), NODES, {})
    random = Random(1)
    audits = []
    for _ in NODES:
        audits.append(bank.next(0, random))
        bank.outcome(audits[-1], {"type": "audit_ok", "balances": {}})
    assert sorted((audit.f, audit.node) for audit in audits) == [("audit", node) for node in NODES]
    assert bank.next(0, random).f == "transfer"
    assert Bank(BankOptions(audits=0, balance=100), NODES, {}).next(0, random).f == "transfer"


# The shop.


@pytest.mark.parametrize("orders", [None, [7], [[7]], [["7", 2]]])
def test_a_row_of_the_wrong_shape_is_malformed(orders):
    outcome = outcome_of(Shop(Shop.Options(), NODES, {}), Invocation("books"), {"type": "books_ok", "orders": orders})
    assert outcome.error[0] == "malformed"


# Transactions.


def test_transactions_write_unique_values_and_retire_keys():
    workload = TxnListAppend(TxnOptions(keys=3, writes_per_key=4), NODES, {})
    parts = [part for transaction in generate(workload, 300) for part in transaction.value]
    writes = [(key, value) for f, key, value in parts if f == "append"]
    assert len(set(writes)) == len(writes)
    assert max(value for _key, value in writes) == 4
    assert {f for f, _key, _value in parts} == {"r", "append"}
    assert len({key for key, _value in writes}) > 50


def test_transactions_use_the_maelstrom_format():
    workload = TxnRwRegister(TxnOptions(), NODES, {})
    invocation = workload.part(Scripts).scripted("txn", [["r", 1], ["w", 2, 3]])
    assert workload.request(invocation) == {"type": "txn", "txn": [["r", 1, None], ["w", 2, 3]]}
    reply = {"type": "txn_ok", "txn": [["r", 1, 9], ["w", 2, 3]]}
    assert workload.outcome(invocation, reply) == Outcome("ok", reply["txn"])


@pytest.mark.parametrize("answer", [[], [["r", 2, None]], [["w", 1, 1]], [["r", 1, 5]], [[]], 7, None])
def test_an_answer_to_another_transaction_is_malformed(answer):
    workload = TxnListAppend(TxnOptions(), NODES, {})
    with pytest.raises((ValueError, TypeError)):
        workload.outcome(Invocation("txn", [["r", 1, None]]), {"txn": answer})


@pytest.mark.parametrize("value", [None, [], [["r"]], [["append", 1]], [["w", 1, 2]], ["r"]])
def test_a_script_with_no_transaction_is_refused(value):
    with pytest.raises(ValueError, match="txn takes"):
        TxnListAppend(TxnOptions(), NODES, {}).part(Scripts).scripted("txn", value)


# Maelstrom's broadcast and counters.


@pytest.mark.parametrize(
    ("topology", "neighbours_of_b", "neighbours_of_d"),
    [
        ("line", ["a", "c"], ["c", "e"]),
        ("grid", ["a", "c", "e"], ["a", "e"]),
        ("tree2", ["a", "d", "e"], ["b"]),
        ("tree3", ["a", "e"], ["a"]),
        ("tree4", ["a"], ["a"]),
        ("total", ["a", "c", "d", "e"], ["a", "b", "c", "e"]),
    ],
)
def test_neighbours_match_maelstrom(topology, neighbours_of_b, neighbours_of_d):
    graph = neighbours(topology, tuple("abcde"))
    assert (sorted(graph["b"]), sorted(graph["d"])) == (neighbours_of_b, neighbours_of_d)


@pytest.mark.parametrize(
    ("topology", "edges"),
    [
        ("line", "ab bc cd de ef fg gh"),
        ("grid", "ab bc de ef gh ad be cf dg eh"),  # Three wide: abc, def, gh.
        ("tree", "ab ac bd be cf cg dh"),
        ("tree2", "ab ac bd be cf cg dh"),
        ("tree3", "ab ac ad be bf bg ch"),
        ("tree4", "ab ac ad ae bf bg bh"),
    ],
)
def test_edges_match_maelstrom(topology, edges):
    expected = {node: set() for node in "abcdefgh"}
    for left, right in edges.split():
        expected[left].add(right)
        expected[right].add(left)

    graph = neighbours(topology, tuple(expected))
    assert {node: set(peers) for node, peers in graph.items()} == expected


@pytest.mark.parametrize("topology", ["line", "grid", "tree2", "tree3", "tree4", "total"])
def test_a_node_alone_has_no_neighbours(topology):
    assert neighbours(topology, ("a",)) == {"a": []}


@pytest.mark.parametrize("value", [None, "17", True, 1.5, {}])
def test_a_non_integer_counter_is_malformed(value):
    with pytest.raises(ValueError, match="read_ok"):
        PnCounter(CommutativeOptions(), NODES, {}).outcome(Invocation("read"), {"type": "read_ok", "value": value})


def test_field_names_match_maelstrom():
    broadcast = Broadcast(BroadcastOptions(), NODES, {})
    assert broadcast.request(Invocation("broadcast", 7)) == {"type": "broadcast", "message": 7}
    assert broadcast.outcome(Invocation("read"), {"type": "read_ok", "messages": [7]}) == Outcome("ok", [7])
    assert PnCounter(CommutativeOptions(), NODES, {}).request(Invocation("add", -5)) == {"type": "add", "delta": -5}


def test_null_counts_as_an_empty_list():
    broadcast = Broadcast(BroadcastOptions(), NODES, {})
    kafka = KafkaWorkload(KafkaWorkload.Options(), NODES, {})
    assert broadcast.outcome(Invocation("read"), {"type": "read_ok", "messages": None}) == Outcome("ok", [])
    polled = kafka.outcome(Invocation("poll", {"k1": 0}), {"type": "poll_ok", "msgs": {"k1": None}})
    assert polled == Outcome("ok", {"k1": []})


# Kafka.


def test_kafka_keeps_logs_short_and_polls_each_at_the_end():
    kafka = KafkaWorkload(KafkaWorkload.Options(writes_per_key=3), NODES, {})
    random = Random(1)
    logs = {}
    for send in [operation for operation in generate(kafka, 180) if operation.f == "send"]:
        key, message = send.value
        log = logs.setdefault(key, [])
        offset = len(log)
        kafka.observe(send, Outcome("ok", offset))
        log.append([offset, message])
    assert all(key.isdigit() and len(log) <= 3 for key, log in logs.items())

    poll = kafka.final()[0]
    seen = {key: [] for key in logs}
    while poll:
        ((key, offset),) = poll.value.items()
        answer = logs[key][offset : offset + random.randrange(2)]  # Half of the answers are stale.
        seen[key] += answer
        poll = kafka.observe(poll, Outcome("ok", {key: answer}))
    assert seen == logs


def test_kafka_commits_only_the_logs_that_were_polled_since_their_last_commit():
    kafka = KafkaWorkload(KafkaWorkload.Options(), NODES, {})

    def answer_poll(logs):
        kafka.observe(Invocation("poll", dict.fromkeys(logs, 0)), Outcome("ok", logs))

    def commit_offsets():
        [commit] = [operation for operation in generate(kafka, 50) if operation.f == "commit_offsets"]
        kafka.observe(commit, Outcome("ok", commit.value))
        return commit.value

    answer_poll({"2": [[0, "a"]], "1": [[0, "b"], [1, "c"]]})
    assert list(commit_offsets().items()) == [("2", 0), ("1", 1)]

    answer_poll({"2": [[0, "a"]], "1": [[2, "d"]]})
    assert commit_offsets() == {"1": 2}


# Keys, sets, counters and queues.


def test_building_a_request_twice_does_not_lengthen_the_drain():
    workload = QueueWorkload(QueueOptions(dequeues=0.0), NODES, {})
    for _ in range(10):
        message = workload.next(0, Random(1))
        assert workload.request(message) == workload.request(message)  # Clients build it again to check the answer.
    assert [operation.f for operation in workload.final()] == ["dequeue"] * (10 + len(NODES))


def test_set_adds_are_unique_and_removals_follow_reads():
    workload = SetWorkload(MergeableOptions(keys=1, reads=0.0), NODES, {})
    before_read = generate(workload, 20)
    assert {operation.f for operation in before_read} == {"add"}
    assert len({operation.value[1] for operation in before_read}) == 20

    workload.outcome(Invocation("read", [0, None]), {"type": "read_ok", "value": [3, 4]})
    removed = [operation.value for operation in generate(workload, 50) if operation.f == "remove"]
    assert sorted(removed) == [[0, 3], [0, 4]]


def test_counters_get_increments_and_final_reads():
    workload = CounterWorkload(MergeableOptions(keys=1, reads=0.0), NODES, {})
    operation = workload.next(0, Random(1))
    assert workload.request(operation) == {"type": "increment", "key": 0, "amount": operation.value[1]}
    assert [operation.node for operation in workload.final()] == list(NODES)


def test_a_missing_key_reads_as_null():
    workload = KeyValueWorkload(KeyValueOptions(), NODES, {})
    assert workload.part(Messaging).outcome_of_missing_key(Invocation("read", [3, None])) == Outcome("ok", [3, None])


@pytest.mark.parametrize(("kind", "empty"), [(GCounter, 0), (GSet, [])])
def test_a_missing_counter_or_set_reads_as_empty(kind, empty):
    workload = kind(kind.Options(), NODES, {})
    assert outcome_of(workload, Invocation("read"), {"type": "error", "code": 20}) == Outcome("ok", empty)


def test_each_add_changes_a_grow_only_counter():
    workload = GCounter(CommutativeOptions(reads=0.0), NODES, {})
    assert min(operation.value for operation in generate(workload, 100)) > 0


def test_in_a_row_groups_operations_by_key():
    workload = KeyValueWorkload(KeyValueOptions(in_a_row=3), NODES, {})
    keys = [operation.value[0] for operation in generate(workload, 30)]
    run_lengths = [len(list(run)) for _key, run in groupby(keys)]
    assert run_lengths == [3] * 10


# Small scripts.


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("kind", sorted(WORKLOADS.keys() - {"application", "records", "none"}))
def test_a_small_script_is_always_the_same_and_uses_several_nodes(kind):
    workload_type = registry.load(WORKLOADS[kind])
    workload = workload_type(workload_type.Options(), NODES, {})
    script = workload.part(Scripts).small_script()
    assert script == workload.part(Scripts).small_script()
    assert len(script) <= 10
    assert [operation.node for operation in script[:2]] == ["n1", "n2"]
    assert all(each.node in NODES and each.f in workload.operations and workload.request(each) for each in script)


class RareWrites(KeyValueWorkload):
    """Draws its script, as a user's workload does."""

    def parts(self):
        return []

    def next(self, client, _random):
        return Invocation("write" if client % 8 == 7 else "read", [client % 3, client])


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("kind", [*sorted(WORKLOADS.keys() - {"application", "records", "none"}), "drawn"])
def test_a_small_script_begins_with_two_writes_that_conflict_and_a_read(kind):
    workload_type = RareWrites if kind == "drawn" else registry.load(WORKLOADS[kind])
    workload = workload_type(workload_type.Options(), NODES, {})
    written = [
        workload.part(Scripts).objects_written(each)
        for each in workload.part(Scripts).small_script()[: workload.part(Scripts).verified_operations]
    ]
    if set(workload.operations) - workload.read_only:
        first, second, *_ = filter(None, written)
        assert set(first) & set(second)
        if workload.read_only and kind not in ("consensus", "tasks"):  # Their writes return what a read would.
            assert [] in written


@pytest.mark.parametrize("share", [0, 0.2])
def test_a_small_script_has_only_operations_that_the_options_allow(share):
    script = KeyValueWorkload(KeyValueOptions(cas=share), NODES, {}).part(Scripts).small_script()
    assert any(operation.f == "cas" for operation in script) == bool(share)


def test_the_first_two_transfers_of_a_small_script_overdraw_only_together():
    first, second, *rest = make_bank(balance=30).part(Scripts).small_script()
    amounts = first.value["amount"], second.value["amount"]
    assert first.value["from"] == second.value["from"]
    assert max(amounts) <= 30 < sum(amounts)
    assert [operation.node for operation in rest if operation.f == "audit"] == ["n2", "n3"]


def test_writes_first_lasts_until_a_write_succeeds_and_adds_none_to_pure_reads():
    workload = KeyValueWorkload(KeyValueOptions(reads=0.9, writes_first=True), NODES, {})
    unanswered = generate(workload, 30)
    assert {operation.f for operation in unanswered} == {"write"}
    workload.outcome(unanswered[0], {})
    assert "read" in {operation.f for operation in generate(workload, 30)}
    only_reads = KeyValueWorkload(KeyValueOptions(reads=1, writes_first=True), NODES, {})
    assert {operation.f for operation in generate(only_reads, 30)} == {"read"}


@pytest.mark.parametrize("key", ["cart", 99])
def test_a_key_that_only_a_script_uses_is_probed_too(key):
    """Otherwise the runner would give that key up, although a write of it hangs for ever."""
    workload = plan_of(text_of("raft/crash")).workload
    assert workload.part(Probing).probe_key("write", key).value[0] == key
    assert workload.part(Probing).probe_key("cas", key) is None  # Nobody has seen a value yet.


def test_each_overwrite_that_a_crash_point_may_interrupt_is_read_back():
    """Otherwise the next write to that key repairs it, and a store that destroys the old value passes."""
    workload = KeyValueWorkload(KeyValueOptions(reads=0), NODES, {})
    workload.part(AroundFaults).canaries.outlook = FaultOutlook(
        lambda: 0, lambda: END_OF_TIME, lambda: False, lambda: False
    )
    written = set()
    for _ in range(100):
        [write] = generate(workload, 1)
        workload.outcome(write, {})
        written.add(write.value[0])
    workload.part(AroundFaults).read_back()

    workload.part(AroundFaults).is_holding = True
    in_flight = [*generate(workload, 8), *workload.part(AroundFaults).last_writes(4, Random(1))]

    overwritten = {write.value[0] for write in in_flight} & written
    assert overwritten
    assert overwritten <= {read.value[0] for read in workload.part(AroundFaults).read_back()}


def test_the_last_writes_before_a_fault_are_read_back_even_without_an_acknowledgement():
    """A read may have seen one of them, so a crash must not lose it."""
    workload = KeyValueWorkload(KeyValueOptions(), NODES, {})
    keys = {write.value[0] for write in workload.part(AroundFaults).last_writes(4, Random(1))}
    assert keys == {read.value[0] for read in workload.part(AroundFaults).read_back()}


@pytest.mark.parametrize("longest", [1, 4, 100])
def test_each_key_is_read_back_in_a_transaction_no_longer_than_those_of_the_load(longest):
    workload = TxnListAppend(TxnOptions(keys=7, longest=longest), NODES, {})
    for _ in range(10):
        for write in workload.part(AroundFaults).last_writes(3, Random(1)):
            workload.outcome(write, {"txn": write.value})
        workload.part(AroundFaults).canaries.saw_change()
    assert len(workload.part(AroundFaults).canaries.keys) == 30

    for reads, key_count in ((workload.final(), 37), (workload.part(AroundFaults).read_back(), 30)):
        assert max(len(read.value) for read in reads) <= longest
        pairs = {(read.node, key) for read in reads for key in workload.part(Probing).keys_of(read)}
        assert len(pairs) == len(NODES) * key_count
