"""Routing: link rules, partitions, held messages, and the count of messages that each fault affected.

`route(message, now_ns)` returns a delivery: the arrival times in ns, or why the message was dropped. An `Effect` is
what a fault does to the messages that it matches. Its second argument is the number of the fault, which appears in
`delivery.faults`, and `touched` counts the messages that it affected.
"""

from collections.abc import Callable
from itertools import count
from random import Random
from typing import Any

import pytest

from chaosctl.experiment.latency import Fixed
from chaosctl.experiment.model import Constant, LinkRule
from chaosctl.experiment.model import Network as NetworkModel
from chaosctl.network.network import Effect, Message, Network

MS = 1_000_000
ROLES = {"acceptor": ("n2", "n3")}
numbers = count(1)


def latency(text: str) -> Constant:
    return Constant.model_validate({"mean": text})


def network(*rules: dict[str, Any], **keys: Any) -> Network:
    """Return a network with these `[[network.links]]` rules, and these keys of `[network]`."""
    links = [LinkRule.model_validate(rule) for rule in rules]
    return Network(NetworkModel(links=links, **keys), ROLES, Random(5))


def message(source: str = "n1", dest: str = "n2", message: str = "accept", size: int = 100) -> Message:
    return Message(next(numbers), source, dest, message, size)


def delay_ms(net: Network, *ends: str) -> float:
    """Return how long a message takes. `ends` are its source, destination and type, as for `message`."""
    [time] = net.route(message(*ends), 5 * MS).deliver_at
    return (time - 5 * MS) / MS


def match_all(*_: str) -> bool:
    return True


def match_link(source: str, dest: str) -> Callable[[str, str, str], bool]:
    return lambda one, other, _type: (one, other) == (source, dest)


def test_default_latency_is_one_millisecond() -> None:
    assert delay_ms(network()) == 1


def test_simultaneous_arrivals_are_shuffled_only_across_links() -> None:
    net = network()

    def ranks(sent) -> list[float]:
        """Return the rank of a message at 100 arrival times. The lowest rank is delivered first."""
        return [net.rank(sent, due) for due in range(100)]

    from_n1 = ranks(message("n1"))
    from_n3 = ranks(message("n3"))
    times_n1_is_first = sum(n1 < n3 for n1, n3 in zip(from_n1, from_n3, strict=True))
    assert 20 < times_n1_is_first < 80
    assert ranks(message("n1", message="promise")) == from_n1
    assert min(from_n1) < 0 <= max(from_n1), "arrivals fall on both sides of other actions, at rank 0"


def test_last_matching_rule_wins_per_property() -> None:
    rules = (
        {"from": "n1", "latency": latency("9ms"), "loss": 1.0},
        {"message": "accept", "latency": latency("3ms")},
        {"to": "n2", "loss": 0.0},
    )
    assert delay_ms(network(*rules)) == 3
    assert network(*rules).route(message("n1", "n3"), 0).dropped == "loss"
    assert delay_ms(network(*rules), "n4", "n2", "learn") == 1


@pytest.mark.parametrize(
    ("rule", "ends", "matches"),
    [
        ({"to": "acceptor"}, ("n1", "n3"), True),
        ({"to": "acceptor"}, ("n3", "n1"), False),
        ({"from": "c1"}, ("c1", "n1"), True),
        ({"from": "c1"}, ("c2", "n1"), False),
        ({"message": "accept"}, ("n1", "n2", "accept"), True),
        ({"message": "accept"}, ("n1", "n2", "prepare"), False),
    ],
)
def test_rule_matches_by_node_role_client_and_message(
    rule: dict[str, Any], ends: tuple[str, ...], matches: bool
) -> None:
    assert (delay_ms(network(rule | {"latency": latency("7ms")}), *ends) == 7) is matches


def test_message_to_self_is_instant_unless_a_rule_names_that_link() -> None:
    everywhere = {"latency": latency("7ms"), "loss": 1.0}
    assert delay_ms(network(everywhere, {"from": "acceptor", "to": "acceptor", "loss": 1.0}), "n2", "n2") == 0
    assert delay_ms(network({"from": "n2", "to": "n2", "latency": latency("7ms")}), "n2", "n2") == 7
    net = network()
    net.add_effect(Effect(match_all, cut=True))
    assert net.route(message("n2", "n2"), 0).deliver_at == (0,)
    assert net.blocking_fault(message("n2", "n2")) is None


def test_loss_and_duplication_follow_their_probabilities() -> None:
    lossy = network(loss=0.2, duplicate=0.1)
    deliveries = [lossy.route(message(), 0) for _ in range(5_000)]
    assert 900 < sum(delivery.dropped == "loss" for delivery in deliveries) < 1100
    assert 320 < sum(len(delivery.deliver_at) == 2 for delivery in deliveries) < 480
    assert all(delivery.faults == () for delivery in deliveries)


