"""A lint that keeps patterns deterministic: they may use only the API of `chaosctl.node.role`.

Otherwise a pattern could behave differently in the two runtimes, or in two runs with the same seed.

A second lint finds loops that send messages while another handler may change the state that those are built from.
"""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

PATTERN_FILES = sorted((Path(__file__).parents[2] / "chaosctl" / "patterns").glob("*/**/*.py"))

FORBIDDEN_MODULES = {
    *("asyncio", "concurrent", "datetime", "io", "multiprocessing", "os", "pathlib", "queue", "random", "secrets"),
    *("selectors", "signal", "socket", "subprocess", "sys", "tempfile", "threading", "time", "trio", "uuid"),
}
"""Modules that bypass the runtime for time, randomness, files, processes or scheduling."""

FORBIDDEN_BUILTINS = {"open", "hash", "id", "input", "print", "exec", "eval", "__import__", "breakpoint"}
"""Functions that reach out of the node, or differ from process to process."""

SET_TYPES = {"set", "frozenset"}


# The first lint: imports, calls and loops that bypass the runtime.


def find_violations(source: str) -> list[str]:
    """Return the forbidden constructs in a pattern's source, as "line: reason"."""
    reasons = []
    for node in ast.walk(ast.parse(source)):
        reason = _violation_of(node)
        if reason:
            reasons.append(f"{node.lineno}: {reason}")  # type: ignore[attr-defined]
    return reasons


def _violation_of(node: ast.AST) -> str | None:
    if isinstance(node, ast.Import | ast.ImportFrom):
        return _violation_of_import(node)
    if isinstance(node, ast.Call):
        return _violation_of_call(node)
    # Comprehensions over sets are allowed: they may feed any() or sum(), where the order does not matter.
    if isinstance(node, ast.For | ast.AsyncFor) and _is_set(node.iter):
        return "goes through a set, whose order differs from process to process: sort it"
    if isinstance(node, ast.ExceptHandler) and _catches_all(node):
        return "catches BaseException: a crash would not end it"
    return None


def _violation_of_import(node: ast.Import | ast.ImportFrom) -> str | None:
    names = [alias.name for alias in node.names] if isinstance(node, ast.Import) else [node.module or ""]
    for name in names:
        top, _, rest = name.partition(".")
        # `from random import Random` is a type for annotations: self.random is one.
        if top == "random" and isinstance(node, ast.ImportFrom) and [alias.name for alias in node.names] == ["Random"]:
            continue
        if top in FORBIDDEN_MODULES:
            return f"imports {name}: use the role's calls"
        if top == "chaosctl" and rest.partition(".")[0] not in {"node", "patterns"}:
            return f"imports {name}: patterns import only chaosctl.node"
    return None


def _violation_of_call(node: ast.Call) -> str | None:
    name = _name_of(node)
    if isinstance(node.func, ast.Name) and name in FORBIDDEN_BUILTINS:
        return f"calls {name}()"
    if any(keyword.arg == "shield" for keyword in node.keywords) or name == "CancelScope":
        return "makes a cancel scope or shields one: the task would outlive a crash; use self.timeout"
    if isinstance(node.func, ast.Name) and name in {"list", "tuple"} and node.args and _is_set(node.args[0]):
        return "makes a list of a set, whose order differs from process to process: sort it"
    return None


def _name_of(call: ast.Call) -> str:
    return call.func.id if isinstance(call.func, ast.Name) else getattr(call.func, "attr", "")


def _is_set(node: ast.expr) -> bool:
    if isinstance(node, ast.Set | ast.SetComp):
        return True
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.BitOr | ast.BitAnd | ast.Sub | ast.BitXor):
        return _is_set(node.left) or _is_set(node.right)
    return isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in SET_TYPES


def _catches_all(node: ast.ExceptHandler) -> bool:
    return node.type is None or (isinstance(node.type, ast.Name) and node.type.id == "BaseException")


# The second lint: state that changes between two sends of a loop.

NODE_ATTRIBUTES = {"node_id", "nodes", "placement", "options", "store", "database", "broker", "random"}
"""Attributes that `Role` sets once, and that never change."""

TERM_ATTRIBUTES = {"ballot", "term", "epoch", "view"}
"""Attributes that identify a leader's term."""


def find_racy_sends(source: str, mutable_attributes: set[str]) -> list[str]:
    """Find loops that await between sends, and build their messages from attributes in `mutable_attributes`.

    Another handler may start a new ballot during the await. The loop would then send an old command under the new
    ballot. Build the message before the loop, or pass the ballot as an argument.
    """
    races = set()
    for role in _find(ast.parse(source), ast.ClassDef):
        races.update(_races_in(role, mutable_attributes - _constant_attributes(role)))
    return [f"{line}: self.{name} may have changed since the loop began" for line, name in sorted(races)]


def _races_in(role: ast.ClassDef, mutable_attributes: set[str]) -> Iterator[tuple[int, str]]:
    """Yield the line and attribute of each racy message, in a loop or in a method that the loop awaits."""
    methods = {node.name: node for node in role.body if isinstance(node, ast.AsyncFunctionDef)}
    for method in methods.values():
        for loop in _find(method, ast.For):
            awaited = _awaited_attributes(loop)
            if awaited:
                yield from _uses_in_messages(loop, mutable_attributes)
            for name in awaited & methods.keys():
                yield from _uses_in_messages(methods[name], mutable_attributes & TERM_ATTRIBUTES)


