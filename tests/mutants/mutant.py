"""Loads a mutant: a pattern in which a few source lines are replaced with a realistic bug.

The edited module is compiled again, with every module of the pattern that imports it. A line must occur exactly once
in its method, so a mutant cannot silently stop changing anything.
"""

import ast
import sys
import textwrap
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache
from graphlib import TopologicalSorter
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any

from chaosctl.catalogue import load_pattern
from chaosctl.history.findings import Findings
from chaosctl.node.pattern import Pattern
from chaosctl.patterns import PATTERNS
from tests.conftest import EXPERIMENTS

HERE = Path(__file__).parent


class StaleEdit(Exception):
    """The line of an edit does not occur exactly once in its method. Update the mutant."""


@dataclass(frozen=True)
class Edit:
    """Replaces `line`, given without indentation and comment, in the method `step` ("Acceptor.on_accept")."""

    step: str
    line: str
    replacement: str


@dataclass(frozen=True)
class Mutant:
    """A bug, and the `check` or threshold that must fail when it runs under `schedule` with `overrides`.

    A control is a mutant without a check: it looks wrong but is harmless, and must pass.
    """

    pattern: str
    name: str
    edits: tuple[Edit, ...]
    check: str = ""
    schedule: str = ""
    overrides: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.pattern}.{self.name}"

    @property
    def text(self) -> str:
        """The schedule as TOML."""
        return schedule_text(self.schedule)


def schedule_text(name: str) -> str:
    """Return a file of schedules/, or else the experiment of that name without its broken variant."""
    path = HERE / "schedules" / f"{name}.toml"
    return without_broken((path if path.exists() else EXPERIMENTS[name]).read_text(encoding="utf-8"))


def without_broken(text: str) -> str:
    """Return an experiment's text with the correct pattern in place of a broken variant."""
    return "\n".join(line for line in text.splitlines() if not line.startswith("broken = ")) + "\n"


def failures(findings: Findings) -> set[str]:
    """Return the names of the failed checks and thresholds."""
    checks = {name for name, check in findings.checks.items() if check.valid == "fail"}
    return checks | {threshold.metric for threshold in findings.thresholds if threshold.valid == "fail"}


@contextmanager
def installed(mutant: Mutant) -> Iterator[None]:
    """Run the mutant in place of its pattern, in this process, until the block ends."""
    with replaced(mutant.pattern, mutated(mutant)):
        yield


@contextmanager
def replaced(name: str, pattern: Pattern) -> Iterator[None]:
    """Register `pattern` under `name`, in this process, until the block ends."""
    module_name, _, attribute = PATTERNS[name].partition(":")
    module = import_module(module_name)
    original = getattr(module, attribute)
    setattr(module, attribute, pattern)
    try:
        yield
    finally:
        setattr(module, attribute, original)


@cache
def mutated(mutant: Mutant) -> Pattern:
    """Return the pattern as its module declares it once the lines are changed; raises StaleEdit."""
    return build_pattern(mutant.pattern, sources(mutant))


def build_pattern(name: str, sources: dict[str, str]) -> Pattern:
    """Build a pattern from `sources`, which replace the source code of some of its modules."""
    fresh = _compile_modules(modules_of(load_pattern(name)), sources)
    module, _, attribute = PATTERNS[name].partition(":")
    return replace(fresh[module][attribute], broken={})


def sources(mutant: Mutant) -> dict[str, str]:
    """Return the edited source of each module that a mutant changes; raises StaleEdit."""
    pattern = load_pattern(mutant.pattern)
    edits = defaultdict(list)
    for edit in mutant.edits:
        edits[_module_of(pattern, edit)].append(edit)
    return {module: _apply_edits(source_of(module), module_edits) for module, module_edits in edits.items()}


def _module_of(pattern: Pattern, edit: Edit) -> str:
    """Return the module that defines the edited method. The roles' own modules are searched first."""
    own = [role.__module__ for role in pattern.roles.values()]
    for module in [*own, *modules_of(pattern)]:
        if _method_lines(source_of(module), edit.step) is not None:
            return module
    raise StaleEdit(f"no module of {pattern.name} defines {edit.step}")


def modules_of(pattern: Pattern) -> dict[str, set[str]]:
    """Map each module of a pattern to the pattern modules that it imports, dependencies first."""
    found: dict[str, set[str]] = {}
    wanted = sorted({PATTERNS[pattern.name].partition(":")[0], *(role.__module__ for role in pattern.roles.values())})
    while wanted:
        module = wanted.pop()
        if module not in found:
            top = [node for node in _parsed(source_of(module)).body if isinstance(node, ast.ImportFrom)]
            found[module] = {str(node.module) for node in top if str(node.module).startswith("chaosctl.patterns.")}
            wanted += sorted(found[module])
    return {module: found[module] for module in TopologicalSorter(found).static_order()}


@cache
def source_of(module: str) -> str:
    return Path(str(sys.modules[module].__file__)).read_text(encoding="utf-8")


def _apply_edits(source: str, edits: list[Edit]) -> str:
    lines = source.splitlines()
    places = {}
    for edit in edits:
        step = _method_lines(source, edit.step)
        assert step is not None, "only modules that have the step are edited"
        found = [number for number in step if lines[number].partition("  # ")[0].strip() == edit.line]
        if len(found) != 1:
            raise StaleEdit(f"{edit.step} has the line `{edit.line}` {len(found)} times, not once")
        places[found[0]] = edit.replacement
    for number, replacement in places.items():
        indentation = lines[number][: len(lines[number]) - len(lines[number].lstrip())]
        lines[number] = textwrap.indent(textwrap.dedent(replacement).strip("\n"), indentation)
    return "\n".join(lines) + "\n"


_parsed = cache(ast.parse)


def _method_lines(source: str, step: str) -> range | None:
    """Return a method's line numbers, from 0, or None if the module has no such method."""
    class_name, _, method = step.partition(".")
    for node in _parsed(source).body:
        if isinstance(node, ast.ClassDef) and node.name == class_name:
            for each in node.body:
                if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef) and each.name == method:
                    assert each.end_lineno is not None, "parsed nodes have an end position"
                    return range(each.lineno - 1, each.end_lineno)
    return None


def _compile_modules(imports: dict[str, set[str]], sources: dict[str, str]) -> dict[str, dict[str, Any]]:
    """Compile the edited modules and their importers, and return the namespace of each."""
    fresh: dict[str, ModuleType] = {}
    original = {module: sys.modules[module] for module in imports}
    try:
        for module, parts in imports.items():
            if module in sources or parts & fresh.keys():
                source = sources.get(module) or source_of(module)
                compiled = fresh[module] = sys.modules[module] = ModuleType(module)
                exec(compile(source, f"<mutant of {module}>", "exec"), compiled.__dict__)  # noqa: S102 - ours, a line changed.
    finally:
        sys.modules.update(original)
    return {module: compiled.__dict__ for module, compiled in fresh.items()}
