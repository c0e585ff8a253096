"""Takes one run of a scenario's command, a *copy*, up to the request under test, and afterwards to its end.

A *step* is a request that may write, or several requests that the scenario sends at the same time. Each request of a
step is a *target*. A GET that comes alone is passed on at once and is no step, so a scenario may poll.

    POST /carts                             step 0
    GET /carts/7                            no step
    POST /carts/7/pay, DELETE /carts/7      step 1, with two targets

An operation of the file is a scenario with one step and no command.
"""

from dataclasses import dataclass, field
from typing import Literal, NamedTuple
from uuid import uuid4

import trio

from chaosctl.analysis.history.changes import Changes
from chaosctl.experiment.model import Race, WorkloadTable
from chaosctl.faults.network.labelled import LabelledMessage, has_label
from chaosctl.runner.application.relay import Answer
from chaosctl.runner.application.scenario import MAX_REQUESTS, Copy, Request
from chaosctl.runner.trials.client import POLL_NS, MessageKind, TrialClient
from chaosctl.support.units import NS_PER_MS, NS_PER_S

TOGETHER_NS = 30 * NS_PER_MS
"""Requests come at the same time if the scenario has not been idle for this long between them."""

MAX_TOGETHER_NS = NS_PER_S

Way = Literal["once"] | Race
"""How a target is sent: alone, or followed by a second request."""


class Sample(NamedTuple):
    """What happened when requests were sent without a fault, one after the other."""

    answers: list[Answer]
    changes: Changes
    messages: list[LabelledMessage]
    """From the first request until the work had ended, with the background."""
    outcome: str | None = None
    """For an operation with `[expect.outcomes]`: the one that it had."""


@dataclass(eq=False)
class Target:
    """A request of a scenario, and what is known about it."""

    scenario: "Scenario"
    label: str
    step: int
    position: int
    """Its place in its step."""
    is_idempotent: bool
    name: str = ""
    """The label, with a number if an earlier request has it too: `POST /orders/* #2`."""
    partner: "Target | None" = None
    """The request that races with it, if the scenario sends several together."""
    warm_up_samples: list[Sample] = field(default_factory=list)
    """Its samples from whole runs of the scenario."""
    samples: dict[Way, list[Sample]] = field(default_factory=dict)
    """By way, the samples in which this request was sent first. For most targets, "once" begins with the warm-up."""
    commits: list[MessageKind] = field(default_factory=list)
    """The lasting changes that it usually asks for or gets confirmed, in their order."""
    work: list[MessageKind] = field(default_factory=list)
    """The `commits` whose results a trial can see, and so waits for. A job that only fills a search index is none."""
    is_async: bool = False
    """Whether some of that work is done after its answer, or in a worker."""

    @property
    def status(self) -> str:
        """Its answer without a fault."""
        return self.samples["once"][-1].answers[0].status

    @property
    def usual_answer(self) -> Answer:
        """Its answer in a whole run of the scenario. Unlike for `status`, a partner may have come before it."""
        return self.warm_up_samples[-1].answers[0]

    def racers(self, way: Way) -> list["Target"]:
        """Return the different targets that are sent in this way."""
        return [self, self.partner] if way == "together" and self.partner else [self]


@dataclass(eq=False)
class Scenario:
    """The command of `workload.scenario`, or else an operation of the file."""

    operation: str | None
    steps: list[list[Target]] = field(default_factory=list)
    """Empty until its first run has ended."""

    def step(self, number: int) -> list[Target]:
        """Return the targets of a step, counted from 0. There are none beyond the known steps."""
        return self.steps[number] if number < len(self.steps) else []

    def targets(self) -> list[Target]:
        return [target for step in self.steps for target in step]


class Diverged(Exception):
    """A copy did not go as the scenario does without faults. The text says how.

    A healthy application may do that too if it is late with its work, or refuses a request because it has sold out.
    """

    def __init__(self, why: str, *, is_late_work: bool = False, is_refusal: bool = False) -> None:
        super().__init__(why)
        self.is_late_work = is_late_work
        self.is_refusal = is_refusal


