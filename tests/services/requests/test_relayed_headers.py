"""The application gets every value of a header that the scenario repeats."""

import h11
import trio
import trio.testing

from chaosctl.services.requests.scenario import _receive  # Only a running scenario reaches it otherwise.


def test_repeated_headers_are_combined_in_order():
    lines = ["GET / HTTP/1.1", "Host: shop", "X-Role: a", "Cookie: c=1", "X-Role: b", "x-role: c", "Cookie: d=2"]

    async def relay():
        scenario, runner = trio.testing.memory_stream_pair()
        await scenario.send_all("\r\n".join([*lines, "", ""]).encode())
        return await _receive(runner, h11.Connection(h11.SERVER))

    assert trio.run(relay).headers == {"Host": "shop", "X-Role": "a, b, c", "Cookie": "c=1; d=2"}
