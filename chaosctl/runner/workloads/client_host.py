"""What the clients need from a run. The runner implements it, for simulated time and for real time alike."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from chaosctl.analysis.history.records import Operation
from chaosctl.runner.workloads.workload import Body


class ClientHost(Protocol):
    """The clock, the network and the history, as clients use them."""

    def now_ns(self) -> int:
        """Return the run's time."""

    def call_at(self, time_ns: int, action: Callable[[], object]) -> Timer:
        """Run an action at that time."""

    def send(self, client: str, dest: str, body: Body) -> None:
        """Send a client's message."""

    def operation(self, row: Operation) -> None:
        """Add a row to the history."""


class Timer(Protocol):
    """An action that `ClientHost.call_at` has scheduled."""

    def cancel(self) -> None: ...