def test_partition_drops_new_and_in_flight_messages() -> None:
    net = network()
    in_flight = message()
    assert net.route(in_flight, 0).deliver_at == (MS,)
    effect = Effect(match_link("n1", "n2"), 4, cut=True)
    net.add_effect(effect)
    delivery = net.route(message(), 0)
    assert (delivery.deliver_at, delivery.dropped, delivery.faults) == ((), "cut", (4,))
    assert net.blocking_fault(in_flight) == 4
    assert net.remove_effect(effect, MS) == []
    assert effect.touched == 2
    assert net.blocking_fault(message()) is None


def test_one_way_partition_leaves_the_reverse_link_open() -> None:
    net = network()
    net.add_effect(Effect(match_link("n1", "n2"), cut=True))
    assert net.route(message("n2", "n1"), 0).deliver_at == (MS,)
    assert net.blocking_fault(message("n2", "n1")) is None


def test_overlapping_partitions_both_count_a_dropped_message() -> None:
    net = network()
    one = Effect(match_all, cut=True)
    other = Effect(match_link("n1", "n2"), 1, cut=True)
    net.add_effect(one)
    net.add_effect(other)
    assert net.route(message(), 0).faults == (0, 1)
    net.remove_effect(one, 0)
    assert net.route(message(), 0).faults == (1,)
    assert net.route(message("n2", "n1"), 0).dropped == ""
    assert (one.touched, other.touched) == (1, 2)


def test_released_message_gets_a_new_latency() -> None:
    net = network()
    hold = Effect(match_all, 3, held=True)
    net.add_effect(hold)
    held = [message(), message()]
    assert all(net.route(one, 0).held for one in held)
    released = net.remove_effect(hold, 50 * MS)
    assert hold.touched == 2
    assert [one for one, _ in released] == held
    assert [(delivery.deliver_at, delivery.faults) for _, delivery in released] == [((51 * MS,), (3,))] * 2


def test_message_is_held_until_the_last_hold_ends() -> None:
    net = network()
    first, second = holds = [Effect(match_all, number, held=True) for number in (0, 1)]
    for hold in holds:
        net.add_effect(hold)
    net.route(message(), 0)
    [(_, delivery)] = net.remove_effect(first, 5 * MS)
    assert delivery.held
    [(_, delivery)] = net.remove_effect(second, 9 * MS)
    assert delivery.deliver_at == (10 * MS,)


def test_message_released_into_a_partition_is_dropped() -> None:
    net = network()
    hold = Effect(match_all, held=True)
    net.add_effect(hold)
    net.route(message(), 0)
    net.add_effect(Effect(match_all, 1, cut=True))
    [(_, delivery)] = net.remove_effect(hold, 5 * MS)
    assert (delivery.dropped, delivery.faults) == ("cut", (0, 1))


def test_delays_add_up() -> None:
    slow = network()
    effects = [Effect(match_all, number, delay=Fixed(0.01)) for number in (0, 1)]
    for effect in effects:
        slow.add_effect(effect)
    delivery = slow.route(message(), 0)
    assert (delivery.deliver_at, delivery.faults) == ((21 * MS,), (0, 1))
    assert [effect.touched for effect in effects] == [1, 1]


def test_effect_does_not_count_messages_that_the_link_lost() -> None:
    lossy = network(loss=1.0)
    effect = Effect(match_all, loss=1.0)
    lossy.add_effect(effect)
    assert lossy.route(message(), 0).faults == ()
    assert effect.touched == 0


def test_bandwidth_is_limited_per_link() -> None:
    net = network()
    net.add_effect(Effect(match_all, bandwidth=1000.0))  # One byte per millisecond.
    assert [net.route(message(size=10), 0).deliver_at for _ in range(3)] == [(11 * MS,), (21 * MS,), (31 * MS,)]
    assert net.route(message("n3", "n2", size=10), 0).deliver_at == (11 * MS,)


def test_effect_can_count_per_link() -> None:
    net = network()
    net.add_effect(Effect(match_all, loss=1.0, skip=1, limit=1, per_link=True))
    sent = [("n1", "n2"), ("n1", "n3"), ("n1", "n2"), ("n1", "n2"), ("n1", "n3")]
    assert [net.route(message(*ends), 0).dropped for ends in sent] == ["", "", "loss", "", "loss"]


def test_on_spent_is_called_once() -> None:
    net = network()
    calls = []
    net.add_effect(Effect(match_all, loss=1.0, limit=2, on_spent=lambda: calls.append("spent")))
    net.route(message(), 0)
    assert calls == []
    net.route(message(), 0)
    net.route(message(), 0)
    assert calls == ["spent"]
