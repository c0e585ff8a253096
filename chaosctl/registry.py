"""Lazy imports for registries such as `PATTERNS` and `FAULTS`, which map names to "module:attribute" strings."""

from importlib import import_module
from typing import Any


def load(reference: str) -> Any:
    """Import and return the object behind a reference such as `chaosctl.faults.partition:Partition`."""
    module, _, name = reference.partition(":")
    return getattr(import_module(module), name)
