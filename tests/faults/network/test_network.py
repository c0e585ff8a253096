"""Routing: link rules, partitions, held messages, and the count of messages that each fault affected.

`route(message, now_ns)` returns a delivery: the arrival times in ns, or why the message was dropped. An `Effect` is
what a fault does to the messages that it matches. Its `occurrence` is the fault's number, which appears in
`delivery.faults`. Unless a test says otherwise, a message goes from n1 to n2 and takes 1 ms.
"""

from collections.abc import Callable
from itertools import count
from random import Random
from typing import Any

import pytest

from chaosctl.experiment.latency import ConstantSampler
from chaosctl.experiment.model import Constant, LinkRule, NetworkTable
from chaosctl.faults.network.effect import Effect
from chaosctl.faults.network.link import MessageInTransit
from chaosctl.faults.network.network import Network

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
