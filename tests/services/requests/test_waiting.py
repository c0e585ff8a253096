"""The wait for late work, in virtual time."""

from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from chaosctl.services.requests.waiting import Unfinished, wait_for_work
from chaosctl.support.units import NS_PER_S


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize(
    ("progress_until", "done_at", "stall", "ends_at"),
    [
        pytest.param(0, 3, 0, 3, id="done"),
        pytest.param(0, 99, 0, 10, id="no progress"),
        pytest.param(8, 99, 0, 18, id="progress renews the patience"),
        pytest.param(99, 99, 0, 40, id="endless progress"),
        pytest.param(0, 99, 50, 20, id="a busy machine doubles it at most"),
    ],
)
def test_the_wait_ends_when_the_work_is_done_or_stands_still(progress_until, done_at, stall, ends_at):
    time = MockClock(autojump_threshold=0)

    async def sleep(duration_ns):
        await trio.sleep(duration_ns / NS_PER_S)

    clock = SimpleNamespace(
        now_ns=lambda: round(time.current_time() * NS_PER_S),
        sleep=sleep,
        stalls=lambda: [(0, stall * NS_PER_S)],
    )

    async def look():
        now = time.current_time()
        return Unfinished(10 * NS_PER_S, min(now, progress_until)) if now < done_at else None

    left = trio.run(wait_for_work, clock, look, 40 * NS_PER_S, clock=time)
    assert (int(time.current_time()), left is None) == (ends_at, ends_at == done_at)
