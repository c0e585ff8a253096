"""Polling for tests that observe other processes, so that they hold on a slow machine without a fixed sleep."""

import time
from collections.abc import Callable
from typing import TypeVar

from tests.conftest import HANG_TIMEOUT_S

POLL_INTERVAL_S = 0.02

T = TypeVar("T")


def wait_until(condition: Callable[[], T]) -> T:
    """Call `condition` until its result is truthy, and return that result. Fail the test if it never is."""
    deadline = time.monotonic() + HANG_TIMEOUT_S
    while not (result := condition()):
        assert time.monotonic() < deadline, f"the condition was still false after {HANG_TIMEOUT_S} s"
        time.sleep(POLL_INTERVAL_S)
    return result
