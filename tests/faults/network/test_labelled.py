"""Faults of TCP connections, and of the labelled messages in them, such as a COMMIT.

Such a message passes the network twice: by its label in `send_labelled`, and as bytes of the type TCP_DATA in `send`.
"""

from random import Random
from typing import Any

import pytest

from chaosctl.faults.network.labelled import MAX_REMEMBERED_LABELS, SeenLabels, common_label, has_label, smtp_code
from chaosctl.faults.network.network import TCP_DATA, Interception
from chaosctl.support.units import NS_PER_MS, NS_PER_S
from tests.faults.fake_run import FakeRun, load_table

UNTOUCHED = Interception()
RESET = Interception(ends_connection=True)
FORGOTTEN = Interception(ends_connection=True, is_silent=True)
AT_COMMIT = {"when": {"message": "COMMIT"}}

KINDS = [
    ({"kind": "reset"}, RESET, 0),
    ({"kind": "half-open"}, FORGOTTEN, 0),
    ({"kind": "delay", "amount": "2s"}, Interception(delay_ns=2 * NS_PER_S), 0),
    ({"kind": "status", "status": 429}, UNTOUCHED, 429),
]
"""Each fault that can hit one message, with what the proxy does to that message, and the status that it responds."""


def application(*faults: dict[str, Any], **attributes: Any) -> FakeRun:
    return FakeRun(*faults, has_labels=True, **attributes)


@pytest.mark.parametrize(("fault", "outcome", "status"), KINDS)
def test_fault_with_a_label_hits_that_message_and_not_its_bytes(fault, outcome, status):
    run = application(fault | {"message": "COMMIT", "from": "n1"})
    assert run.send_labelled("n1", "n2", "BEGIN", is_refusable=True) == UNTOUCHED
    assert run.send_labelled("n3", "n2", is_refusable=True) == UNTOUCHED
    assert run.send_labelled("n1", "n2", is_refusable=True) == outcome
    assert run.send("n1", "n2", TCP_DATA).deliver_at == (NS_PER_MS,)
    assert [(each.faults, each.refusal_status) for each in run.labelled] == [(set(), 0), (set(), 0), ({0}, status)]
    assert run.end().row("healed").touched == 1


@pytest.mark.parametrize(("fault", "outcome", "status"), KINDS)
def test_fault_with_only_a_trigger_hits_that_one_message(fault, outcome, status):
    run = application(fault | AT_COMMIT)
    assert [run.send_labelled("n2", "n1", is_refusable=True) for _ in range(2)] == [outcome, UNTOUCHED]
    assert [each.refusal_status for each in run.labelled] == [status, 0]
    hit = run.row("applied")
    assert (hit.sources, hit.dests, hit.targets, hit.label) == (["n2"], ["n1"], ["n1", "n2"], "COMMIT")
    assert run.end().row("healed").time == outcome.delay_ns


def test_random_delay_of_one_message_is_recorded_for_as_long_as_it_lasts():
    run = application({"kind": "delay", "amount": {"random": ["1s", "2s"]}} | AT_COMMIT, random=Random(2))
    assert run.send_labelled("n1", "n2").delay_ns == run.end().row("healed").time


@pytest.mark.parametrize(
    ("kind", "keys"),
    [
        ("loss", AT_COMMIT),
        ("reset", {}),
        ("reset", {"when": {"event": "ready"}}),
        ("reset", AT_COMMIT | {"to": "n2"}),
        ("reset", AT_COMMIT | {"duration": "1s"}),
    ],
)
def test_other_faults_are_not_limited_to_their_trigger(kind, keys):
    assert not load_table(kind, **keys).selects_only_its_trigger()


def test_trigger_merely_starts_a_fault_that_selects_other_messages():
    run = application({"kind": "reset", "message": "BEGIN", "until": {"message": "ROLLBACK"}} | AT_COMMIT)
    labels = ["BEGIN", "COMMIT", "BEGIN", "ROLLBACK", "BEGIN"]
    assert [run.send_labelled("n1", "n2", label) == RESET for label in labels] == [False, False, True, False, False]


def test_fault_without_a_label_hits_only_the_bytes():
    run = application({"kind": "reset", "from": "n1"}, {"kind": "delay", "amount": "5ms"})
    assert run.send_labelled("n1", "n2") == UNTOUCHED
    assert run.send("n1", "n2", TCP_DATA).dropped == "reset"
    assert run.send("n1", "c1", "read_ok").deliver_at == (6 * NS_PER_MS,)
    assert run.send("n2", "n1", TCP_DATA).deliver_at == (6 * NS_PER_MS,)


def test_resets_follow_their_probability():
    run = application({"kind": "reset", "probability": 0.2}, {"kind": "reset", "probability": 0.2, "message": "COMMIT"})
    assert 20 < sum(run.send("n1", "n2", TCP_DATA).dropped == "reset" for _ in range(200)) < 60
    assert 20 < sum(run.send_labelled("n1", "n2") == RESET for _ in range(200)) < 60


def test_status_counts_only_the_messages_that_the_proxy_can_reject():
    run = application({"kind": "status", "match": {"nth": 2}})
    run.send("n1", "n2", TCP_DATA)
    for is_refusable in (False, True, True, True):
        run.send_labelled("n1", "n2", is_refusable=is_refusable)
    assert [each.refusal_status for each in run.labelled] == [0, 0, 503, 0]
    assert run.end().history() == [(0, "applied"), (0, "healed")]


def test_replicas_share_the_count_of_a_match():
    run = application({"kind": "reset", "match": {"message": "COMMIT", "from": "n1", "to": "acceptor", "nth": 2}})
    assert [run.send_labelled("n1", dest) for dest in ("n3", "n4", "n4")] == [UNTOUCHED, RESET, UNTOUCHED]


