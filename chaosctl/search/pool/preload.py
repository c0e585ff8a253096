"""Imports everything that a run may need, in the process from which `Pool` forks its workers.

A worker inherits the modules, so it starts quickly. All workers of a search also run the same code, even if someone
edits a source file meanwhile.
"""

from functools import cache
from importlib import import_module

from chaosctl.analysis.checks import load_check
from chaosctl.analysis.metrics import load as load_metric
from chaosctl.patterns import load_pattern
from chaosctl.runner.catalogue import catalogue, load_fault, load_workload

JOB_MODULES = ("chaosctl.search.seed_job", "chaosctl.runner.runtimes.simulation")


@cache
def preload() -> None:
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
