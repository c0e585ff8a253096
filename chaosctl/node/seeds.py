"""Derives independent random generators from the seed of a run.

Each purpose has its own generator, so an additional random choice in the network does not change the workload.
"""

from collections.abc import Callable
from hashlib import blake2b
from random import Random


def stream(seed: int, purpose: str) -> Random:
    """Return a new generator for a purpose such as "network". Equal arguments give equal numbers in any process."""
    digest = blake2b(f"{seed}/{purpose}".encode(), digest_size=8).digest()
    return make(purpose, int.from_bytes(digest, "big"))


class LazyRandom:
    """A `stream` that is created on first use. Seeding is slow, and many streams are never used."""

    def __init__(self, seed: int, purpose: str) -> None:
        self._seed = seed
        self._purpose = purpose
        self._random: Random | None = None

    def __call__(self) -> Random:
        """Return the generator, the same each time."""
        if self._random is None:
            self._random = stream(self._seed, self._purpose)
        return self._random


def plain(_purpose: str, seed: int) -> Random:
    """The default for `make`."""
    return Random(seed)


make: Callable[[str, int], Random] = plain
"""Creates every generator. The determinism check replaces it to trace each random number."""
