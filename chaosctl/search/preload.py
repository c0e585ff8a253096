"""Imports everything that a run may need into the fork server, so that workers start quickly.

This also pins a search to one version of the code, even if someone edits a file while it runs.
"""

import sys
from importlib import import_module

from chaosctl.catalogue import catalogue, load_check, load_fault, load_metric, load_pattern, load_workload

# If this process cannot fork, the pool reports it. A traceback would add nothing.
sys.excepthook = lambda *_error: None

for module in ("chaosctl.search.explore", "chaosctl.search.trial", "chaosctl.runtimes.simulation"):
    import_module(module)

_catalogue = catalogue()
for _names, _load in (
    (_catalogue.patterns, load_pattern),
    (_catalogue.workloads, load_workload),
    (_catalogue.faults, load_fault),
    (_catalogue.checks, load_check),
    (_catalogue.metrics(), load_metric),
):
    for _name in _names:
        _load(_name)
