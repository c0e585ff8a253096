"""Routing: link rules, partitions, held messages, and the count of messages that each fault affected.

`route(message, now_ns)` returns a delivery: the arrival times in ns, or why the message was dropped. An `Effect` is
what a fault does to the messages that it matches. Its `occurrence` is the fault's number, which appears in
`delivery.faults`. Unless a test says otherwise, a message goes from n1 to n2 and takes 1 ms.
"""

from collections.abc import Callable
from itertools import count
from random import Random
from typing import Any
from unittest.mock import Mock

import pytest

from chaosctl.experiment.latency import ConstantSampler
from chaosctl.experiment.model import Constant, LinkRule, NetworkTable
from chaosctl.faults.network.effect import Effect
from chaosctl.faults.network.link import MessageInTransit
from chaosctl.faults.network.network import Network, PacketNetwork

MS = 1_000_000
ROLES = {"acceptor": ("n2", "n3")}
message_ids = count(1)


def constant_latency(text: str) -> Constant:
    return Constant.model_validate({"mean": text})


def make_network(*rules: dict[str, Any], **keys: Any) -> Network:
    """Return a network with these `[[network.links]]` rules, and these keys of `[network]`."""
    links = [LinkRule.model_validate(rule) for rule in rules]
    return Network(NetworkTable(links=links, **keys), ROLES, Random(5))


def make_message(
    source: str = "n1", dest: str = "n2", message_type: str = "accept", size: int = 100
) -> MessageInTransit:
    return MessageInTransit(next(message_ids), source, dest, message_type, size)


def delay_ms(network: Network, *ends: str) -> float:
    """Return how long a message takes. `ends` are its source, destination and type, as for `make_message`."""
    [time] = network.route(make_message(*ends), 5 * MS).deliver_at
    return (time - 5 * MS) / MS


def match_all(*_: str) -> bool:
    return True


def match_link(source: str, dest: str) -> Callable[[str, str, str], bool]:
    return lambda one, other, _type: (one, other) == (source, dest)


# Links without faults.


def test_default_latency_is_one_millisecond() -> None:
    assert delay_ms(make_network()) == 1


def test_simultaneous_arrivals_are_shuffled_only_across_links() -> None:
    network = make_network()

    def ranks(sent) -> list[float]:
        """Return the rank of a message at 100 arrival times. The lowest rank is delivered first."""
        return [network.rank(sent, due) for due in range(100)]

    from_n1 = ranks(make_message("n1"))
    from_n3 = ranks(make_message("n3"))
    times_n1_is_first = sum(n1 < n3 for n1, n3 in zip(from_n1, from_n3, strict=True))
    assert 20 < times_n1_is_first < 80
    assert ranks(make_message("n1", message_type="promise")) == from_n1
    assert min(from_n1) < 0 <= max(from_n1), "arrivals fall on both sides of other actions, at rank 0"


def test_last_matching_rule_wins_per_property() -> None:
    rules = (
        {"from": "n1", "latency": constant_latency("9ms"), "loss": 1.0},
        {"message": "accept", "latency": constant_latency("3ms")},
        {"to": "n2", "loss": 0.0},
    )
    assert delay_ms(make_network(*rules)) == 3
    assert make_network(*rules).route(make_message("n1", "n3"), 0).dropped == "loss"
    assert delay_ms(make_network(*rules), "n4", "n2", "learn") == 1


@pytest.mark.parametrize(
    ("rule", "ends", "matches"),
    [
        ({"to": "acceptor"}, ("n1", "n3"), True),
        ({"to": "acceptor"}, ("n3", "n1"), False),
        ({"from": "c1"}, ("c1", "n1"), True),
        ({"from": "c1"}, ("c2", "n1"), False),
        ({"message": "accept"}, ("n1", "n2", "accept"), True),
        ({"message": "accept"}, ("n1", "n2", "prepare"), False),
        ({"from": ["n1", "clients"], "to": ["n2", "n4"]}, ("n1", "n4"), True),
        ({"from": ["n1", "clients"], "to": ["n2", "n4"]}, ("c7", "n2"), True),
        ({"from": ["n1", "clients"], "to": ["n2", "n4"]}, ("n2", "n1"), False),
    ],
    ids=[
        *("to the role", "from the role", "that client", "another client", "that type", "another type"),
        *("node in a list", "client in a list", "the way back"),
    ],
)
def test_rule_matches_by_node_role_client_and_message(
    rule: dict[str, Any], ends: tuple[str, ...], matches: bool
) -> None:
    assert (delay_ms(make_network(rule | {"latency": constant_latency("7ms")}), *ends) == 7) is matches


