"""The rules of the house that a machine can hold: import direction, docstrings, registries."""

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

BELOW = {
    "errors": set(),
    "registry": set(),
    "events": set(),
    "masking": set(),
    "text": set(),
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
BELOW["catalogue"] = BELOW["runner"] - {"runtimes", "backends"} | {"patterns"}
BELOW["search"] = BELOW["runner"] | {"runner", "catalogue"}
BELOW["reports"] = BELOW["search"] - {"search"}
BELOW["cli"] = BELOW["search"] | {"search", "reports", "catalogue"}

RUNS_PATTERNS = {"chaosctl/runtimes/_supervising.py", "chaosctl/runtimes/simulation.py", "chaosctl/node/__main__.py"}
"""Where names of patterns are turned into classes: each loads from the registry by name and imports no pattern."""

pytestmark = pytest.mark.xdist_group("source")  # So that one worker parses it, once.


@cache
def trees() -> dict[Path, ast.Module]:
    """Return every module of chaosctl, parsed."""
    return {path: ast.parse(path.read_text(encoding="utf-8")) for path in sorted(SOURCE.rglob("*.py"))}


def imports_of(tree: ast.Module) -> set[str]:
    """Return the packages of chaosctl that a module imports, wherever in the file."""
    found: set[str] = set()
    for node in ast.walk(tree):
        names = []
        if isinstance(node, ast.ImportFrom) and node.module:
            names = [node.module] if node.module != "chaosctl" else [f"chaosctl.{alias.name}" for alias in node.names]
        elif isinstance(node, ast.Import):
            names = [alias.name for alias in node.names]
        found |= {name.split(".")[1] for name in names if name.startswith("chaosctl.")}
    return found - {"__version__"}


def test_a_module_imports_downwards_only() -> None:
    wrong = {}
    for path, tree in trees().items():
        package = path.relative_to(SOURCE).parts[0].removesuffix(".py")
        allowed = BELOW.get(package, set()) | {package, "errors", "registry", "events", "masking", "text"}
        if str(path.relative_to(ROOT)) in RUNS_PATTERNS:
            allowed |= {"patterns", "runtimes"}
        if package in BELOW and not imports_of(tree) <= allowed:
            wrong[str(path)] = imports_of(tree) - allowed
    assert not wrong, "these import upwards or sideways"


def test_modules_do_not_import_each_other_in_a_circle() -> None:
    """Such a circle works or not by which of them a command imports first."""
    paths = {".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"): path for path in trees()}
    graph = {
        name: {
            module if (module := f"{node.module}.{alias.name}") in paths else node.module
            for node in trees()[path].body
            if isinstance(node, ast.ImportFrom)
            for alias in node.names
        }
        for name, path in paths.items()
    }
    TopologicalSorter(graph).prepare()  # Raises CycleError, with the circle.


def test_checks_and_metrics_read_only_events_that_are_reported() -> None:
    """An event has the name of its class: to rename that would blind every check that reads it."""
    calls = (node for tree in trees().values() for node in ast.walk(tree) if isinstance(node, ast.Call))
    names = {
        each.value
        for call in calls
        if getattr(call.func, "id", getattr(call.func, "attr", "")) in {"events_of", "events"}
        for each in call.args
        if isinstance(each, ast.Constant)
    }
    reported = {name for each in SHIPPED_PATTERNS for name in event_names(load_pattern(each).all_role_classes())}
    assert "voted" in names
    assert names <= reported | {tag_of(AnsweredEarly)}


def test_a_module_says_what_it_is() -> None:
    assert not [path for path, tree in trees().items() if tree.body and not ast.get_docstring(tree)]


def test_no_function_has_more_than_fifty_lines_below_its_parameters() -> None:
    functions = [
        (str(path), node)
        for path, tree in trees().items()
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    ]
    assert not [(path, node.name) for path, node in functions if (node.end_lineno or 0) - node.body[0].lineno >= 50]


def test_a_broad_except_stands_in_six_places_only() -> None:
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
def test_a_pattern_has_checks_two_mistakes_to_convict_and_four_experiments_of_the_right_one(name: str) -> None:
    pattern = load_pattern(name)
    texts = [text_of(each) for each in EXPERIMENTS if each.startswith(f"{name}/")]
    right = [text for text in texts if not re.search(r"^broken = ", text, re.MULTILINE)]
    assert pattern.checks
    assert len(pattern.broken) >= 2
    assert len(right) >= 4
    assert any("[[faults]]" not in text and not re.search(r"^faults = ", text, re.MULTILINE) for text in right)
    for mistake in pattern.broken:
        assert any(re.search(rf'^broken = "{mistake}"', text, re.MULTILINE) for text in texts), f"no file for {mistake}"
