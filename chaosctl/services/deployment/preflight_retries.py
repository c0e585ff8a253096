"""Decides for how long the preflight repeats an operation that fails without showing a wrong request.

A cluster may first have to elect a leader, and responds with any error until then, so it gets its `start_timeout`. A
program without peers has nothing to wait for once it is ready. If it keeps responding with 500, it has raised an
exception, as Express does for a missing field, and Django for a POST without its trailing slash.
"""

from http import HTTPStatus

import trio

from chaosctl.recording.records import Operation
from chaosctl.services.experiment.connections import may_hold_elections
from chaosctl.services.experiment.model import ServiceSystem

ELECTION_RETRY_S = 1.0
RETRY_S = 0.2
"""Pauses after each node has failed once: with and without a cluster."""

MAX_SERVER_ERRORS = 10
"""Responses with 500 in a row, for each node. A service that fails every other request has them once in 1,000 tries."""

SERVER_ERROR_ADVICE = (
    "Correct the request, or fix the service. If it is only starting, let `ready` succeed only when it can serve."
)


class Retries:
    """The failed attempts of the operations that go to one service."""

    def __init__(self, system: ServiceSystem, service: str) -> None:
        self._deadline = trio.current_time() + system.services[service].start_timeout
        self.may_elect = may_hold_elections(system)
        self._max_server_errors = MAX_SERVER_ERRORS * len(system.replicas()[service])
        self._server_errors = 0

    def saw(self, row: Operation) -> None:
        is_server_error = row.status == HTTPStatus.INTERNAL_SERVER_ERROR
        self._server_errors = self._server_errors + 1 if is_server_error else 0

    @property
    def is_broken(self) -> bool:
        """Whether the service keeps responding with 500, and time will not help."""
        return self._server_errors >= self._max_server_errors and not self.may_elect

    @property
    def is_late(self) -> bool:
        return trio.current_time() > self._deadline

    async def pause(self) -> None:
        await trio.sleep(ELECTION_RETRY_S if self.may_elect else RETRY_S)
