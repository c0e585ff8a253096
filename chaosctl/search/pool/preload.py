"""Import everything that a run may need. The fork server of `Pool` imports this module once, before it forks workers.

The fork server is the process from which `multiprocessing` copies each worker. A worker inherits its modules, so it
starts quickly. All workers of a search also run the same code, even if someone edits a source file meanwhile.
"""

import sys
from importlib import import_module

from chaosctl.analysis.checks import load_check
from chaosctl.patterns import load_pattern
from chaosctl.runner.catalogue import catalogue, load_fault, load_metric, load_workload

JOB_MODULES = ("chaosctl.search.seed_job", "chaosctl.runner.runtimes.simulation")


def _preload() -> None:
    for module in JOB_MODULES:
        import_module(module)

    # The registries hold only names, and import a module when its entry is first used.
    names = catalogue()
    for pattern in names.patterns:
        load_pattern(pattern)
    for workload in names.workloads:
        load_workload(workload)
    for fault in names.faults:
        load_fault(fault)
    for check in names.all_checks:
        load_check(check)
    for metric in names.dimensions_by_metric():
        load_metric(metric)


# If the fork server cannot fork, for example for lack of memory, it exits with an exception. `Pool` notices that and
# gives the user a short error with advice. This hook keeps the server from printing a traceback as well.
sys.excepthook = lambda *_error: None
_preload()
