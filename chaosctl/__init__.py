"""Chaos experiments for distributed systems, from a TOML file to a verdict with evidence.

ARCHITECTURE.md describes the packages and which may import which.
"""

__version__ = "0.1.0"
