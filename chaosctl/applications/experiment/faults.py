"""The two faults that only trials inject.

An experiment file cannot name them. A recording shows each under the kind of its base class, `delay` or `reset`.
"""

from chaosctl.experiment.latency import ConstantSampler
from chaosctl.faults.link_faults import Delay, Reset
from chaosctl.faults.network.effect import Effect

SEPARATION_S = 0.001
"""The driver decides for how long a message is held. This delay only separates that message from those before it."""


class HoldOneMessage(Delay):
    """Holds the one message that fires its trigger, until the driver releases it (`PlannedFault.hold`)."""

    def holds_messages(self) -> bool:
        """Return False, because the network does not hold this message: it waits in the proxy."""
        return False

    def impose(self, effect: Effect) -> None:
        effect.delay = ConstantSampler(SEPARATION_S)


class ResetAll(Reset):
    """Also resets idle connections, because one that stays open may keep a lock, so that no replica can take over."""

    def impose(self, effect: Effect) -> None:
        super().impose(effect)
        effect.resets_idle = True
