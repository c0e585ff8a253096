"""Structural rules of the source code: layering, import cycles, docstrings, and what each pattern must include."""

import ast
import re
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from chaosctl.catalogue import load_pattern
from chaosctl.node.calls import AnsweredEarly
from chaosctl.node.vocabulary import event_names
from chaosctl.node.wire import tag_of
from tests.conftest import EXPERIMENTS, SHIPPED_PATTERNS, text_of

ROOT = Path(__file__).parent.parent
SOURCE = ROOT / "chaosctl"

IMPORTED_ANYWHERE = {"errors", "registry", "events", "masking", "text", "progress"}

ALLOWED_IMPORTS = {
    "errors": set(),
    "registry": set(),
    "events": set(),
    "masking": set(),
    "text": set(),
    "progress": set(),
    "traffic": set(),
    "node": set(),
    "experiment": {"node"},
    "network": {"experiment", "node"},
    "history": {"experiment", "node"},
    "patterns": {"node"},
    "faults": {"network", "history", "experiment", "node"},
    "workloads": {"network", "history", "experiment", "node"},
    "verdict": {"checkers", "metrics", "network", "history", "experiment", "node"},
    "checkers": {"verdict", "network", "history", "experiment", "node"},
    "metrics": {"network", "history", "experiment", "node"},
    "linux": {"network", "experiment", "node"},
    "systems": {"linux", "experiment", "node"},
    "backends": {"systems", "linux", "node"},
    "adapter": {"systems", "linux", "experiment", "node"},
    "runtimes": {"linux", "backends", "systems", "node"},
    "runner": {
        "traffic",
        "runtimes",
        "backends",
        "adapter",
        "systems",
        "linux",
        "faults",
        "workloads",
        "checkers",
        "verdict",
        "metrics",
        "network",
        "history",
        "experiment",
        "node",
    },
}
ALLOWED_IMPORTS["catalogue"] = ALLOWED_IMPORTS["runner"] - {"runtimes", "backends"} | {"patterns"}
ALLOWED_IMPORTS["search"] = ALLOWED_IMPORTS["runner"] | {"runner", "catalogue"}
ALLOWED_IMPORTS["reports"] = ALLOWED_IMPORTS["search"] - {"search"}
ALLOWED_IMPORTS["cli"] = ALLOWED_IMPORTS["search"] | {"search", "reports", "catalogue"}

PATTERN_LOADERS = {"chaosctl/runtimes/_supervising.py", "chaosctl/runtimes/simulation.py", "chaosctl/node/__main__.py"}
"""Modules below `patterns` that may use its registry to load a pattern by name."""

pytestmark = pytest.mark.xdist_group("source")  # So that one worker parses it, once.


@cache
def trees() -> dict[Path, ast.Module]:
    """Return every module of chaosctl, parsed."""
    return {path: ast.parse(path.read_text(encoding="utf-8")) for path in sorted(SOURCE.rglob("*.py"))}


def imports_of(tree: ast.Module) -> set[str]:
    """Return the packages of chaosctl that a module imports, wherever in the file."""
    packages: set[str] = set()
    for node in ast.walk(tree):
        names = []
        if isinstance(node, ast.ImportFrom) and node.module:
            names = [node.module] if node.module != "chaosctl" else [f"chaosctl.{alias.name}" for alias in node.names]
        elif isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        packages |= {name.split(".")[1] for name in names if name.startswith("chaosctl.")}
    return packages - {"__version__"}


def test_a_module_imports_downwards_only() -> None:
    wrong = {}
    for path, tree in trees().items():
        package = path.relative_to(SOURCE).parts[0].removesuffix(".py")
        allowed = ALLOWED_IMPORTS.get(package, set()) | {package} | IMPORTED_ANYWHERE
        if str(path.relative_to(ROOT)) in PATTERN_LOADERS:
            allowed |= {"patterns", "runtimes"}
        if package in ALLOWED_IMPORTS and not imports_of(tree) <= allowed:
            wrong[str(path)] = imports_of(tree) - allowed
    assert not wrong, "these import upwards or sideways"


def test_no_import_cycles() -> None:
    """Imports inside functions and under TYPE_CHECKING count too."""
    paths = {".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): path for path in trees()}

    def imported_module(node: ast.Import | ast.ImportFrom, name: str) -> str | None:
        if isinstance(node, ast.Import):
            return name
        return f"{node.module}.{name}" if f"{node.module}.{name}" in paths else node.module

    graph = {
        name: {
            imported_module(node, alias.name)
            for node in ast.walk(trees()[path])
            if isinstance(node, ast.Import | ast.ImportFrom)
            for alias in node.names
        }
        for name, path in paths.items()
    }
    TopologicalSorter(graph).prepare()  # Raises CycleError, which lists the cycle.


def test_checks_and_metrics_read_only_events_that_are_reported() -> None:
    """Renaming an event's class must not leave a check that looks for the old name."""
    calls = (node for tree in trees().values() for node in ast.walk(tree) if isinstance(node, ast.Call))
    names = {
        item.value
        for call in calls
        if getattr(call.func, "id", getattr(call.func, "attr", "")) in {"node_events", "events"}
        for item in call.args
        if isinstance(item, ast.Constant)
    }
    reported = {name for item in SHIPPED_PATTERNS for name in event_names(load_pattern(item).all_role_classes())}
    assert "prepared" in names
    assert names <= reported | {tag_of(AnsweredEarly)}


def test_every_module_has_a_docstring() -> None:
    assert not [path for path, tree in trees().items() if tree.body and not ast.get_docstring(tree)]


def test_function_bodies_have_at_most_fifty_lines() -> None:
    functions = [
        (str(path), node)
        for path, tree in trees().items()
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    ]
    assert not [(path, node.name) for path, node in functions if (node.end_lineno or 0) - node.body[0].lineno >= 50]


def test_at_most_six_broad_excepts() -> None:
    broad = [
        path.parent.name
        for path, tree in trees().items()
        for node in ast.walk(tree)
        if isinstance(node, ast.ExceptHandler)
        and (node.type is None or (isinstance(node.type, ast.Name) and node.type.id in {"Exception", "BaseException"}))
    ]
    assert set(broad) <= {"chaosctl", "verdict", "runner", "runtimes", "systems", "adapter"}  # Users' classes.
    assert len(broad) <= 6


@pytest.mark.parametrize("name", SHIPPED_PATTERNS)
def test_pattern_has_checks_broken_variants_and_experiments(name: str) -> None:
    pattern = load_pattern(name)
    texts = [text_of(item) for item in EXPERIMENTS if item.startswith(f"{name}/")]
    correct = [text for text in texts if not re.search(r"^broken = ", text, re.MULTILINE)]
    assert pattern.checks
    assert len(pattern.broken) >= 2
    assert len(correct) >= 4
    assert any("[[faults]]" not in text and not re.search(r"^faults = ", text, re.MULTILINE) for text in correct)
    for variant in pattern.broken:
        assert any(re.search(rf'^broken = "{variant}"', text, re.MULTILINE) for text in texts), f"no file for {variant}"
