"""Every small change that a set of standard operators can make to a source text, each at one place.

The operators are the sufficient set of Offutt et al., "An experimental determination of sufficient mutant operators"
(TOSEM 1996), without those for numbers' signs, and the deletion of statements (Deng, Offutt, Li, 2013). Two are for
protocols: a sync that is left out, and a message or sync that changes its place with its neighbour.
"""

import ast
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise

COMPARISONS: dict[type[ast.cmpop], str] = {
    ast.Lt: "<=",
    ast.LtE: "<",
    ast.Gt: ">=",
    ast.GtE: ">",
    ast.Eq: "!=",
    ast.NotEq: "==",
    ast.In: "not in",
    ast.NotIn: "in",
    ast.Is: "is not",
    ast.IsNot: "is",
}
OTHER_CALL = {"min": "max", "max": "min", "any": "all", "all": "any"}
DECLARATION_SUFFIXES = ("Options", "Message", "Event", "Struct")
"""A class whose name or base has such a suffix only declares data, and is not mutated."""


@dataclass(frozen=True)
class Change:
    """One change: in `step` ("Acceptor.on_accept") the bytes from `start` to `end` become `text`."""

    operator: str
    step: str
    start: int
    end: int
    text: str

    def applied(self, source: str) -> str:
        """Return the source with the change."""
        code = source.encode()
        return (code[: self.start] + self.text.encode() + code[self.end :]).decode()


def changes(source: str) -> list[Change]:
    """Return every change of a module's functions and methods, in the order of the text.

    Declarations, events and assertions are skipped, because they do not affect the protocol.
    """
    return sorted(_Changes(source).of_module(), key=lambda change: (change.start, change.end, change.operator))


class _Changes:
    def __init__(self, source: str) -> None:
        self._source = source.encode()
        self._line_offsets = [0]  # In bytes.
        for line in self._source.splitlines(keepends=True):
            self._line_offsets.append(self._line_offsets[-1] + len(line))
        self._step = ""

    def of_module(self) -> Iterator[Change]:
        for node in ast.parse(self._source).body:
            if (
                isinstance(node, ast.ClassDef)
                and not _is_broken_variant(node)
                and not any(
                    ast.unparse(name).endswith(DECLARATION_SUFFIXES) for name in (ast.Name(node.name), *node.bases)
                )
            ):
                yield from self._of_functions(node.body, f"{node.name}.")
            yield from self._of_functions([node], "")

    def _of_functions(self, nodes: list[ast.stmt], within: str) -> Iterator[Change]:
        for node in nodes:
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and not _returns_placement(node):
                self._step = within + node.name
                yield from self._of_body(node.body)

    def _of_body(self, body: list[ast.stmt]) -> Iterator[Change]:
        for one, other in pairwise(body):
            if _is_simple(one) and _is_simple(other) and (_is_awaited(one) or _is_awaited(other)):
                text = f"{self._text(other)}\n{' ' * one.col_offset}{self._text(one)}"
                yield self._change("swap statements", one, other, text)
        for statement in body:
            yield from self._of_statement(statement)

    def _of_statement(self, node: ast.stmt) -> Iterator[Change]:
        if isinstance(node, ast.Assert) or _is_emit(node) or _is_docstring(node):
            return
        if isinstance(node, ast.If) and not node.orelse and all(map(_is_emit, node.body)):
            return
        if _is_removable(node):
            yield self._change("skip a sync" if _is_sync(node) else "drop a statement", node, node, "pass")
        if isinstance(node, ast.If | ast.While) and not isinstance(node.test, ast.Constant):
            yield self._change("negate a condition", node.test, node.test, f"not ({self._text(node.test)})")
        for name, field in ast.iter_fields(node):
            if name in ("body", "orelse", "finalbody"):
                yield from self._of_body(field)
            elif name == "handlers":
                for handler in field:
                    yield from self._of_body(handler.body)
            elif name not in ("annotation", "type_params"):
                for part in field if isinstance(field, list) else [field]:
                    if isinstance(part, ast.expr | ast.withitem):
                        yield from self._of_expression(part)

    def _of_expression(self, top: ast.AST) -> Iterator[Change]:
        waiting = [top]
        while waiting:
            node = waiting.pop()
            if _is_emit(node):
                continue
            waiting += ast.iter_child_nodes(node)
            match node:
                case ast.IfExp(test=test):
                    yield self._change("negate a condition", test, test, f"not ({self._text(test)})")
                case ast.Compare(left=left, ops=[operator], comparators=[right]):
                    text = f"{self._text(left)} {COMPARISONS[type(operator)]} {self._text(right)}"
                    yield self._change("change a comparison", node, node, text)
                case ast.BoolOp(op=operator, values=values):
                    word = " or " if isinstance(operator, ast.And) else " and "
                    text = word.join(f"({self._text(each)})" for each in values)
                    yield self._change("swap and, or", node, node, f"({text})")
                case ast.BinOp(left=left, op=ast.Add() | ast.Sub(), right=right) if not _is_text(left, right):
                    sign = "-" if isinstance(node.op, ast.Add) else "+"
                    text = f"({self._text(left)} {sign} ({self._text(right)}))"
                    yield self._change("swap plus, minus", node, node, text)
                case ast.Constant(value=bool() as value):
                    yield self._change("change a constant", node, node, str(not value))
                case ast.Constant(value=int() | float() as value):
                    yield self._change("change a constant", node, node, str(value + 1))
                case ast.Call(func=ast.Name(id=name)) if name in OTHER_CALL:
                    yield self._change("swap min, max or any, all", node.func, node.func, OTHER_CALL[name])

    def _change(self, operator: str, first: ast.expr | ast.stmt, last: ast.expr | ast.stmt, text: str) -> Change:
        return Change(operator, self._step, self._place(first).start, self._place(last).stop, text)

    def _text(self, node: ast.expr | ast.stmt) -> str:
        return self._source[self._place(node)].decode()

    def _place(self, node: ast.expr | ast.stmt) -> slice:
        assert node.end_lineno is not None
        assert node.end_col_offset is not None, "parsed nodes have an end position"
        return slice(
            self._line_offsets[node.lineno - 1] + node.col_offset,
            self._line_offsets[node.end_lineno - 1] + node.end_col_offset,
        )


