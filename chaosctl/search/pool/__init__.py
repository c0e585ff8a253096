"""Workers that run the jobs of a search in parallel: processes on this machine, or a Dask cluster.

    for job, result in simulation_pool(run_seed, address=None).run(jobs): ...

Both are a `JobRunner`. Results come in order of completion, and a job that raises an exception or crashes its worker
gives a `JobFailure`. So one bad job does not end a search of thousands.
"""

from collections.abc import Callable

from chaosctl.search.pool.dask import DaskPool
from chaosctl.search.pool.local import JobRunner, JobT, Pool, ResultT
from chaosctl.support.machine import core_count


def simulation_pool(
    work: Callable[[JobT], ResultT], address: str | None, workers: int | None = None
) -> JobRunner[JobT, ResultT]:
    """Return the cluster at `address`, or else `workers` processes on this machine: by default, one per core."""
    if address is not None:
        return DaskPool(work, address)
    return Pool(work, workers=workers or core_count())
