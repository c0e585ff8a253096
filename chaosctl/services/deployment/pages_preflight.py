"""The preflight of a list that has pages. `preflight.py` says what a preflight is for."""

from collections.abc import Awaitable, Callable, Iterator
from itertools import islice
from typing import Any

from msgspec.structs import replace

from chaosctl.recording.records import Operation
from chaosctl.runner.workloads.workload import Invocation

PAGED_COUNT = 110
"""How many values we store to get a second page. Few services put more than 100 on a page."""

Send = Callable[..., Awaitable[Operation]]
"""Sends an operation. Its keyword arguments are fields of the `Expectation`."""

WaitFor = Callable[[Invocation, Callable[[Any], bool]], Awaitable[bool]]
"""Repeats a read for a while, and returns whether its value has passed the test."""


async def try_pages(writes: Iterator[Invocation], listing: Invocation, send: Send, wait_for: WaitFor) -> None:
    """Try to fill more than a page, so that wrong paging stops the run now, and right paging is proven."""
    stored = await store_values(islice(writes, PAGED_COUNT), listing.node, send)
    if not await wait_for(listing, lambda values: all(value in values for value in stored)):
        await send(listing, written=stored, has_pages=True)


async def store_values(writes: Iterator[Invocation], node: str | None, send: Send) -> list[Any]:
    """Send writes until one fails, and return the values that they have stored."""
    stored = []
    for write in writes:
        row = await send(replace(write, node=node))
        if row.type != "ok":  # The service may limit the rate.
            break
        stored.append(_stored_value(write))
    return stored


def _stored_value(write: Invocation) -> object:
    if write.f == "create":
        _name, value = write.value
        return value
    return write.value
