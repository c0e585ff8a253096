"""chaosctl: chaos experiments for distributed systems, from a TOML file to a verdict with evidence.

The packages import downwards only (ARCHITECTURE.md draws it, tests/test_architecture.py holds it):
cli -> reports, search -> runner -> runtimes, faults, workloads, checkers, metrics -> network, history -> experiment.
Patterns import node alone, which all may import; errors imports nothing.
"""

__version__ = "0.1.0"