def _uses_in_messages(tree: ast.AST, attributes: set[str]) -> Iterator[tuple[int, str]]:
    """Yield the line and name wherever one of these attributes of `self` is passed to a message class."""
    for call in _find(tree, ast.Call):
        is_class = _name_of(call)[:1].isupper()
        if not is_class:
            continue
        for argument in call.args + call.keywords:
            for name in _self_attributes(argument, ast.Load) & attributes:
                yield call.lineno, name


def _awaited_attributes(loop: ast.For) -> set[str]:
    """Return the attributes of `self`, such as methods, that appear in the `await` expressions of a loop."""
    names = set()
    for expression in _find(loop, ast.Await):
        names |= _self_attributes(expression, ast.Load)
    return names


def _constant_attributes(role: ast.ClassDef) -> set[str]:
    """Return the attributes of `self` that only `__init__` assigns."""
    return _self_attributes(role, ast.Store) - _assigned_outside(role, {"__init__"})


def _assigned_outside(tree: ast.AST, methods: set[str]) -> set[str]:
    """Return the attributes of `self` that any function other than these methods assigns."""
    names = set()
    for function in _find(tree, ast.FunctionDef, ast.AsyncFunctionDef):
        if function.name not in methods:
            names |= _self_attributes(function, ast.Store)
    return names


def _self_attributes(tree: ast.AST, context: type[ast.expr_context]) -> set[str]:
    """Return the attributes of `self` that are read (`ast.Load`) or assigned (`ast.Store`)."""
    names = set()
    for node in _find(tree, ast.Attribute):
        is_on_self = isinstance(node.value, ast.Name) and node.value.id == "self"
        if is_on_self and isinstance(node.ctx, context):
            names.add(node.attr)
    return names


def _find(tree: ast.AST, *types: type[ast.AST]) -> list[ast.AST]:
    return [node for node in ast.walk(tree) if isinstance(node, types)]


# The patterns pass both lints, and each lint finds what it should.


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize("folder", sorted({path.parent for path in PATTERN_FILES}), ids=lambda folder: folder.name)
def test_patterns_have_no_racy_sends(folder: Path) -> None:
    sources = {path.name: path.read_text() for path in PATTERN_FILES if path.parent == folder}
    mutable_attributes = set()
    for source in sources.values():
        mutable_attributes |= _assigned_outside(ast.parse(source), {"__init__", "start"})

    for name, source in sources.items():
        assert find_racy_sends(source, mutable_attributes - NODE_ATTRIBUTES) == [], name


@pytest.mark.parametrize(
    ("loop", "count"),
    [
        ("for node in self.nodes: await self.send(node, Accept(ballot=self.ballot))", 1),
        ("for slot in slots: await self.propose(slot)", 1),
        ("for node in self.nodes: await self.send(node, Accept(ballot=ballot, by=self.node_id))", 0),
        ("for node in self.nodes: accepts.append(Accept(ballot=self.ballot))", 0),
    ],
    ids=["in the loop", "in a method that it awaits", "from a local variable", "without an await"],
)
def test_lint_finds_racy_sends(loop: str, count: int) -> None:
    source = f"""
class Proposer:
    async def lead(self):
        {loop}

    async def propose(self, slot):
        await self.send(slot, Accept(ballot=self.ballot))
"""
    assert len(find_racy_sends(source, mutable_attributes={"ballot"})) == count


@pytest.mark.thorough
@pytest.mark.parametrize("path", PATTERN_FILES, ids=lambda path: f"{path.parent.name}/{path.name}")
def test_pattern_uses_only_the_role_api(path: Path) -> None:
    assert find_violations(path.read_text()) == []


@pytest.mark.parametrize(
    "source",
    [
        "import time",
        "import os.path",
        "from trio import sleep",
        "import random",
        "from random import choice",
        "from uuid import uuid4",
        "from chaosctl.faults.network.link import Link",
        "open('x')",
        "hash('n1')",
        "with CancelScope(shield=True): pass",
        "with trio.move_on_after(1, shield=True): pass",
        "for node in {'n1', 'n2'}: pass",
        "for node in set(nodes) - {me}: pass",
        "list(set(nodes))",
        "try: pass\nexcept BaseException: pass",
        "try: pass\nexcept: pass",
    ],
)
def test_lint_rejects_forbidden_code(source: str) -> None:
    assert len(find_violations(source)) == 1


@pytest.mark.parametrize(
    "source",
    [
        "from random import Random",
        "from collections.abc import Callable",
        "from chaosctl.node.role import Role",
        "from chaosctl.patterns.consensus.paxos import Acceptor",
        "for node in sorted({'n1', 'n2'}): pass",
        "any(node in votes for node in {'n1', 'n2'})",
        "with self.timeout(1): pass",
    ],
)
def test_lint_accepts_harmless_code(source: str) -> None:
    assert find_violations(source) == []
