"""Reads the docstrings of keys and options, for `chaosctl list`, the JSON Schema and the reference.

Python discards the string below an attribute, so we parse the source of the class on demand.
"""

import ast
import inspect
import sys
from collections.abc import Iterator
from functools import cache
from itertools import pairwise

import msgspec
from pydantic import BaseModel


def key_docstrings(table: type[BaseModel]) -> dict[str, str]:
    """Return the docstrings of a table's keys, including inherited ones, by their names in the file."""
    docstrings = _inherited_docstrings(table, BaseModel)
    return {field.alias or name: docstrings[name] for name, field in table.model_fields.items() if name in docstrings}


def option_docstrings(options: type[msgspec.Struct]) -> dict[str, str]:
    """Return the docstring of each option as a single line. It is empty for undocumented options."""
    docstrings = _inherited_docstrings(options, msgspec.Struct)
    return {name: " ".join(docstrings.get(name, "").split()) for name in options.__struct_fields__}


def _inherited_docstrings(model: type, root: type) -> dict[str, str]:
    """Return the docstrings of a class and its ancestors below `root`. Those of a subclass win."""
    docstrings: dict[str, str] = {}
    ancestors: list[type] = [each for each in reversed(model.__mro__) if issubclass(each, root) and each is not root]
    for ancestor in ancestors:
        docstrings |= _attribute_docstrings(ancestor)
    return docstrings


@cache  # Many tables have the same ancestors.
def _attribute_docstrings(model: type) -> dict[str, str]:
    """Return the string below each annotated attribute in the body of one class."""
    source = inspect.getsource(sys.modules[model.__module__])
    definition = _classes_in(source).get(model.__qualname__)
    if definition is None:  # A function has built the class, as `msgspec.defstruct` does.
        return {}

    docstrings = {}
    for statement, next_statement in pairwise(definition.body):
        match statement, next_statement:
            case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                docstrings[name] = inspect.cleandoc(text)
    return docstrings


@cache
def _classes_in(source: str) -> dict[str, ast.ClassDef]:
    """Return the classes of a module by their qualified names.

    `inspect.getsource` finds a class too, but for each one it parses the module again, and visits every expression.
    """
    return dict(_classes_below(ast.parse(source), prefix=""))


def _classes_below(parent: ast.AST, prefix: str) -> Iterator[tuple[str, ast.ClassDef]]:
    for child in ast.iter_child_nodes(parent):
        if isinstance(child, ast.ClassDef):
            yield prefix + child.name, child
            yield from _classes_below(child, f"{prefix}{child.name}.")
        elif isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef):
            yield from _classes_below(child, f"{prefix}{child.name}.<locals>.")
        elif not isinstance(child, ast.expr):
            yield from _classes_below(child, prefix)