def test_message_to_self_is_instant_unless_a_rule_names_that_link() -> None:

    everywhere = {"latency": constant_latency("7ms"), "loss": 1.0}
    assert delay_ms(make_network(everywhere, {"from": "acceptor", "to": "acceptor", "loss": 1.0}), "n2", "n2") == 0
    assert delay_ms(make_network({"from": "n2", "to": "n2", "latency": constant_latency("7ms")}), "n2", "n2") == 7


def test_no_fault_blocks_a_message_to_self() -> None:
    network = make_network()
    network.add_effect(Effect(match_all, cut=True))
    assert network.route(make_message("n2", "n2"), 0).deliver_at == (0,)
    assert network.blocking_fault(make_message("n2", "n2")) is None


def test_loss_and_duplication_follow_their_probabilities() -> None:
    lossy = make_network(loss=0.2, duplicate=0.1)
    deliveries = [lossy.route(make_message(), 0) for _ in range(5_000)]
    lost = sum(delivery.dropped == "loss" for delivery in deliveries)
    duplicated = sum(len(delivery.deliver_at) == 2 for delivery in deliveries)

    assert lost == pytest.approx(5_000 * 0.2, rel=0.09)
    assert duplicated == pytest.approx(5_000 * (1 - 0.2) * 0.1, rel=0.19)  # A lost message is not duplicated.
    assert all(delivery.faults == () for delivery in deliveries)


# Partitions.


def test_partition_drops_new_and_in_flight_messages() -> None:
    network = make_network()
    in_flight = make_message()
    assert network.route(in_flight, 0).deliver_at == (MS,)
    effect = Effect(match_link("n1", "n2"), occurrence=4, cut=True)
    network.add_effect(effect)
    delivery = network.route(make_message(), 0)
    assert (delivery.deliver_at, delivery.dropped, delivery.faults) == ((), "cut", (4,))
    assert network.blocking_fault(in_flight) == 4
    assert network.remove_effect(effect, MS) == []
    assert effect.affected_count == 2
    assert network.blocking_fault(make_message()) is None


def test_one_way_partition_leaves_the_reverse_link_open() -> None:
    network = make_network()
    network.add_effect(Effect(match_link("n1", "n2"), cut=True))
    assert network.route(make_message("n2", "n1"), 0).deliver_at == (MS,)
    assert network.blocking_fault(make_message("n2", "n1")) is None


def test_overlapping_partitions_both_count_a_dropped_message() -> None:
    network = make_network()
    one = Effect(match_all, cut=True)
    other = Effect(match_link("n1", "n2"), occurrence=1, cut=True)
    network.add_effect(one)
    network.add_effect(other)
    assert network.route(make_message(), 0).faults == (0, 1)
    network.remove_effect(one, 0)
    assert network.route(make_message(), 0).faults == (1,)
    assert network.route(make_message("n2", "n1"), 0).dropped is None
    assert (one.affected_count, other.affected_count) == (1, 2)


# Held messages.


def test_released_message_gets_a_new_latency() -> None:
    network = make_network()
    hold = Effect(match_all, occurrence=3, held=True)
    network.add_effect(hold)
    held = [make_message(), make_message()]
    assert all(network.route(one, 0).held for one in held)
    released = network.remove_effect(hold, 50 * MS)
    assert hold.affected_count == 2
    assert [one for one, _ in released] == held
    assert [(delivery.deliver_at, delivery.faults) for _, delivery in released] == [((51 * MS,), (3,))] * 2


def test_message_is_held_until_the_last_hold_ends() -> None:
    network = make_network()
    first = Effect(match_all, occurrence=0, held=True)
    second = Effect(match_all, occurrence=1, held=True)
    network.add_effect(first)
    network.add_effect(second)
    network.route(make_message(), 0)
    [(_, delivery)] = network.remove_effect(first, 5 * MS)
    assert delivery.held
    [(_, delivery)] = network.remove_effect(second, 9 * MS)
    assert delivery.deliver_at == (10 * MS,)


def test_message_released_into_a_partition_is_dropped() -> None:
    network = make_network()
    hold = Effect(match_all, held=True)
    network.add_effect(hold)
    network.route(make_message(), 0)
    network.add_effect(Effect(match_all, occurrence=1, cut=True))
    [(_, delivery)] = network.remove_effect(hold, 5 * MS)
    assert (delivery.dropped, delivery.faults) == ("cut", (0, 1))


# Delays, loss and bandwidth.


