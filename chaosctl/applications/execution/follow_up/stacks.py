"""Notes the stack traces that programs log during a trial."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise

from chaosctl.applications.execution.client import TrialClient
from chaosctl.applications.records.stack_traces import stack_traces
from chaosctl.applications.records.trials import Stacks, StackTrace, Trial
from chaosctl.faults.network.labelled import LabelledMessage
from chaosctl.services.requests.logs import LogMark

MAX_TRACES = 4
"""For the first attempt, and for all retries."""


class StackWatcher:
    """Reads the logs of programs. It is made before the warm-up, so that it can leave out what needs no fault."""

    def __init__(self, client: TrialClient) -> None:
        self._client = client
        self._start = LogMark(client.members)
        self._usual: set[StackTrace] = set()

    def learn(self) -> None:
        self._usual = set(self._between(self._start, LogMark(self._client.members)))

    @contextmanager
    def watching(self, trial: Trial) -> Iterator[list[LogMark]]:
        """Surround the requests of a trial, and the wait for their work. Yield the marks for `logged`."""
        marks: list[LogMark] = []  # At the first request, and at the first retry.

        def mark_request(message: LabelledMessage) -> None:
            if not (message.connection or message.is_answer) and len(marks) < (1 if trial.race else 2):
                marks.append(LogMark(self._client.members))

        with self._client.watching(mark_request):
            yield marks
        marks.append(LogMark(self._client.members))

    def logged(self, marks: list[LogMark]) -> Stacks:
        """Return the unusual traces of a trial that was watched."""
        by_attempt = (self._between(start, end)[:MAX_TRACES] for start, end in pairwise(marks))
        return Stacks(first_attempt=next(by_attempt, []), retries=next(by_attempt, []))

    def _between(self, start: LogMark, end: LogMark) -> list[StackTrace]:
        traces = []
        for name, nodes in self._client.system.replicas().items():
            service = self._client.system.services[name]
            if service.kind or service.stub:
                continue
            for node in nodes:
                traces += stack_traces(start.lines_until(end, node), name)
        return [trace for trace in traces if trace not in self._usual]
