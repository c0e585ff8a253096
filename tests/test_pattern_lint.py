"""A lint that keeps patterns deterministic: they may use only the API of `chaosctl.node.role`.

Otherwise a pattern could behave differently in the two runtimes, or in two runs with the same seed.
"""

import ast
from pathlib import Path

import pytest

PATTERNS = sorted((Path(__file__).parent.parent / "chaosctl" / "patterns").rglob("*.py"))

FORBIDDEN_MODULES = {
    *("asyncio", "concurrent", "datetime", "io", "multiprocessing", "os", "pathlib", "queue", "random", "secrets"),
    *("selectors", "signal", "socket", "subprocess", "sys", "tempfile", "threading", "time", "trio", "uuid"),
}
"""Modules that bypass the runtime for time, randomness, files, processes or scheduling."""

FORBIDDEN_BUILTINS = {"open", "hash", "id", "input", "print", "exec", "eval", "__import__", "breakpoint"}
"""Functions that reach out of the node, or differ from process to process."""

SETS = {"set", "frozenset"}


def violations(source: str) -> list[str]:
    """Return the forbidden constructs in a pattern's source, as "line: reason"."""
    found = []
    for node in ast.walk(ast.parse(source)):
        reason = _violation(node)
        if reason:
            found.append(f"{node.lineno}: {reason}")  # type: ignore[attr-defined]
    return found


def _violation(node: ast.AST) -> str:
    if isinstance(node, ast.Import | ast.ImportFrom):
        return _violation_of_import(node)
    if isinstance(node, ast.Call):
        return _violation_of_call(node)
    if isinstance(node, ast.For | ast.AsyncFor | ast.comprehension) and _is_set(node.iter):
        return (
            "goes through a set, whose order differs from process to process: sort it" if _order_matters(node) else ""
        )
    if isinstance(node, ast.ExceptHandler) and _catches_all(node):
        return "catches BaseException: a crash would not end it"
    return ""


def _violation_of_import(node: ast.Import | ast.ImportFrom) -> str:
    names = [alias.name for alias in node.names] if isinstance(node, ast.Import) else [node.module or ""]
    for name in names:
        top, _, rest = name.partition(".")
        # `from random import Random` is a type for annotations: self.random is one.
        if top == "random" and isinstance(node, ast.ImportFrom) and [a.name for a in node.names] == ["Random"]:
            continue
        if top in FORBIDDEN_MODULES:
            return f"imports {name}: use the role's calls"
        if top == "chaosctl" and rest.partition(".")[0] not in {"node", "patterns", "events"}:
            return f"imports {name}: patterns import chaosctl.node and chaosctl.events"
    return ""


def _violation_of_call(node: ast.Call) -> str:
    name = _name_of(node)
    if isinstance(node.func, ast.Name) and name in FORBIDDEN_BUILTINS:
        return f"calls {name}()"
    if any(keyword.arg == "shield" for keyword in node.keywords) or name == "CancelScope":
        return "makes a cancel scope or shields one: the task would outlive a crash; use self.timeout"
    if isinstance(node.func, ast.Name) and name in {"list", "tuple"} and node.args and _is_set(node.args[0]):
        return "makes a list of a set, whose order differs from process to process: sort it"
    return ""


def _name_of(call: ast.Call) -> str:
    return call.func.id if isinstance(call.func, ast.Name) else getattr(call.func, "attr", "")


def _order_matters(node: ast.AST) -> bool:
    """Return whether the order of iteration matters. A comprehension may only feed any() or sum()."""
    return isinstance(node, ast.For | ast.AsyncFor)


def _is_set(node: ast.expr) -> bool:
    if isinstance(node, ast.Set | ast.SetComp):
        return True
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.BitOr | ast.BitAnd | ast.Sub | ast.BitXor):
        return _is_set(node.left) or _is_set(node.right)
    return isinstance(node, ast.Call) and isinstance(node.func, ast.Name) and node.func.id in SETS


def _catches_all(node: ast.ExceptHandler) -> bool:
    return node.type is None or (isinstance(node.type, ast.Name) and node.type.id == "BaseException")


NODE_ATTRIBUTES = {"node_id", "nodes", "placement", "options", "store", "database", "broker", "random"}
TERMS = {"ballot", "term", "epoch", "view"}
"""Attributes that identify a leader's term."""


