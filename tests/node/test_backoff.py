"""The waits between the tries of a message double from `retry_interval`, vary at random, and stop growing."""

from types import SimpleNamespace

import pytest

from chaosctl import Backoff, Role
from tests.patterns.fake_calls import FakeCalls


@pytest.fixture
def role():
    return Role(FakeCalls("n1", ["n1"], SimpleNamespace(retry_interval=0.1), []))


def test_waits_double_up_to_a_limit_and_differ_between_messages(role):
    first, second = ([backoff.next_wait() for _ in range(6)] for backoff in (Backoff(role), Backoff(role)))

    assert first[0] == second[0] == 0.1
    assert first == pytest.approx([0.1, 0.2, 0.4, 0.8, 0.8, 0.8], rel=0.2)
    assert not set(first[1:]) & set(second[1:])


def test_a_role_that_looks_at_intervals_keeps_the_same_waits(role):
    backoff = Backoff(role)
    due_s = [0.01 * look for look in range(1, 181) if backoff.is_due(0.01)]

    assert due_s == pytest.approx([0.1, 0.3, 0.7, 1.5], rel=0.2)
