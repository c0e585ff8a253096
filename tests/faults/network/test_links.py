"""Properties of delivery times that hold for any link and any seed.

`arrival_times` returns the times in ns at which a message arrives: none if it is lost, two if it is duplicated. An
`Effect` is what a fault does to the messages that it matches: `apply` changes their arrival times.
"""

from itertools import pairwise
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from chaosctl.experiment.latency import sampler
from chaosctl.experiment.model import Exponential
from chaosctl.experiment.values import Range
from chaosctl.faults.network.effect import Effect
from chaosctl.faults.network.link import Link, MessageInTransit
from chaosctl.support.units import NS_PER_S

MS = 1_000_000
LATENCY = sampler(Exponential.model_validate({"mean": "2ms"}))
EXTRA_DELAY = Range(0.005, 0.01).draw
probabilities = st.floats(0, 1)
times_ns = st.integers(0, 10**12)
gaps_ns = st.integers(0, 10 * MS)
sizes = st.integers(1, 5000)
seeds = st.integers(0, 2**32)


def make_message(size: int = 100) -> MessageInTransit:
    return MessageInTransit(id=1, source="n1", dest="n2", type="accept", size=size)


def match_all(*_: str) -> bool:
    return True


@pytest.mark.thorough
@given(times_ns, probabilities, probabilities, seeds)
def test_message_is_never_delivered_before_it_was_sent(now: int, loss: float, duplicate: float, seed: int) -> None:
    assert all(time >= now for time in Link(LATENCY, loss, duplicate).arrival_times(now, Random(seed)))


@pytest.mark.thorough
@given(times_ns, probabilities, seeds)
def test_link_that_loses_everything_delivers_nothing(now: int, duplicate: float, seed: int) -> None:
    assert Link(LATENCY, loss=1.0, duplicate=duplicate).arrival_times(now, Random(seed)) == []


@pytest.mark.thorough
@given(times_ns, seeds)
def test_link_that_doubles_everything_delivers_twice(now: int, seed: int) -> None:
    assert len(Link(LATENCY, duplicate=1.0).arrival_times(now, Random(seed))) == 2


@pytest.mark.thorough
@given(times_ns, probabilities, probabilities, seeds)
def test_same_seed_gives_the_same_deliveries(now: int, loss: float, duplicate: float, seed: int) -> None:
    link = Link(LATENCY, loss, duplicate)
    assert link.arrival_times(now, Random(seed)) == link.arrival_times(now, Random(seed))


@pytest.mark.thorough
@given(probabilities, probabilities, probabilities, seeds)
def test_effect_never_makes_a_delivery_earlier(loss: float, duplicate: float, reorder: float, seed: int) -> None:
    effect = Effect(match_all, loss=loss, duplicate=duplicate, reorder=reorder, delay=EXTRA_DELAY, bandwidth=1e6)
    sent_ns = 1000
    due_ns = 1500
    times = effect.apply([due_ns], sent_ns, make_message(), Link(LATENCY), Random(seed))
    assert all(time >= sent_ns for time in times)
    assert not times or times[0] >= due_ns


@pytest.mark.thorough
@given(st.lists(st.tuples(gaps_ns, sizes), min_size=1, max_size=30))
def test_bandwidth_limit_queues_messages_without_loss(sends: list[tuple[int, int]]) -> None:
    bandwidth = 1e6  # Bytes per second.
    effect = Effect(match_all, bandwidth=bandwidth)
    random = Random(1)
    now = 0
    previous_arrival = 0
    for gap, size in sends:
        now += gap
        [arrival] = effect.apply([now], now, make_message(size), Link(LATENCY), random)
        assert arrival == max(now, previous_arrival) + round(size * NS_PER_S / bandwidth)
        previous_arrival = arrival


def test_reordered_message_is_overtaken_by_the_next() -> None:
    effect = Effect(match_all, reorder=0.5, delay=EXTRA_DELAY)
    random = Random(2)
    arrivals = []
    for sent_ns in range(0, 100 * MS, MS):
        [arrival] = effect.apply([sent_ns + MS], sent_ns, make_message(), Link(LATENCY), random)
        arrivals.append(arrival)

    overtaken = sum(arrival > next_arrival for arrival, next_arrival in pairwise(arrivals))
    assert 15 < overtaken < 50, "half of the 100 messages are delayed, and the next overtakes most of those"


@given(st.integers(0, 5), st.integers(1, 5))
def test_skip_and_limit_select_a_range_of_messages(skip: int, limit: int) -> None:
    effect = Effect(match_all, skip=skip, limit=limit)
    selected = [number for number in range(12) if effect.selects(make_message())]
    assert selected == list(range(skip, skip + limit))
