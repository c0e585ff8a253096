"""The mutation operators: they list every small change that mutation.py may make to the source of a pattern.

For example, `if ballot < self.promised:` yields two changes, `<=` for `<` and the negated condition.

The operators are the sufficient set of Offutt et al., "An experimental determination of sufficient mutant operators"
(TOSEM 1996), without those for the signs of numbers, plus the deletion of statements (Deng, Offutt, Li, 2013). Two more
are for protocols: a sync is left out, or a message or a sync changes places with the statement next to it.
"""

import ast
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise

CHANGED_COMPARISONS: dict[type[ast.cmpop], str] = {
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
"""What each comparison becomes: an order moves its boundary, and the others are negated."""

OPPOSITE_CALLS = {"min": "max", "max": "min", "any": "all", "all": "any"}
DECLARATION_SUFFIXES = ("Options", "Message", "Event", "Struct")
"""A class whose name or base has such a suffix only declares data, and is not mutated."""


@dataclass(frozen=True)
class Change:
    """One change of a module: the bytes from `start` to `end` become `text`."""

    operator: str
    function: str
    """Where the change is, such as "Acceptor.on_accept"."""
    start: int
    end: int
    text: str

    def apply_to(self, source: str) -> str:
        """Return the source with the change."""
        code = source.encode()
        return (code[: self.start] + self.text.encode() + code[self.end :]).decode()


def possible_changes(source: str) -> list[Change]:
    """Return every change of a module's functions and methods, in the order of the text.

    Declarations, events and assertions are skipped, because they do not affect the protocol.
    """
    return sorted(_ChangeFinder(source).walk_module(), key=lambda change: (change.start, change.end, change.operator))


class _ChangeFinder:
    """Walks a module's syntax tree. A change edits the text, so the rest of the source keeps its layout."""

    def __init__(self, source: str) -> None:
        self._source = source.encode()
        self._line_offsets = [0]  # In bytes.
        for line in self._source.splitlines(keepends=True):
            self._line_offsets.append(self._line_offsets[-1] + len(line))
        self._function = ""  # The function that is being walked.

    def walk_module(self) -> Iterator[Change]:
        for node in ast.parse(self._source).body:
            if not isinstance(node, ast.ClassDef):
                yield from self._walk_functions([node], prefix="")
            elif not _is_broken_variant(node) and not _is_declaration(node):
                yield from self._walk_functions(node.body, prefix=f"{node.name}.")

    def _walk_functions(self, nodes: list[ast.stmt], prefix: str) -> Iterator[Change]:
        for node in nodes:
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and not _returns_placement(node):
                self._function = prefix + node.name
                yield from self._walk_body(node.body)

    def _walk_body(self, body: list[ast.stmt]) -> Iterator[Change]:
        for first, second in pairwise(body):
            if _are_swappable(first, second):
                yield self._swap(first, second)
        for statement in body:
            if _affects_protocol(statement):
                yield from self._walk_statement(statement)
                yield from self._walk_children(statement)

    def _walk_statement(self, node: ast.stmt) -> Iterator[Change]:
        if _is_removable(node):
            operator = "skip a sync" if _is_sync(node) else "drop a statement"
            yield self._replace(operator, node, "pass")
        if isinstance(node, ast.If | ast.While) and not isinstance(node.test, ast.Constant):
            yield self._negate(node.test)

    def _walk_children(self, node: ast.stmt) -> Iterator[Change]:
        """Yield the changes of the blocks and expressions in a statement."""
        for name, field in ast.iter_fields(node):
            if name in ("body", "orelse", "finalbody"):
                yield from self._walk_body(field)
            elif name == "handlers":
                for handler in field:
                    yield from self._walk_body(handler.body)
            elif name not in ("annotation", "type_params"):
                children = field if isinstance(field, list) else [field]
                for child in children:
                    if isinstance(child, ast.expr | ast.withitem):
                        yield from self._walk_expression(child)

    def _walk_expression(self, node: ast.AST) -> Iterator[Change]:
        if _is_emit(node):
            return
        match node:
            case ast.IfExp(test=test):
                yield self._negate(test)
            case ast.Compare(left=left, ops=[operator], comparators=[right]):
                text = f"{self._text(left)} {CHANGED_COMPARISONS[type(operator)]} {self._text(right)}"
                yield self._replace("change a comparison", node, text)
            case ast.BoolOp(op=operator, values=operands):
                word = " or " if isinstance(operator, ast.And) else " and "
                text = word.join(f"({self._text(operand)})" for operand in operands)
                yield self._replace("swap and, or", node, f"({text})")
                yield self._replace("keep one operand", node, f"({self._text(operands[0])})")
                yield self._replace("keep one operand", node, f"({self._text(operands[-1])})")
            case ast.BinOp(left=left, right=right) if _is_sum_or_difference(node):
                sign = "-" if isinstance(node.op, ast.Add) else "+"
                text = f"({self._text(left)} {sign} ({self._text(right)}))"
                yield self._replace("swap plus, minus", node, text)
            case ast.Constant(value=bool() as value):
                yield self._replace("change a constant", node, str(not value))
            case ast.Constant(value=int() | float() as value):
                yield self._replace("change a constant", node, str(value + 1))
            case ast.Call(func=ast.Name(id=name)) if name in OPPOSITE_CALLS:
                yield self._replace("swap min, max or any, all", node.func, OPPOSITE_CALLS[name])
        for child in ast.iter_child_nodes(node):
            yield from self._walk_expression(child)

    def _swap(self, first: ast.stmt, second: ast.stmt) -> Change:
        indentation = " " * first.col_offset
        text = f"{self._text(second)}\n{indentation}{self._text(first)}"
        start = self._byte_range(first).start
        end = self._byte_range(second).stop
        return Change("swap statements", self._function, start, end, text)

    def _negate(self, condition: ast.expr) -> Change:
        return self._replace("negate a condition", condition, f"not ({self._text(condition)})")

    def _replace(self, operator: str, node: ast.expr | ast.stmt, text: str) -> Change:
        byte_range = self._byte_range(node)
        return Change(operator, self._function, byte_range.start, byte_range.stop, text)

    def _text(self, node: ast.expr | ast.stmt) -> str:
        return self._source[self._byte_range(node)].decode()

    def _byte_range(self, node: ast.expr | ast.stmt) -> slice:
        assert node.end_lineno is not None
        assert node.end_col_offset is not None, "parsed nodes have an end position"
        return slice(
            self._line_offsets[node.lineno - 1] + node.col_offset,
            self._line_offsets[node.end_lineno - 1] + node.end_col_offset,
        )


# Questions about syntax nodes.


def _is_broken_variant(node: ast.ClassDef) -> bool:
    """Return whether the class declares `violates`."""
    assignments = [statement for statement in node.body if isinstance(statement, ast.Assign)]
    return any(ast.unparse(assignment.targets[0]) == "violates" for assignment in assignments)


def _is_declaration(node: ast.ClassDef) -> bool:
    bases = [ast.unparse(base) for base in node.bases]
    return any(name.endswith(DECLARATION_SUFFIXES) for name in [node.name, *bases])


def _returns_placement(node: ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
    """Return whether the function only assigns roles to nodes."""
    return node.returns is not None and ast.unparse(node.returns) == "Placement"


def _affects_protocol(node: ast.stmt) -> bool:
    """Return False for a statement that only documents, asserts or reports."""
    if isinstance(node, ast.If) and not node.orelse:
        return not all(_is_emit(statement) for statement in node.body)
    return not (isinstance(node, ast.Assert) or _is_emit(node) or _is_docstring(node))


def _are_swappable(first: ast.stmt, second: ast.stmt) -> bool:
    """Return whether a crash or another handler could observe the order of two simple statements."""
    return _is_simple(first) and _is_simple(second) and (_is_awaited(first) or _is_awaited(second))


def _is_simple(node: ast.stmt) -> bool:
    return isinstance(node, ast.Expr | ast.Assign | ast.AugAssign) and _affects_protocol(node)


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
        parts = [part for target in node.targets for part in _unpacked_targets(target)]
        return any(isinstance(part, ast.Attribute | ast.Subscript) for part in parts)
    if isinstance(node, ast.Return):
        return node.value is None
    return isinstance(node, ast.Expr | ast.AugAssign | ast.Continue | ast.Break)


def _unpacked_targets(target: ast.expr) -> list[ast.expr]:
    return target.elts if isinstance(target, ast.Tuple) else [target]


def _is_sync(node: ast.stmt) -> bool:
    return isinstance(node, ast.Expr) and "sync" in ast.unparse(node).partition("(")[0]


def _is_sum_or_difference(node: ast.BinOp) -> bool:
    """Return False for a concatenation too, where a minus would only raise."""
    is_concatenation = _is_sequence(node.left) or _is_sequence(node.right)
    return isinstance(node.op, ast.Add | ast.Sub) and not is_concatenation


def _is_sequence(node: ast.expr) -> bool:
    if isinstance(node, ast.Constant):
        return isinstance(node.value, str)
    return isinstance(node, ast.JoinedStr | ast.List | ast.Tuple | ast.ListComp)
