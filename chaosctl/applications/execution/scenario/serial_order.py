"""What a reference run sends. A race or a retry is right if it ends like its two requests one after the other."""

from collections.abc import Sequence
from typing import NamedTuple

from chaosctl.applications.execution.scenario.playback import ScenarioStep
from chaosctl.applications.experiment.trials import Race


class SerialOrder(NamedTuple):
    """A single step, the same step twice, or two different steps in a row."""

    steps: Sequence[ScenarioStep]
    race: Race | None = None
    """For two steps: the race that they stand for. A request and its retry count as "twice"."""

    @property
    def names(self) -> list[str]:
        return [step.name for step in self.steps]

    @property
    def has_different_steps(self) -> bool:
        return self.steps[0] is not self.steps[-1]

    @property
    def follows_scenario(self) -> bool:
        """Whether the steps are in the order in which the scenario sends them."""
        return self.steps[0].number <= self.steps[-1].number

    def swapped(self) -> "SerialOrder":
        return SerialOrder(self.steps[::-1], self.race)


def serial_orders(steps: Sequence[ScenarioStep], race: Race | None) -> list[SerialOrder]:
    """Return the ways to send two requests one after the other, whose reference runs a trial of these steps needs."""
    if race == "together":
        earlier, later = sorted(steps, key=lambda step: step.number)
        return [SerialOrder([earlier, later], race), SerialOrder([later, earlier], race)]
    # A retried idempotent request must end as if it was sent once, so it needs no run of two requests. A race always
    # needs such a run, which shows the answers that the two requests may get.
    if steps[0].is_idempotent and not race:
        return []
    return [SerialOrder([steps[0], steps[0]], race or "twice")]
