"""Draws the service that a number stands for."""

from dataclasses import replace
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
    service = Service.from_words(words)
    if service.ids == "reused" and service.deletes == "soft":
        service = replace(service, ids="serial")  # A row that stays keeps its ID.
    if service.bug and service.changes_empty_reads:
        service = replace(service, new_field="no")  # It could leave the bug unproven.
    return service


def _draw_value(number: int, habit: str) -> str:
    """Each habit has its own random stream, so that a new habit leaves the rest of each service as it was."""
    random = Random(f"{number} {habit}")
    plainest, *others = HABITS[habit]
    return plainest if random.random() < 0.5 else random.choice(others)
