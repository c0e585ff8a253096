"""Takes one run of the scenario, an *iteration*, up to the request under test, and afterwards to its end.

The scenario is the user's test, and sends its requests to chaosctl. Each request waits there until we *pass it on*: we
send it to the application, and give the answer to the scenario. For a trial of `POST /pay`, that looks like this:

    POST /orders     `go_to` passes it on
    POST /pay        `go_to` returns it, and the trial sends it into a fault
    GET /orders/*    `finish` passes it on

A *step* is a request that every iteration sends. Other reads, such as further polls, are passed on at once. An entry
of `operations` in the experiment file is treated as a scenario with one step and no command.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from http import HTTPStatus
from itertools import takewhile
from typing import NamedTuple
from uuid import uuid4

import trio
from msgspec.structs import replace

from chaosctl.applications.execution.client import MessageKind, TrialClient
from chaosctl.applications.execution.scenario.prediction import Template, Unpredictable
from chaosctl.applications.execution.scenario.transcripts import Transcript
from chaosctl.faults.network.labelled import common_label, has_label
from chaosctl.runner.workloads.clients import BACKOFF_NS
from chaosctl.services.experiment.application_model import ApplicationLoad
from chaosctl.services.requests.relay import Reply
from chaosctl.services.requests.scenario import MAX_REQUESTS, Iteration, ScenarioRequest
from chaosctl.support.units import NS_PER_MS, NS_PER_S

TOGETHER_NS = 30 * NS_PER_MS
"""Requests come at the same time if the scenario has not been idle for this long between them."""

MAX_TOGETHER_NS = NS_PER_S

MAX_RETRIES = 4
"""How often we send a request again that a fault has broken."""


@dataclass(eq=False)
class ScenarioStep:
    """A request of a scenario, and what the warm-up has learned about it."""

    scenario: "Scenario"
    program: str
    label: str
    number: int
    """Its place in the first iteration."""
    group: int
    """A number that is shared by the steps which the scenario sends at the same time."""
    is_safe: bool
    """Whether its method promises to change nothing, as GET does."""
    is_idempotent: bool
    name: str = ""
    """The label, with a number if an earlier step has it too: `POST /orders/* #2`."""
    status: str = ""
    """The status of its answer without a fault."""
    is_awaited: bool = True
    """Whether the scenario keeps the connection open until the answer, when nothing delays that."""
    first_writes: set[str] = field(default_factory=set)
    """The tables and keys that were written while the first iteration waited for its answer."""
    commits: list[MessageKind] = field(default_factory=list)
    """The lasting changes that it usually asks for or gets confirmed, in their order."""
    work: list[MessageKind] = field(default_factory=list)
    """The `commits` whose results a trial can see, and so waits for.

    For example, a job that only fills a search index is left out.
    """
    background_work: list[MessageKind] = field(default_factory=list)
    """The part of that work which is done after its answer, or in a worker."""
    outage_status: int = 0
    """A status such as 429 or 503, if it always gets that in iterations that pass."""
    quiet_ns: int = 0
    """How long the application must be silent after the `work` before the step counts as over."""
    templates: dict["ScenarioStep", Template] = field(default_factory=dict)
    """How to send later steps before this one is answered."""

    @property
    def is_learned(self) -> bool:
        """Whether the warm-up has measured `work` and `quiet_ns` yet."""
        return bool(self.quiet_ns)

    @property
    def is_async(self) -> bool:
        return bool(self.background_work)

    @property
    def is_last(self) -> bool:
        """Whether no step follows, so that the scenario can have its answer before the work in the background ends."""
        return self is self.scenario.steps[-1]

    @property
    def expected_statuses(self) -> list[int]:
        """The error statuses that do not mean an outage for this step.

        These are its own `outage_status`, and 429 if any step expects 429. The scenario then tests a rate limit, which
        may also refuse an earlier step.
        """
        limits = [step for step in self.scenario.steps if step.outage_status == HTTPStatus.TOO_MANY_REQUESTS]
        return [step.outage_status for step in (self, *limits) if step.outage_status]


@dataclass(eq=False)
class Scenario:
    """The command of `workload.scenario`, or else an operation of the file."""

    operation: str | None
    steps: list[ScenarioStep] = field(default_factory=list)

    def explain(self, error: Unpredictable) -> str:
        """Return the error's text, with the name of its step in place of the `{}`."""
        names = {step.number: step.name for step in self.steps}
        return str(error).format(names.get(error.step, "an earlier request"))


