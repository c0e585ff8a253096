"""Random runs on live nodes, as a spot check where the swarm's seeds cannot help.

The model has one value for each random draw, and no message log, which some checks read. Seeds have both, but they
would go beyond named bounds. And for a file with a script they draw no faults, so they try few orders of its events.
"""

from collections import Counter
from collections.abc import Iterator
from random import Random

from chaosctl.analysis.history.files.search_documents import Step
from chaosctl.search.verify.live import LiveRun
from chaosctl.search.verify.scope import BoundedSystem

MAX_STEPS = 60

RARE_STEP_WEIGHT = 0.1
"""How likely a step that counts towards a bound is, if the first arrival of a message has the weight 1."""


def random_run(scope: BoundedSystem, random: Random) -> LiveRun:
    """Return a run that has ended, and in which each step was drawn."""
    left = Counter(scope.limits._asdict())
    with LiveRun(scope, seed=random.getrandbits(16)) as run:
        for _ in range(MAX_STEPS):
            choices = [(step, bound) for step, bound in _steps(run) if not bound or left[bound] > 0]
            if not choices:
                break
            weights = [RARE_STEP_WEIGHT if bound else 1 for _, bound in choices]
            [(step, bound)] = random.choices(choices, weights)
            left[bound] -= 1
            run.take(step)
    return run


def _steps(run: LiveRun) -> Iterator[tuple[Step, str]]:
    """Yield each possible step with the name of the bound that it counts towards, or with ""."""
    for message in filter(run.may_arrive, run.messages):
        if not message.arrivals:
            yield message.step, ""
        elif run.scope.may_duplicate(message.step.sender):
            yield message.step, "duplicates"
    for node, machine in run.machines.items():
        yield Step(node, "crash"), "crashes"
        for step, timer in machine.timer_steps():
            if machine.timers_up_to(timer) == [timer]:  # Any other would fire further timers, beyond the bound.
                yield step, "timers"