class Walk:
    """One copy of a scenario. `hang_ns` is how long it may be silent. The caller must `close` it."""

    def __init__(
        self, scenario: Scenario, workload: WorkloadTable, client: TrialClient, nursery: trio.Nursery, hang_ns: int
    ) -> None:
        self.has_met_error = False
        """Whether a request that was passed on has got a server error, or no answer."""
        self.step_count = 0
        """How many steps `next_step` has returned. So the current step has the number `step_count - 1`."""
        self.requests: list[Request] = []
        """Those of the step at which `go_to` has stopped."""
        self._scenario = scenario
        self._client = client
        self._hang_ns = hang_ns
        self._request_count = 0
        self.copy = None if scenario.operation else Copy(workload.scenario or [], workload.folder, nursery)

    def close(self) -> None:
        if self.copy:
            self.copy.close()

    async def go_to(self, target: Target, *, work_timeout_ns: int = 0) -> None:
        """Pass on all that comes before a target and its partner, and keep their step in `requests`.

        Raises Diverged at an unusual answer. With `work_timeout_ns`, it also does so if work takes longer than that.
        """
        first_position = min(racer.position for racer in target.racers("together"))
        for step in self._scenario.steps[: target.step + 1]:
            self.requests = await self.next_step()
            if not _fit(self.requests, step):
                raise Diverged(f"the scenario did not get as far as {target.name}")
            earlier_targets = step[:first_position] if target in step else step
            for earlier in earlier_targets:
                answer = await self.pass_on(self.requests[earlier.position], earlier, work_timeout_ns=work_timeout_ns)
                if answer.status != earlier.usual_answer.status:
                    raise Diverged(f"{earlier.name} got {answer.status}", is_refusal=answer.row.refused)

    async def finish(self) -> bool:
        """Pass on the `requests` that have no response yet, and all that follow. Return whether the copy passes."""
        while self.requests:
            step = self._scenario.step(self.step_count - 1)
            for position, request in enumerate(self.requests):
                if not request.is_answered:
                    await self.pass_on(request, step[position] if position < len(step) else None)
            self.requests = await self.next_step()
        return self.copy is None or self.copy.exit_status == 0

    async def pass_on(
        self, request: Request, target: Target | None, replica: int = 0, *, work_timeout_ns: int = 0
    ) -> Answer:
        """Send a request, wait for the work that it usually causes, give the scenario its answer, and return that."""
        client = self._client
        since_ns = client.clock.now_ns()
        answer = await client.send(request, replica)
        self.has_met_error |= answer.is_error
        if target and target.is_async and answer.status == target.usual_answer.status:
            await client.wait_for_messages(since_ns, target.work, work_timeout_ns)
            if work_timeout_ns and (missing := client.missing_since(since_ns, target.work)):
                raise Diverged(f"{target.name} did not cause {missing[0]}", is_late_work=True)
        request.respond(answer.response)
        return answer

    async def next_step(self) -> list[Request]:
        """Return the requests of the next step, or none at the end. Raises Diverged if the scenario hangs."""
        if self.copy is None:
            self.step_count += 1
            name = self._scenario.operation or ""
            has_retries = bool(self._client.system.operations()[name].retries)
            return [Request(name, str(uuid4()), is_idempotent=has_retries)] if self.step_count == 1 else []

        while requests := await self._take_requests(self.copy):
            if not all(request.is_safe for request in requests):
                self.step_count += 1
                return requests
            for request in requests:
                await self.pass_on(request, None)
        return []

    async def _take_requests(self, copy: Copy) -> list[Request]:
        """Return the requests that come next at the same time, in an order that is the same for every copy."""
        clock = self._client.clock
        await clock.wait_while(
            lambda: not copy.requests and copy.exit_status is None, timeout_ns=self._hang_ns, poll_ns=POLL_NS
        )
        if not copy.requests:
            if copy.exit_status is None:
                raise Diverged(f"it sent no request for {self._hang_ns / NS_PER_S:g} s, and did not end")
            return []

        expected = self._scenario.step(self.step_count)
        is_expected = any(has_label(copy.requests[0].name, target.label) for target in expected)
        if is_expected and not copy.requests[0].is_safe:  # The known step has begun, so we know how many will come.
            await clock.wait_while(lambda: len(copy.requests) < len(expected), timeout_ns=self._client.wait_limit_ns)
        elif is_expected or not self._scenario.steps:  # A GET may be a poll, and the first run knows no steps.
            await self._wait_until_idle(copy)

        requests = list(copy.requests)
        copy.requests.clear()
        self._request_count += len(requests)
        if self._request_count > MAX_REQUESTS:
            raise Diverged(f"it had not ended after {MAX_REQUESTS} requests")
        return sorted(requests, key=lambda each: (each.name, each.http and (each.http.target, each.http.body)))

    async def _wait_until_idle(self, copy: Copy) -> None:
        """Wait until the copy stops sending. A fixed time would split its requests on a busy machine."""
        clock = self._client.clock
        busy_ns = clock.now_ns()
        count = len(copy.requests)

        def may_send_more() -> bool:
            nonlocal busy_ns, count
            if copy.is_busy() or len(copy.requests) > count:
                busy_ns, count = clock.now_ns(), len(copy.requests)
            return clock.now_ns() - busy_ns < TOGETHER_NS

        await clock.wait_while(may_send_more, timeout_ns=MAX_TOGETHER_NS)


def _fit(requests: list[Request], step: list[Target]) -> bool:
    """Return whether these are the requests that the scenario usually sends in a step."""
    return len(requests) == len(step) and all(has_label(requests[each.position].name, each.label) for each in step)
