"""Notices when a pattern keeps state in a variable of a module or class, where no node's fingerprint shows it."""

import sys
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum
from io import IOBase
from typing import Any

from chaosctl.node.pattern import Pattern
from chaosctl.search.verify.fingerprint import describe, fingerprint
from chaosctl.search.verify.scope import BoundedSystem, CannotVerify
from chaosctl.support.error_messages import user_files


class SharedVariables:
    """The variables of the user's modules and classes, as they were when this object was made.

    All nodes of a search share them, and they outlast crashes and runs. If one changes, neither a pass nor a violation
    says anything about real processes.
    """

    def __init__(self, scope: BoundedSystem) -> None:
        role_classes = scope.pattern.role_classes(scope.settings.broken).values()
        role_modules = {role.__module__ for role in role_classes}
        self._modules = [
            module
            for name, module in list(sys.modules.items())
            if name in role_modules or getattr(module, "__dict__", {}).get("__file__") in user_files
        ]
        self._before = self._fingerprints()
        readable = describe(value for name, value in self._variables() if name in self._before)
        self.objects_by_id = {id(each): each for each in readable.objects}
        """The objects that these variables refer to, which are the `shared_ids` for `fingerprint`."""

    def require_unchanged(self) -> None:
        """Raise CannotVerify with the name of a variable that has changed."""
        for name, value in self._variables():
            # An iterator that we could not read has no fingerprint, but each use would change it. An open file is an
            # iterator too, and is allowed.
            if isinstance(value, Iterator) and not isinstance(value, IOBase) and name not in self._before:
                raise CannotVerify(f"{name} is an iterator that all nodes share. Keep it in an attribute of the role.")
        for name, now in self._fingerprints().items():
            if self._before.get(name) != now:
                raise CannotVerify(
                    f"The pattern changes {name}, which belongs to no node, so the search cannot see that state. "
                    "Keep it in an attribute of the role."
                )

    def _fingerprints(self) -> dict[str, bytes]:
        fingerprints = {}
        for name, value in self._variables():
            # Skip the values that we cannot read, such as an imported function in C. The audit covers them.
            with suppress(CannotVerify):
                fingerprints[name] = fingerprint([value])
        return fingerprints

    def _variables(self) -> Iterator[tuple[str, object]]:
        for module in self._modules:
            owners: dict[str, Any] = {"": module}
            for value in vars(module).values():
                if isinstance(value, type) and value.__module__ == module.__name__ and not issubclass(value, Enum):
                    owners[f"{value.__name__}."] = value
            for prefix, owner in owners.items():
                for name, value in vars(owner).items():
                    if not name.startswith("__") and not isinstance(value, Pattern):
                        yield f"{prefix}{name} in {module.__file__}", value