def racy_sends(source: str, changing: set[str]) -> list[str]:
    """Find loops that await between sends, and build their messages from attributes in `changing`.

    Another handler may start a new ballot during the await. The loop would then send an old command under the new
    ballot. Build the message before the loop, or pass the ballot as an argument.
    """
    found = set()
    for role in (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.ClassDef)):
        methods = {each.name: each for each in role.body if isinstance(each, ast.AsyncFunctionDef)}
        reassigned = _attributes_assigned(role, {*methods, *_sync_methods(role)})
        constant = _attributes_assigned(role, {"__init__"}) - reassigned
        changed = changing - constant
        for loop in (node for method in methods.values() for node in ast.walk(method) if isinstance(node, ast.For)):
            awaited = {
                name for node in ast.walk(loop) if isinstance(node, ast.Await) for name in _attributes_read(node.value)
            }
            if awaited:
                found |= {(line, name) for line, name in _message_attributes(loop) if name in changed}
            for method in (methods[name] for name in awaited if name in methods):
                found |= {(line, name) for line, name in _message_attributes(method) if name in changed & TERMS}
    return [f"{line}: self.{name} may have changed since the loop began" for line, name in sorted(found)]


def _sync_methods(role: ast.ClassDef) -> set[str]:
    return {each.name for each in role.body if isinstance(each, ast.FunctionDef)} - {"__init__"}


def _attributes_assigned(tree: ast.AST, methods: set[str] | None = None) -> set[str]:
    """Return the attributes of `self` that these methods assign (by default, all but `__init__` and `start`)."""
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    chosen = [f for f in functions if (f.name in methods if methods else f.name not in {"__init__", "start"})]
    return {name for function in chosen for name in _self_attributes(function, ast.Store)}


def _attributes_read(tree: ast.AST) -> list[str]:
    return _self_attributes(tree, ast.Load)


def _self_attributes(tree: ast.AST, context: type[ast.expr_context]) -> list[str]:
    nodes = [node for node in ast.walk(tree) if isinstance(node, ast.Attribute) and isinstance(node.ctx, context)]
    return [node.attr for node in nodes if isinstance(node.value, ast.Name) and node.value.id == "self"]


def _message_attributes(tree: ast.AST) -> list[tuple[int, str]]:
    """Return the line and name of each attribute of `self` that is passed to a message class."""
    calls = [node for node in ast.walk(tree) if isinstance(node, ast.Call)]
    messages = [call for call in calls if _name_of(call)[:1].isupper()]
    parts = [(call.lineno, part) for call in messages for part in (*call.args, *(each.value for each in call.keywords))]
    return [(line, name) for line, part in parts for name in _attributes_read(part)]


@pytest.mark.parametrize("folder", sorted({path.parent for path in PATTERNS}), ids=lambda folder: folder.name)
def test_patterns_have_no_racy_sends(folder: Path) -> None:
    sources = {path.name: path.read_text() for path in PATTERNS if path.parent == folder}
    changing = set().union(*(_attributes_assigned(ast.parse(source)) for source in sources.values())) - NODE_ATTRIBUTES
    found = {name: racy_sends(source, changing) for name, source in sources.items()}
    assert {name: lines for name, lines in found.items() if lines} == {}


@pytest.mark.parametrize(
    ("loop", "count"),
    [
        ("for node in self.nodes: await self.send(node, Accept(ballot=self.ballot))", 1),
        ("for slot in slots: await self.propose(slot)", 1),
        ("for node in self.nodes: await self.send(node, Accept(ballot=ballot, by=self.node_id))", 0),
        ("for node in self.nodes: accepts.append(Accept(ballot=self.ballot))", 0),
    ],
)
def test_lint_finds_racy_sends(loop: str, count: int) -> None:
    propose = "async def propose(self, slot): await self.send(slot, Accept(ballot=self.ballot))"
    assert len(racy_sends(f"class P:\n async def lead(self):\n  {loop}\n {propose}", {"ballot"})) == count


@pytest.mark.parametrize("path", PATTERNS, ids=lambda path: f"{path.parent.name}/{path.name}")
def test_pattern_uses_only_the_role_api(path: Path) -> None:
    assert violations(path.read_text()) == []


@pytest.mark.parametrize(
    "source",
    [
        "import time",
        "import os.path",
        "from trio import sleep",
        "import random",
        "from random import choice",
        "from uuid import uuid4",
        "from chaosctl.network.network import Link",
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
    assert len(violations(source)) == 1


@pytest.mark.parametrize(
    "source",
    [
        "from random import Random",
        "from collections.abc import Callable",
        "from chaosctl.node.role import Role",
        "from chaosctl.patterns.paxos import Acceptor",
        "for node in sorted({'n1', 'n2'}): pass",
        "any(node in votes for node in {'n1', 'n2'})",
        "with self.timeout(1): pass",
    ],
)
def test_lint_accepts_harmless_code(source: str) -> None:
    assert violations(source) == []
