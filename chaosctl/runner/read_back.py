"""Reads back what clients have written, before a later write or fault can hide its loss.

The load writes more all the while, so on a slow machine each read-back would be longer than the last. A long one
therefore pauses the load, but only while all requests succeed, because a pause would hide an outage from the metrics.
"""

from collections import deque
from collections.abc import Iterable
from contextlib import ExitStack

from chaosctl.recording.records import Operation
from chaosctl.runner.journaling.clock import POLL_NS, RunClock
from chaosctl.runner.prober import PARALLEL_PROBES
from chaosctl.runner.workloads.clients import Clients
from chaosctl.runner.workloads.workload import Invocation
from chaosctl.support.units import NS_PER_S

PAUSE_AFTER_NS = NS_PER_S
"""The load pauses once a read-back has gone on for this long without a failure. It resumes after as long a silence."""


class ReadBack:
    """Sends probes, each to its node, a few at a time. With `to_any_node`, they fail over as the load does."""

    def __init__(
        self, clients: Clients, clock: RunClock, probes: Iterable[tuple[Invocation, str]], *, to_any_node: bool = False
    ) -> None:
        self._clients = clients
        self._clock = clock
        self._unsent = deque(probes)
        self._to_any_node = to_any_node
        self._calm_since_ns = clock.now_ns()
        self._last_outcome_ns = clock.now_ns()
        self._pause = ExitStack()

    async def run(self, deadline_ns: int) -> None:
        """Return when the probes have ended. Those that are unsent at the deadline are dropped, and prove nothing."""
        self._clients.on_outcome.append(self._saw_outcome)
        try:
            while self._unsent and self._clock.now_ns() < deadline_ns:
                self._pause_or_resume()
                self._send_more()
                await self._clock.sleep(POLL_NS)
        finally:
            self._unsent.clear()
            self._clients.on_outcome.remove(self._saw_outcome)
            self._pause.close()
        await self._clients.finish_probes()

    def _pause_or_resume(self) -> None:
        now_ns = self._clock.now_ns()
        is_calm = now_ns - self._calm_since_ns >= PAUSE_AFTER_NS
        is_silent = now_ns - self._last_outcome_ns >= PAUSE_AFTER_NS
        if is_silent or not is_calm:
            self._pause.close()
        elif not self._clients.pause.is_active:
            self._pause.enter_context(self._clients.pause.during())

    def _send_more(self) -> None:
        for _ in range(min(len(self._unsent), PARALLEL_PROBES - self._clients.pending_probes)):
            probe, node = self._unsent.popleft()
            self._clients.send_probe(probe, node, to_any_node=self._to_any_node)

    def _saw_outcome(self, _invocation: Invocation, _node: str, _sent_ns: int, row: Operation) -> None:
        self._last_outcome_ns = row.time
        if not row.is_result:
            self._calm_since_ns = row.time
        self._clock.call_at(self._clock.now_ns(), self._send_more)  # By then, the client of this outcome is free.
