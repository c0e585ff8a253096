"""The random simulations of `explore`, one per seed, which workers run while this process tries every order.

They reach much longer runs than the exhaustive search, with true times and every check, but they prove nothing.
"""

import time
from contextlib import suppress
from functools import cached_property

from chaosctl.experiment.model import Experiment
from chaosctl.search.pool.local import Pool
from chaosctl.search.seed_job import SeedResult, run_seed
from chaosctl.search.swarm import offers_of
from chaosctl.search.sweep import Sweep, SweepOptions
from chaosctl.search.sweep.runner import seed_jobs
from chaosctl.support.errors import RunError

SHARE_OF_ONE_CORE = 2 / 3
"""What the seeds get if there is only one. They find most bugs, while more time adds little to the finished bounds."""


class Swarm:
    """Keeps `workers` cores busy, of which this process counts as one. It needs `close`."""

    def __init__(self, experiment: Experiment, workers: int) -> None:
        self.sweep = Sweep(experiment, SweepOptions(count=None, is_exploration=True))
        self.failure: SeedResult | None = None
        """The first failed seed that is as the file expects, or else the first failed one."""
        self._workers = workers
        # Workers start in the middle of the exhaustive search. A fork would inherit its patches and hold its memory.
        self._pool = Pool(run_seed, workers=max(1, workers - 1), can_fork=False)
        self._jobs = seed_jobs(experiment, self.sweep.options)
        self._waited_s = 0.0

    @property
    def has_answer(self) -> bool:
        """Whether a seed has failed, and with all the checks in `expect.violates`."""
        violates = self.sweep.experiment.expect.violates
        return self.failure is not None and set(violates) <= set(self.failure.violated)

    def prepare(self) -> None:
        """Find out what the seeds choose from. Raises BadInput if the pattern offers an invalid key."""
        with suppress(RunError):  # The seeds will report that the system does not run.
            self.sweep.offers = offers_of(self.sweep.experiment)

    def take_turn(self, deadline: float) -> None:
        """Keep the workers busy while this process has other work. Raises RunError if most seeds crash their worker.

        If there is only one core to use, this process and a worker take turns.
        """
        if self._workers > 1:
            self._collect(0.0)
            self._pool.dispatch(self._jobs)
        elif self._started + self._waited_s / SHARE_OF_ONE_CORE <= (now := time.monotonic()):
            self.wait(deadline)
            self._waited_s += time.monotonic() - now

    def wait(self, deadline: float) -> None:
        """Leave all cores to the seeds until one has a result, or until `deadline`. Raises as `take_turn` does."""
        self._pool.worker_count = self._workers
        self._pool.dispatch(self._jobs)
        self._collect(max(0.0, deadline - time.monotonic()))

    def close(self) -> None:
        self._pool.close()

    @cached_property
    def _started(self) -> float:
        """The time of the first turn."""
        return time.monotonic()

    def _collect(self, timeout_s: float) -> None:
        started = self._started
        for job, result in self._pool.collect(timeout_s):
            self.sweep.wall_s = time.monotonic() - started
            self.sweep.add(job.seed, result)
            if isinstance(result, SeedResult) and result.verdict == "fail" and not self.has_answer:
                self.failure = result if result.as_expected else self.failure or result
