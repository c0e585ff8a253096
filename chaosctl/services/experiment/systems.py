"""Finds the class of a server for the `kind` of a service, while the file is not yet known to be valid."""

from collections.abc import Callable
from pathlib import Path
from typing import Any, ClassVar

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.services.experiment.workloads import INTERFACES
from chaosctl.services.servers import SYSTEMS
from chaosctl.services.servers.system import System, load_system
from chaosctl.support.user_code import is_user_file

SystemClass = type[System]

LoadSystem = Callable[[str], SystemClass]
"""Loads a `System` subclass by its name, or from the path of a Python file."""


def find_system(kind: Any, catalogue: Catalogue) -> SystemClass | None:
    """Return the class for a service's `kind`, or None if there is none."""
    if not isinstance(kind, str):
        return None
    exists = Path(kind).is_file() if is_user_file(kind) else kind in (*SYSTEMS, catalogue.placeholder_kind)
    return system_loader(catalogue)(kind) if exists else None


def system_loader(catalogue: Catalogue) -> LoadSystem:
    """Return `load_system`, or for a recorded run a function that never executes a file of the user."""
    if catalogue.placeholder_kind is None:
        return load_system
    return lambda kind: load_system(kind) if kind in SYSTEMS else _PlaceholderSystem


class _PlaceholderSystem(System):
    """Claims to have a leader and every workload, so that validation accepts whatever the real system allowed.

    It needs no default settings: the run wrote those of the real system into its experiment file.
    """

    workloads: ClassVar[tuple[str, ...]] = tuple(INTERFACES)
    ports = ()

    @classmethod
    def has_leader(cls) -> bool:
        return True
