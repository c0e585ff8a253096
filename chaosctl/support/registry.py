"""Loads a pattern, system, fault, workload, check or metric by its name.

A built-in name is a key of a registry such as `FAULTS`, which maps it to a reference for `load`. So a command imports
only what it uses. A name that ends in ".py" is a file of the user, which must define exactly one object of the kind
that is asked for. `user_code.py` reads and imports these files.
"""

from collections.abc import Callable, Iterable
from importlib import import_module
from inspect import getmembers, iscoroutinefunction
from typing import Any

from chaosctl.support.errors import BadInput
from chaosctl.support.user_code import import_user_file, is_defined_in


def load(reference: str) -> Any:
    """Import and return the object behind a reference such as `chaosctl.faults.partition:Partition`."""
    module, _, name = reference.partition(":")
    return getattr(import_module(module), name)


def load_user_object(file: str, description: str, matches: Callable[[Any], bool]) -> Any:
    """Return the one object that `matches` in a file of the user. What the file only imports does not count.

    Raises BadInput, which quotes `description`, if the file does not define exactly one.
    """
    module = import_user_file(file)
    candidates = {}
    for name, value in vars(module).items():
        if matches(value) and is_defined_in(module, name):
            candidates[id(value)] = value  # An object with two names counts once.
    if len(candidates) != 1:
        raise BadInput(f"{module.__file__}: must have one {description}, not {len(candidates)}.")
    (value,) = candidates.values()
    return value


def load_user_class(file: str, method: str, attributes: Iterable[str] = ()) -> Any:
    """Return the one class with this method in a file of the user.

    Raises BadInput if it lacks an attribute, or if a method that chaosctl calls without `await` is async.
    """
    description = f"class with the method `{method}`"
    user_class = load_user_object(file, description, lambda value: isinstance(value, type) and hasattr(value, method))

    missing = [f"`{attribute}`" for attribute in attributes if not hasattr(user_class, attribute)]
    if missing:
        raise BadInput(f"{file}: {user_class.__name__} must have {', '.join(missing)}.")

    for name, function in getmembers(user_class, iscoroutinefunction):
        if name == method or _overrides_plain_method(user_class, name):
            code = function.__code__
            raise BadInput(f"{code.co_filename}:{code.co_firstlineno}: write `def {name}` without `async`.")
    return user_class


def _overrides_plain_method(subclass: type, name: str) -> bool:
    """Return whether a base class defines this method without `async`. chaosctl would then not await it."""
    definitions = [vars(base)[name] for base in subclass.__mro__ if name in vars(base)]
    return not all(map(iscoroutinefunction, definitions))