def test_delays_add_up() -> None:
    slow = make_network()
    effects = [Effect(match_all, occurrence=number, delay=ConstantSampler(0.01)) for number in (0, 1)]
    for effect in effects:
        slow.add_effect(effect)
    delivery = slow.route(make_message(), 0)
    assert (delivery.deliver_at, delivery.faults) == ((21 * MS,), (0, 1))
    assert [effect.affected_count for effect in effects] == [1, 1]


def test_effect_does_not_count_messages_that_the_link_lost() -> None:
    lossy = make_network(loss=1.0)
    effect = Effect(match_all, loss=1.0)
    lossy.add_effect(effect)
    assert lossy.route(make_message(), 0).faults == ()
    assert effect.affected_count == 0


def test_bandwidth_is_limited_per_link() -> None:
    network = make_network()
    network.add_effect(Effect(match_all, bandwidth=1000.0))  # One byte per millisecond.
    assert [network.route(make_message(size=10), 0).deliver_at for _ in range(3)] == [
        (11 * MS,),
        (21 * MS,),
        (31 * MS,),
    ]
    assert network.route(make_message("n3", "n2", size=10), 0).deliver_at == (11 * MS,)


def test_effect_can_count_per_link() -> None:
    network = make_network()
    network.add_effect(Effect(match_all, loss=1.0, skip=1, limit=1, per_link=True))
    sent = [("n1", "n2"), ("n1", "n3"), ("n1", "n2"), ("n1", "n2"), ("n1", "n3")]
    assert [network.route(make_message(*ends), 0).dropped for ends in sent] == [None, None, "loss", None, "loss"]


@pytest.mark.parametrize("damage", [{"loss": 1.0}, {"reset": 1.0}, {"cut": True}], ids=str)
def test_on_spent_is_called_once(damage) -> None:
    network = make_network()
    calls = []
    network.add_effect(Effect(match_all, **damage, limit=2, on_spent=lambda: calls.append("spent")))
    network.route(make_message(), 0)
    assert calls == []
    network.route(make_message(), 0)
    network.route(make_message(), 0)
    assert calls == ["spent"]


def test_message_is_dropped_only_if_it_would_wait_longer_than_the_queue_allows() -> None:
    network = make_network()
    network.add_effect(Effect(match_all, bandwidth=100, max_queue_s=1))  # A message takes 1 s.
    assert [network.route(make_message(), 5 * MS).deliver_at for _ in range(3)] == [(1006 * MS,), (2006 * MS,), ()]


def test_rule_can_duplicate_the_messages_of_one_link() -> None:
    network = make_network({"from": "n1", "duplicate": 1.0})
    assert [len(network.route(make_message(source), 0).deliver_at) for source in ("n1", "n3")] == [2, 1]


@pytest.mark.parametrize(("damage", "copies"), [("loss", 0), ("duplicate", 2)])
def test_effect_follows_its_probability_and_counts_what_it_hit(damage: str, copies: int) -> None:
    network = make_network()
    effect = Effect(match_all, **{damage: 0.2})
    network.add_effect(effect)
    hit_count = sum(len(network.route(make_message(), 0).deliver_at) == copies for _ in range(200))
    assert 20 < hit_count == effect.affected_count < 60


def test_client_takes_the_links_of_its_home_region() -> None:
    network = make_network({"from": "eu", "loss": 1.0}, regions={"eu": ["n1"], "us": ["n2", "n3"]})
    network.locate_clients_with({"c1": "n1", "c2": "n2"}.get)
    assert [network.route(make_message(client), 0).dropped for client in ("c1", "c2")] == ["loss", None]


def test_only_effects_that_rewrite_bodies_are_handed_to_the_caller() -> None:
    network = make_network()
    rewriting = Effect(match_all, change=dict)
    network.add_effect(rewriting)
    network.add_effect(Effect(match_all))
    assert network.route(make_message(), 0).body_changes == (rewriting,)


def test_message_comes_before_a_simultaneous_timer_half_of_the_time() -> None:
    network = make_network()
    at_start = [network.rank(make_message(f"c{number}"), 0) for number in range(400)]
    on_one_link = [network.rank(make_message(), time_ns) for time_ns in range(400)]
    for ranks in (at_start, on_one_link):
        assert 160 < sum(rank < 0 for rank in ranks) < 240


# Ordered links.


def is_vote(_source: str, _dest: str, message_type: str) -> bool:
    return message_type == "vote"