class SentStep(NamedTuple):
    """A step that a trial or a reference run has sent itself, and whose reply the scenario has not got yet."""

    step: ScenarioStep
    request: ScenarioRequest
    reply: Reply


class PassedRequest(NamedTuple):
    """A request that was passed on, with its reply."""

    request: ScenarioRequest
    reply: Reply


class WorkWait(NamedTuple):
    """How long to wait for the background work of a step, in place of the client's wait limit."""

    timeout_ns: int
    """With 0, the scenario gets the answer at once."""
    must_finish: bool
    """Whether work that takes longer raises Diverged. Otherwise we go on without it."""


class ScenarioEnd(Enum):
    """What the end of an iteration says about the application."""

    PASSED = auto()
    FAILED = auto()
    INCONCLUSIVE = auto()
    """A race has put the scenario on another path, or something other than its assertions explains its failure."""


class Diverged(Exception):
    """An iteration did not go as the scenario does without faults. The text says how.

    A healthy application may do that too if it is late with its work, or refuses a request because it has sold out.
    """

    def __init__(self, why: str, *, is_late_work: bool = False, is_refusal: bool = False) -> None:
        super().__init__(why)
        self.is_late_work = is_late_work
        self.is_refusal = is_refusal


class Playback:
    """One iteration of a scenario. `hang_ns` is how long it may be silent. The caller must `close` it."""

    def __init__(
        self, scenario: Scenario, workload: ApplicationLoad, client: TrialClient, nursery: trio.Nursery, hang_ns: int
    ) -> None:
        self.exchanges_after_fault: list[PassedRequest] = []
        """What `finish` has passed on."""
        self.has_outrun_work = False
        """Whether `finish` has let the scenario go on although the work of a step was still missing."""
        self.request_by_step: dict[ScenarioStep, ScenarioRequest] = {}
        """The requests that `take` has recognized as steps. Until then, they wait in `iteration.requests`."""
        self.learns_labels = False
        """Whether a label may still turn out to have a word that varies."""
        self._scenario = scenario
        self._client = client
        self._hang_ns = hang_ns
        self._request_count = 0
        self._is_after_fault = False
        self._retried_by_scenario: set[ScenarioRequest] = set()
        self.iteration: Iteration | None = None
        """The running command of the scenario. An entry of `operations` has none."""
        if not scenario.operation:
            self.iteration = Iteration(client.system, workload, nursery, client.tunnel, client.relay.guard)
        self.id = self.iteration.id if self.iteration else str(uuid4())
        client.ids.add(self.id)

    def close(self) -> None:
        if self.iteration:
            self.iteration.close()

    @property
    def has_given_up(self) -> bool:
        """Whether the scenario has stopped waiting for an answer that it needs, and has not asked for it again."""
        if self.iteration is None:
            return False
        step_by_request = {request: step for step, request in self.request_by_step.items()}
        for request in set(self.iteration.abandoned_requests()) - self._retried_by_scenario:
            step = step_by_request.get(request)
            # A scenario that passes may well cancel a further poll.
            is_needed = step.is_awaited if step else self.iteration.exit_status != 0
            if is_needed:
                return True
        return False

    @property
    def has_failed_after_write_error(self) -> bool:
        """Whether the scenario has failed, and one of its writes after the fault got an error, even in its retries."""
        if self.iteration is None or not self.iteration.exit_status:
            return False
        return any(reply.is_error and not request.is_safe for request, reply in self.exchanges_after_fault)

    def transcript(self) -> Transcript:
        exchanges = {
            step.number: (each.http, each.response) for step, each in self.request_by_step.items() if each.http
        }
        return Transcript(self.id, exchanges, self.iteration.addresses if self.iteration else {})

    async def discover_steps(
        self, wait_for_work: Callable[[ScenarioStep, int], Awaitable[None]] | None
    ) -> list[ScenarioStep]:
        """Pass on all requests, and return them as steps. Raises Diverged if the scenario hangs.

        `wait_for_work` gets each step with the time when it was sent, before the next request is passed on.
        """
        steps: list[ScenarioStep] = []
        while requests := await self._next_group(is_first=not steps):
            group = len(steps)
            for each in requests:
                step = ScenarioStep(
                    self._scenario, each.program, each.name, len(steps), group, each.is_safe, each.is_idempotent
                )
                sent_ns = self._client.clock.now_ns()
                step.outage_status = (await self.pass_on(each, None)).outage_status
                step.is_awaited = not each.is_abandoned
                step.first_writes.update(*(message.writes for message in self._client.messages_since(sent_ns)))
                steps.append(step)
                if wait_for_work:
                    await wait_for_work(step, sent_ns)
        return steps

    async def go_to(
        self, target: ScenarioStep, *, replica_of_others: int = 0, work_wait: WorkWait | None = None
    ) -> ScenarioRequest:
        """Pass on all that comes before a step, and return its request. Raises Diverged at an unusual answer.

        Earlier requests to the target's program go to replica 0, and those to other programs to `replica_of_others`.
        """
        for step in takewhile(lambda each: each is not target, self._scenario.steps):
            if request := await self.take(step):
                replica = 0 if step.program == target.program else replica_of_others
                reply = await self.pass_on(request, step, replica, work_wait=work_wait)
                # A read changes nothing that later steps rely on, so it may get any status except for an error.
                if reply.status != step.status and (reply.is_error or not step.is_safe):
                    raise Diverged(f"{step.name} got {reply.text}", is_refusal=reply.row.refused)
        if request := await self.take(target):
            return request
        raise Diverged(f"the scenario did not get as far as {target.name}")

    async def finish(self, sent: SentStep, *, raced: SentStep | None, work_wait: WorkWait | None) -> ScenarioEnd:
        """Give the scenario the reply to a step, pass on all later requests, and return how the scenario ends.

        `raced` is a later step that a race has already sent, with its reply. The scenario gets that reply if it sends
        the same request. A read is sent again instead, because it must see the write before it.

        `work_wait` says how long each later step waits for the work of the step before it.
        """
        self._is_after_fault = True
        with suppress(Diverged):  # A scenario that hangs has no exit status, and so has not passed.
            await self._respond_with_retries(sent.request, sent.reply)
            for step in self._scenario.steps[self._scenario.steps.index(sent.step) + 1 :]:
                request = await self.take(step)
                can_send_again = request and step.is_safe
                if raced and step is raced.step and not can_send_again:
                    if request is None or request.http != raced.request.http:
                        return ScenarioEnd.INCONCLUSIVE
                    await self._respond_with_retries(request, raced.reply)
                elif request:
                    reply = await self.pass_on(request, step, work_wait=None if step.is_last else work_wait)
                    await self._respond_with_retries(request, reply)
            await self.pass_on_the_rest()

        if raced and raced.step not in self.request_by_step:
            return ScenarioEnd.INCONCLUSIVE
        if self.iteration is None or self.iteration.exit_status == 0:  # An operation has no assertions.
            return ScenarioEnd.PASSED
        if self.has_failed_after_write_error or self.iteration.has_lost_websocket or self.has_given_up:
            return ScenarioEnd.INCONCLUSIVE
        return ScenarioEnd.FAILED

    async def _respond_with_retries(self, request: ScenarioRequest, reply: Reply) -> None:
        """Give a reply to a request, and to each retry that the scenario sends because we kept it waiting.

        Such a retry must not reach the application, where it could complete what the fault has left undone, or do it
        twice. Raises Diverged if the scenario hangs.
        """
        request.respond(reply.response)
        iteration = self.iteration
        while iteration and (request.is_abandoned or iteration.requests) and await self._has_request(iteration):
            if not self._is_retry(iteration.requests[0], request):
                return
            self._retried_by_scenario.add(request)
            request = iteration.requests.popleft()
            request.respond(reply.response)

    def _is_retry(self, request: ScenarioRequest, earlier: ScenarioRequest) -> bool:
        """Return whether a request repeats an earlier one, and cannot be the next step. Its headers may differ."""
        if request.http is None or earlier.http is None:
            return False
        is_same = replace(request.http, headers=earlier.http.headers) == earlier.http
        next_step = next((step for step in self._scenario.steps if step not in self.request_by_step), None)
        return is_same and not (next_step and self._fits(request, next_step))

    async def pass_on_the_rest(self) -> list[ScenarioRequest]:
        """Pass on whatever comes until the scenario ends, and return that. Raises Diverged if it hangs."""
        rest = []
        while self.iteration and await self._has_request(self.iteration):
            rest.append(self.iteration.requests.popleft())
            await self.pass_on(rest[-1], None)
        return rest

    async def pass_on(
        self,
        request: ScenarioRequest,
        step: ScenarioStep | None,
        replica: int = 0,
        *,
        work_wait: WorkWait | None = None,
    ) -> Reply:
        """Send a request, wait for the work that it usually causes, give the scenario its answer, and return that.

        `step` is None for a request that is no known step, so there is no work to wait for.
        """
        client = self._client
        since_ns = client.clock.now_ns()
        self._request_count += 1
        if self._request_count > MAX_REQUESTS:
            raise Diverged(f"it had not finished after {MAX_REQUESTS} requests")
        reply = await client.send(request, replica)
        if self._is_after_fault:
            reply = await self._retry_after_error(request, reply, since_ns)
            self.exchanges_after_fault.append(PassedRequest(request, reply))
        if step and step.is_last:  # No later step needs its work, so answer now. A second `respond` does nothing.
            request.respond(reply.response)
        if step and step.is_async and reply.status == step.status:
            wait = work_wait or WorkWait(client.wait_limit_ns, must_finish=False)
            if wait.timeout_ns:
                await client.wait_for_messages(since_ns, step.work, wait.timeout_ns)
            missing = client.missing_since(since_ns, step.work)
            if missing and wait.must_finish:
                raise Diverged(f"{step.name} did not cause {missing[0]}", is_late_work=True)
            if missing and self._is_after_fault and not step.is_last:
                self.has_outrun_work = True
        request.respond(reply.response)
        return reply

    async def _retry_after_error(self, request: ScenarioRequest, reply: Reply, since_ns: int) -> Reply:
        """Send a request again while it gets an error and has changed nothing, and return its last reply.

        The fault may have left dead connections in a pool. Their errors would end the scenario before its assertions.
        """
        client = self._client
        for retry_count in range(MAX_RETRIES):
            has_committed = not request.is_safe and any(each.commits for each in client.activity_since(since_ns))
            if not reply.is_error or reply.is_cut_off or has_committed:
                break
            await client.clock.sleep(retry_count * BACKOFF_NS)
            reply = await client.send(request)
        return reply

    async def take(self, step: ScenarioStep) -> ScenarioRequest | None:
        """Return the request of the next step, or None if it is not sent. Raises Diverged if the scenario hangs.

        Steps of one group may arrive in any order, so we wait for the whole group before we match requests to steps.

        Suppose that the steps are `GET /status`, `GET /receipt` and `POST /ship`, and we want the second. Another
        `GET /status` is an extra poll, so we pass it on and keep waiting. If `POST /ship` comes instead, the scenario
        has skipped our step. That request then stays in `iteration.requests`, for the next call.
        """
        if self.iteration is None:
            return self.request_by_step.setdefault(step, self._operation())
        iteration = self.iteration
        steps = self._scenario.steps
        remaining = steps[steps.index(step) :]
        group = [each for each in remaining if each.group == step.group]
        next_reads = list(takewhile(lambda each: each.is_safe, remaining))
        while step not in self.request_by_step and await self._has_request(iteration):
            if any(self._fits(request, each) for request in iteration.requests for each in group):
                await self._client.clock.wait_while(
                    lambda: len(iteration.requests) < len(group), timeout_ns=self._client.wait_limit_ns
                )
                self._assign(group, iteration)
                break
            extra = next((request for request in iteration.requests if request.is_safe), None)
            # If only writes are waiting, or the read belongs to a later step, the scenario has skipped this step.
            if extra is None or any(self._fits(extra, each) for each in next_reads):
                break
            iteration.requests.remove(extra)
            await self.pass_on(extra, None)
        return self.request_by_step.get(step)

    def _assign(self, group: list[ScenarioStep], iteration: Iteration) -> None:
        """Match the waiting requests to the steps of a group. If a word of a label varies, replace it with `*`."""
        for step in group:
            fitting = (request for request in _in_fixed_order(iteration) if self._fits(request, step))
            if step not in self.request_by_step and (request := next(fitting, None)):
                iteration.requests.remove(request)
                self.request_by_step[step] = request
                request.expected = step.expected_statuses
                if not has_label(request.name, step.label):
                    step.label = common_label(step.label, request.name) or step.label

    def _fits(self, request: ScenarioRequest, step: ScenarioStep) -> bool:
        """Return whether a request is this step.

        While we learn labels, `GET /users/bob` also fits the step `GET /users/ann`, unless it is a step of its own.
        """
        if has_label(request.name, step.label):
            return True
        if not self.learns_labels:
            return False
        is_known = any(request.name == each.label for each in self._scenario.steps)
        return not is_known and common_label(step.label, request.name) is not None

    def _operation(self) -> ScenarioRequest:
        name = self._scenario.operation or ""
        program = next(each for each, table in self._client.system.services.items() if name in table.operations)
        return ScenarioRequest(
            name, program, self.id, is_idempotent=bool(self._client.system.operations()[name].retries)
        )

    async def _has_request(self, iteration: Iteration) -> bool:
        """Wait for a request or the end of the iteration. Raises Diverged if neither comes."""
        await self._client.clock.wait_while(
            lambda: not iteration.requests and iteration.exit_status is None, timeout_ns=self._hang_ns
        )
        if not iteration.requests and iteration.exit_status is None:
            raise Diverged(f"it sent no request for {self._hang_ns / NS_PER_S:g} s, and did not exit")
        return bool(iteration.requests)

    async def _next_group(self, *, is_first: bool) -> list[ScenarioRequest]:
        """Return the next requests that the scenario sends at the same time, or none if it has ended.

        We collect requests until the scenario is idle, because a fixed wait would split the group on a busy machine.
        """
        iteration = self.iteration
        clock = self._client.clock
        if iteration is None:
            return [self._operation()] if is_first else []
        if not await self._has_request(iteration):
            return []
        busy_ns = clock.now_ns()
        count = len(iteration.requests)

        def may_send_more() -> bool:
            nonlocal busy_ns, count
            if iteration.is_busy() or len(iteration.requests) > count:
                busy_ns = clock.now_ns()
                count = len(iteration.requests)
            return clock.now_ns() - busy_ns < TOGETHER_NS

        await clock.wait_while(may_send_more, timeout_ns=MAX_TOGETHER_NS)
        requests = _in_fixed_order(iteration)
        iteration.requests.clear()
        return requests


def _in_fixed_order(iteration: Iteration) -> list[ScenarioRequest]:
    """Return the waiting requests in an order that is the same for every iteration."""
    return sorted(iteration.requests, key=lambda each: (each.name, each.http and (each.http.target, each.http.body)))