def _is_broken_variant(node: ast.ClassDef) -> bool:
    """Return whether the class declares `violates`."""
    return any(isinstance(each, ast.Assign) and ast.unparse(each.targets[0]) == "violates" for each in node.body)


def _returns_placement(node: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
    return node.returns is not None and ast.unparse(node.returns) == "Placement"


def _is_simple(node: ast.stmt) -> bool:
    return isinstance(node, ast.Expr | ast.Assign | ast.AugAssign) and not _is_emit(node) and not _is_docstring(node)


def _is_awaited(node: ast.stmt) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Await)


def _is_docstring(node: ast.stmt) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)


def _is_emit(node: ast.AST) -> bool:
    """Return whether this only tells the runner what happened."""
    call = node.value if isinstance(node, ast.Expr) else node
    return isinstance(call, ast.Call) and isinstance(call.func, ast.Attribute) and call.func.attr == "emit"


def _is_removable(node: ast.stmt) -> bool:
    """Return whether the statement can be dropped without leaving a local name unbound."""
    if isinstance(node, ast.Assign):
        parts = [part for target in node.targets for part in _parts(target)]
        return any(isinstance(part, ast.Attribute | ast.Subscript) for part in parts)
    return isinstance(node, ast.Expr | ast.AugAssign | ast.Continue | ast.Break) or (
        isinstance(node, ast.Return) and node.value is None
    )


def _parts(target: ast.expr) -> list[ast.expr]:
    return target.elts if isinstance(target, ast.Tuple) else [target]


def _is_sync(node: ast.stmt) -> bool:
    return isinstance(node, ast.Expr) and "sync" in ast.unparse(node).partition("(")[0]


def _is_text(*nodes: ast.expr) -> bool:
    """Return whether an operand is a string or a sequence, for which subtraction would only raise."""
    return any(
        isinstance(node, ast.JoinedStr | ast.List | ast.Tuple | ast.ListComp)
        or (isinstance(node, ast.Constant) and isinstance(node.value, str))
        for node in nodes
    )