def test_burst_resets_so_many_messages_of_requests_per_link_within_ten_seconds():
    run = application({"kind": "reset", "burst": 2})
    assert run.send_labelled("n1", "n2") == UNTOUCHED
    for dest in ("n2", "n3"):
        assert run.send("n1", dest, TCP_DATA).dropped is None
        assert [run.send_labelled("n1", dest, ids={"a"}) for _ in range(3)] == [RESET, RESET, UNTOUCHED]
    assert run.end().history() == [(0, "applied"), (10, "healed")]


def test_burst_does_not_outlast_its_duration():
    assert application({"kind": "reset", "burst": 2, "duration": "3s"}).end().history()[-1] == (3, "healed")


def test_burst_at_a_trigger_resets_the_messages_that_are_alike():
    run = application({"kind": "reset", "burst": 2} | AT_COMMIT)
    assert [run.send_labelled("n1", dest) for dest in ("n2", "n3", "n2", "n2")] == [RESET, UNTOUCHED, RESET, UNTOUCHED]


@pytest.mark.parametrize(
    ("fault", "is_ended"),
    [({"kind": "half-open"}, True), ({"kind": "half-open", "message": "COMMIT"}, False), ({"kind": "reset"}, False)],
)
def test_only_a_half_open_link_loses_its_idle_connections(fault, is_ended):
    run = application(fault | {"at": "1s"})
    effects = []
    run.control.network.end_connections = effects.append
    run.end()
    assert bool(effects) == is_ended


@pytest.mark.parametrize(
    ("keys", "outcome"),
    [
        ({}, RESET),
        ({"target": "n2"}, RESET),
        ({"target": "n3"}, UNTOUCHED),
        ({"target": "n2", "signal": "TERM"}, UNTOUCHED),
    ],
)
def test_kill_of_the_sender_or_receiver_comes_before_the_message(keys, outcome):
    assert application({"kind": "crash"} | AT_COMMIT | keys).send_labelled("n1", "n2") == outcome


def test_trigger_counts_its_label_between_its_ends_across_replicas_and_requests():
    run = application({"kind": "pause", "when": {"message": "SET user:*", "from": "n1", "to": "acceptor", "nth": 2}})
    run.send_labelled("n1", "n3", "SET user:ada", request_ns=1)
    for other in [("n2", "n3", "SET user:ada"), ("n1", "n2", "SET user:ada"), ("n1", "n3", "GET user:ada")]:
        run.send_labelled(*other)
    assert not run.rows
    run.send_labelled("n1", "n4", "SET user:bob", request_ns=2)
    assert run.row("applied").targets == ["n1"]


@pytest.mark.parametrize(
    ("requests_ns", "fires"),
    [([NS_PER_S] * 2, True), ([NS_PER_S - 1] * 2, False), ([None] * 2, False), ([NS_PER_S, NS_PER_S + 1], False)],
    ids=["one new request", "an earlier request", "polling", "two requests"],
)
def test_trigger_with_id_counts_each_new_request_by_itself(requests_ns, fires):
    run = application({"kind": "pause", "at": "1s", "when": {"message": "COMMIT", "with_id": True, "nth": 2}}).at(2)
    for request_ns in requests_ns:
        run.send_labelled("n1", "n2", request_ns=request_ns)
    assert bool(run.rows) == fires


@pytest.mark.parametrize(
    ("keys", "is_suggested"),
    [({"message": "COMIT"}, True), ({"when": {"message": "x"}}, True), ({"message": "COMMIT"}, False), ({}, False)],
)
def test_label_that_never_came_gets_the_nearest_one_that_did(keys, is_suggested):
    run = application({"kind": "reset"} | keys)
    run.send_labelled("n1", "n2")
    assert ('nearest labels were "COMMIT"' in run.end().rows[-1].why) == is_suggested


def test_loss_names_a_request_of_clients_and_gets_no_hint_about_labels():
    run = application({"kind": "loss", "message": "write"})
    run.send_labelled("n1", "n2")
    assert run.end().row("healed").why == ""


def test_memory_for_labels_is_bounded():
    seen = SeenLabels()
    for number in range(MAX_REMEMBERED_LABELS):
        seen.add(str(number))
    seen.add("x")
    assert not seen.hint(str(MAX_REMEMBERED_LABELS - 1))
    assert seen.hint("x")


@pytest.mark.parametrize(("status", "code"), [(408, 451), (429, 451), (500, 451), (499, 554), (400, 554), (550, 550)])
def test_mail_is_rejected_temporarily_if_the_status_invites_a_retry(status, code):
    assert smtp_code(status) == code


@pytest.mark.parametrize(
    ("label", "wanted", "fits"),
    [
        ("GET /a", "GET /a", True),
        ("GET /ab", "GET /a", False),
        ("GET /a", "GET /*", True),
        ("GET /a/b", "GET /*", False),
    ],
)
def test_star_in_a_label_stands_for_one_word(label, wanted, fits):
    assert has_label(label, wanted) == fits


@pytest.mark.parametrize(
    ("first", "second", "common"),
    [
        ("SET user:ada", "SET user:bob", "SET user:*"),
        ("GET /a", "GET /b", "GET /*"),
        ("SET user:ada", "SET team:ada", None),
        ("SET ada", "GET ada", None),
        ("GET /a", "GET /a/b", None),
        ("GET /a/b", "GET /a.b", None),
    ],
)
def test_labels_are_merged_only_if_they_differ_within_a_path_or_key(first, second, common):
    assert common_label(first, second) == common
