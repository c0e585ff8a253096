"""Loads a pattern, system, fault, workload, check or metric by its name.

A built-in name is a key of a registry such as `FAULTS`, which maps it to a reference for `load`. So a command imports
only what it uses. A name that ends in ".py" is a file of the user, which must define exactly one object of the kind
that is asked for. `user_code.py` reads and imports these files.
"""

import ast
import io
import re
import tokenize
from collections.abc import Callable, Iterable
from importlib import import_module
from inspect import cleandoc, getmembers, iscoroutinefunction
from itertools import dropwhile, islice
from typing import Any

from chaosctl.support.errors import BadInput
from chaosctl.support.source import PACKAGE_FOLDER
from chaosctl.support.user_code import import_user_file, is_defined_in


def load(reference: str) -> Any:
    """Import and return the object behind a reference such as `chaosctl.faults.partition:Partition`."""
    module, _, name = reference.partition(":")
    return getattr(import_module(module), name)


def docstring(reference: str) -> str:
    """Return the docstring of the built-in class behind a reference, or "" if it has none of its own.

    We read it from the source, because `chaosctl list` searches all docstrings, and imports would double its time.
    """
    module, _, name = reference.partition(":")
    source = (PACKAGE_FOLDER.parent / f"{module.replace('.', '/')}.py").read_text(encoding="utf-8")
    definition = re.search(rf"^class {name}\b", source, re.MULTILINE)
    assert definition, f"{reference} must name a class that is defined in that module"

    tokens = tokenize.generate_tokens(io.StringIO(source[definition.start() :]).readline)
    body = dropwhile(lambda token: token.type != tokenize.INDENT, tokens)
    _indent, first = islice(body, 2)
    return cleandoc(ast.literal_eval(first.string)) if first.type == tokenize.STRING else ""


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
