"""Derives independent random generators from the seed of a run.

Each purpose has its own generator, so an additional random choice in the network does not change the workload.
"""

from collections.abc import Callable
from hashlib import blake2b
from random import Random


def random_stream(seed: int, purpose: str) -> Random:
    """Return a new generator for a purpose such as "network". Equal arguments give equal numbers in any process.

    The seed comes from BLAKE2, because Python's own `hash` of a string differs between processes.
    """
    digest = blake2b(f"{seed}/{purpose}".encode(), digest_size=8).digest()
    return generator_factory(purpose, int.from_bytes(digest, "big"))


class LazyRandom:
    """A `random_stream` that is created on first use. Seeding is slow, and many streams are never used."""

    def __init__(self, seed: int, purpose: str) -> None:
        self._seed = seed
        self._purpose = purpose
        self._random: Random | None = None

    def __call__(self) -> Random:
        """Return the generator, the same each time."""
        if self._random is None:
            self._random = random_stream(self._seed, self._purpose)
        return self._random


def default_generator(_purpose: str, seed: int) -> Random:
    """Return an ordinary generator. This is the default `generator_factory`."""
    return Random(seed)


generator_factory: Callable[[str, int], Random] = default_generator
"""Creates every generator from its purpose and seed.

`replay`, which tests that a seed always gives the same run, replaces it to trace each random number.
"""
