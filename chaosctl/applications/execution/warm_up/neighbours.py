"""Finds the requests of a scenario that can race with each other, such as `POST /pay` and `POST /cancel`."""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress

from chaosctl.applications.execution.harness import Harness
from chaosctl.applications.execution.scenario.playback import Diverged, Scenario, ScenarioStep
from chaosctl.applications.execution.scenario.prediction import Unpredictable, learn_template
from chaosctl.applications.execution.scenario.serial_order import SerialOrder
from chaosctl.applications.execution.scenario.transcripts import Transcript
from chaosctl.applications.execution.warm_up.usual_messages import usual_messages

NEIGHBOURS = 2
"""A request may race with this many of the requests that follow it in the scenario."""


CAN_RACE = ""
"""Stands in `KnownRequest.neighbours` where there is no reason against a race."""


async def find_neighbours(scenario: Scenario, transcripts: Sequence[Transcript], harness: Harness) -> None:
    """Fill in the `neighbours` of each request: the next requests, each with `CAN_RACE` or the reason why it cannot."""
    warm_up = harness.reference.warm_up
    group_sizes = Counter(step.group for step in scenario.steps)
    steps = []
    for step in scenario.steps:
        may_write = step.commits or not step.is_safe
        is_sent_with_others = group_sizes[step.group] > 1
        if may_write or is_sent_with_others:
            steps.append(step)
    steps = [step for step in steps if not warm_up.request(step.name).is_only_passed_on]
    for position, step in enumerate(steps):
        request = warm_up.request(step.name)
        for later in steps[position + 1 : position + 1 + NEIGHBOURS]:
            other = warm_up.request(later.name)
            # The scenario sends the steps of one group at the same time anyway. Any other step comes only after
            # this step's answer, so to send it earlier we need a template that predicts it.
            if later.group != step.group:
                if not request.shares_data_with(other):
                    continue
                try:
                    step.templates[later] = learn_template(transcripts, step.number, later.number)
                except Unpredictable as error:
                    request.neighbours[later.name] = scenario.explain(error)
                    continue
            request.neighbours[later.name] = CAN_RACE
            await _learn_overtaking(later, step, harness)


async def _learn_overtaking(later: ScenarioStep, step: ScenarioStep, harness: Harness) -> None:
    """Learn the messages of `later` when it overtakes `step`, because it may write only in that order."""
    request = harness.reference.warm_up.request(later.name)
    are_writes_known = (later.commits and request.writes) or request.messages_if_first
    if are_writes_known or later.is_safe:
        return
    with suppress(Diverged):
        order = SerialOrder([later, step], "together")
        run = await harness.observe_iteration(order)
        harness.record_reference(harness.redacted(order, run))
        messages = [each for each in run.messages if each.time_ns <= run.answered_ns]
        request.messages_if_first = usual_messages([messages], harness.client)
