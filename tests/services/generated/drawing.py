"""Draws the service that a number stands for."""

from random import Random

from tests.services.generated.bugs import BUGS
from tests.services.generated.habits import HABITS, Service

BUG_PERIOD = 3
"""Every third number has a bug, and the bugs take turns."""


def draw_service(number: int) -> Service:
    words = [f"{name}={_draw_value(number, name)}" for name in HABITS]
    turn, remainder = divmod(number, BUG_PERIOD)
    if remainder == 0:
        bug = list(BUGS)[turn % len(BUGS)]
        words += [f"bug={bug}", *BUGS[bug].habits.split()]
    if {"ids=reused", "deletes=soft"} <= set(Service.from_words(words).words):
        words.append("ids=serial")  # A row that stays keeps its ID.
    return Service.from_words(words)


def _draw_value(number: int, habit: str) -> str:
    """Each habit has its own random stream, so that a new habit leaves the rest of each service as it was."""
    random = Random(f"{number} {habit}")
    plainest, *others = HABITS[habit]
    return plainest if random.random() < 0.5 else random.choice(others)
