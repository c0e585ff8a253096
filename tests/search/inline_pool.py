"""Stands in for the workers of a search, which start slowly."""

from chaosctl.search.seed_job import run_seed


class InlinePool:
    """Runs jobs in this process, or returns preset results. `seeds_run` records their seeds."""

    def __init__(self, result_for=None, *, interrupted_after=None, work=run_seed):
        self.work = work
        self.result_for = result_for
        self.interrupted_after = interrupted_after
        self.seeds_run = []

    def run(self, jobs, _seconds=None):
        for job in jobs:
            if len(self.seeds_run) == self.interrupted_after:
                raise KeyboardInterrupt
            self.seeds_run.append(job.seed)
            yield job, self.result_for(job.seed) if self.result_for else self.work(job)
