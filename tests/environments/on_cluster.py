"""Runs the command in the arguments with `--dask` and the address of a new cluster."""

import subprocess
import sys

from distributed import LocalCluster

if __name__ == "__main__":
    with LocalCluster(n_workers=2, threads_per_worker=1, dashboard_address=None) as cluster:
        exit_code = subprocess.call([*sys.argv[1:], "--dask", cluster.scheduler_address])
    sys.exit(exit_code)