@pytest.mark.parametrize(("ordered", "expected_ms"), [(True, 10), (False, 1)])
def test_slow_message_blocks_only_its_own_ordered_link(*, ordered: bool, expected_ms: int) -> None:
    network = make_network(ordered=ordered)
    network.add_effect(Effect(is_vote, delay=ConstantSampler(0.009)))
    assert delay_ms(network, "n1", "n2", "vote") == 10
    assert delay_ms(network, "n1", "n2") == expected_ms
    assert delay_ms(network, "n1", "n3") == 1


def test_ordered_link_waits_for_the_later_copy_but_not_for_a_lost_message() -> None:
    network = make_network(ordered=True, latency=constant_latency("0ms"))
    network.add_effect(Effect(is_vote, delay=ConstantSampler(0.009)))
    network.add_effect(Effect(is_vote, duplicate=1))
    network.add_effect(Effect(is_vote, loss=1, limit=1))
    for expected_ms in (0, 9):
        network.route(make_message(message_type="vote"), 5 * MS)
        assert delay_ms(network) == expected_ms


def test_ordered_link_holds_later_messages_and_releases_all_through_timers() -> None:
    network = make_network(ordered=True, latency=constant_latency("0ms"))
    hold, other = Effect(is_vote, held=True), Effect(is_vote)
    network.add_effect(hold)
    network.add_effect(other)
    first, second = make_message(message_type="vote"), make_message()
    assert network.route(first, 0).held
    network.remove_effect(other, 0)
    assert network.route(second, 0).held
    assert network.route(make_message(dest="n3"), 0).deliver_at == (0,)
    released = [(message, delivery.deliver_at) for message, delivery in network.remove_effect(hold, MS)]
    assert released == [(first, (MS + 1,)), (second, (MS + 1,))]


# What the TCP proxy and the packet switch ask.


def test_link_is_clear_without_latency_and_faults() -> None:
    network = make_network({"from": "n4", "latency": constant_latency("1ms")}, latency=constant_latency("0ms"))
    assert network.is_clear("n1", "n9")
    network.add_effect(Effect(match_link("n1", "n9")))
    network.add_effect(Effect(is_vote))
    assert [source for source in ("n1", "n2", "n3", "n4") if network.is_clear(source, "n9")] == ["n2", "n3"]


def test_narrowest_bandwidth_of_a_link_decides() -> None:
    network = make_network()
    assert network.busy_until_ns("n1", "n2") == 0
    for bandwidth in (1000, 100, None):
        network.add_effect(Effect(match_link("n1", "n2"), bandwidth=bandwidth))
    network.route(make_message(), 0)
    assert (network.bandwidth("n1", "n2"), network.busy_until_ns("n1", "n2")) == (100, 1000 * MS)
    assert (network.bandwidth("n2", "n1"), network.busy_until_ns("n2", "n1")) == (None, 0)


def test_link_is_cut_only_if_all_its_messages_are() -> None:
    network = make_network()
    network.add_effect(Effect(lambda source, *_: source == "n1", cut=True))
    network.add_effect(Effect(is_vote, cut=True))
    assert network.cut_links(["n1", "n2", "n3"]) == {("n1", "n2"), ("n1", "n3")}


@pytest.mark.parametrize(
    ("damage", "hits_nodes", "hits_clients"),
    [({"loss": 1}, True, False), ({"loss": 1}, False, True), ({"cut": True}, True, True)],
)
def test_loss_of_packets_spares_the_requests_of_clients(damage, hits_nodes, hits_clients) -> None:
    packets = Mock(PacketNetwork)
    packets.add_effect.return_value = hits_nodes
    packets.remove_effect.return_value = 7
    network = make_network()
    network.delegate_to(packets)
    effect = Effect(match_all, **damage)
    network.add_effect(effect)
    assert bool(network.route(make_message("c1"), 0).dropped) == hits_clients
    assert network.remove_effect(effect, 0) == []
    assert effect.affected_count == 7 + hits_clients


def test_beside_packets_only_a_rule_for_clients_loses_requests() -> None:
    network = make_network({"to": "n2", "loss": 1.0}, {"from": "c2", "loss": 1.0}, loss=1.0)
    network.delegate_to(Mock(PacketNetwork))
    assert [network.route(make_message(client), 0).dropped for client in ("c1", "c2")] == [None, "loss"]


def test_power_cut_is_counted_and_discards_unsent_packets() -> None:
    network, packets = make_network(), Mock(PacketNetwork)
    network.delegate_to(packets)
    network.cut_power("n1")
    assert network.power_cuts == {"n1": 1}
    packets.cut_power.assert_called_once_with("n1")
