"""Chooses the rate for an application whose file names none, from what it serves in the warm-up.

Real applications differ a hundredfold. A rate that overloads one would measure the overload, and not the faults.
"""

from collections.abc import Awaitable, Callable

import trio

from chaosctl.analysis.findings.overload import LOAD_SHARE
from chaosctl.support.units import round_rate

MAX_RATE = 10.0
"""Operations per second. Each causes many messages, and a single worker must keep up."""

MAX_ITERATION_RATE = 2.0
"""Iterations of a scenario per second. Each is a process, with several requests."""

ROUNDS = 3

CLIENT_COUNTS = (1, 4)
"""An application that mostly waits for others serves more with several clients."""

Attempt = Callable[[], Awaitable[bool]]
"""Sends an operation, or runs an iteration of the scenario. Returns whether the application has served it."""


async def choose_rate(attempts: list[Attempt], max_rate: float) -> float:
    """Return a rate at which the application serves an even mix of these attempts with ease."""
    rate = 0.0
    for client_count in CLIENT_COUNTS:
        round_count = max(1, ROUNDS // client_count)
        rate = max(rate, LOAD_SHARE * await _served_per_s(attempts * round_count, client_count))
        if rate >= max_rate:
            return max_rate
    return round_rate(rate) if rate else max_rate  # If it serves nothing, no rate helps, and the verdict says so.


async def _served_per_s(attempts: list[Attempt], client_count: int) -> float:
    served_count = 0

    async def run_client() -> None:
        nonlocal served_count
        for attempt in attempts:
            is_served = await attempt()
            served_count += is_served

    since_s = trio.current_time()
    async with trio.open_nursery() as nursery:
        for _ in range(client_count):
            nursery.start_soon(run_client)
    return served_count / (trio.current_time() - since_s)
