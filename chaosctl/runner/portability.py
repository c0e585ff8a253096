"""Tells which kinds of faults need Linux. Searches and stepwise runs list them as not tried, and other runs refuse."""

import sys


def why_not_on_this_system(fault_kind: object) -> str:
    """Return why a fault cannot run here, or "" if it can."""
    if sys.platform != "linux" and fault_kind == "half-open":
        return "only Linux tells whether a program uses keep-alive"
    return ""
