"""Loads a mutant: a pattern in which a few source lines are replaced with a realistic bug.

The edited module is compiled again, with every module of the pattern that imports it. A line must occur exactly once
in its method, so a mutant cannot silently stop changing anything.

    edit = Edit("Acceptor.may_accept", "return ballot >= self.promised", "return True")
    with installed(Mutant("paxos", "ignores-promises", (edit,))):
        ...  # Simulations of "paxos" now have the bug.

A *schedule* is an experiment file whose faults are chosen to expose such a bug.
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
    if not path.exists():
        path = EXPERIMENTS[name]
    return without_broken(path.read_text(encoding="utf-8"))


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
    compiled = _compile_modules(modules_of(load_pattern(name)), sources)
    module, _, attribute = PATTERNS[name].partition(":")
    return replace(getattr(compiled[module], attribute), broken={})


def sources(mutant: Mutant) -> dict[str, str]:
    """Return the edited source of each module that a mutant changes; raises StaleEdit."""
    pattern = load_pattern(mutant.pattern)
    edits = defaultdict(list)
    for edit in mutant.edits:
        edits[_module_of(pattern, edit)].append(edit)
    return {module: _apply_edits(source_of(module), module_edits) for module, module_edits in edits.items()}


def modules_of(pattern: Pattern) -> dict[str, set[str]]:
    """Map each module of a pattern to the pattern modules that it imports, dependencies first."""
    declaring_module, _, _ = PATTERNS[pattern.name].partition(":")
    role_modules = {role.__module__ for role in pattern.roles.values()}

    imports: dict[str, set[str]] = {}
    to_visit = sorted({declaring_module, *role_modules})
    while to_visit:
        module = to_visit.pop()
        if module not in imports:
            imports[module] = _imported_pattern_modules(module)
            to_visit += sorted(imports[module])
    return {module: imports[module] for module in TopologicalSorter(imports).static_order()}


@cache
def source_of(module: str) -> str:
    return Path(str(import_module(module).__file__)).read_text(encoding="utf-8")


def _module_of(pattern: Pattern, edit: Edit) -> str:
    """Return the module that defines the edited method. The roles' own modules are searched first."""
    own = [role.__module__ for role in pattern.roles.values()]
    for module in [*own, *modules_of(pattern)]:
        if _method_lines(source_of(module), edit.step) is not None:
            return module
    raise StaleEdit(f"no module of {pattern.name} defines {edit.step}")


def _imported_pattern_modules(module: str) -> set[str]:
    statements = _parsed(source_of(module)).body
    imported = {str(node.module) for node in statements if isinstance(node, ast.ImportFrom)}
    return {name for name in imported if name.startswith("chaosctl.patterns.")}


def _apply_edits(source: str, edits: list[Edit]) -> str:
    lines = source.splitlines()
    replacements = {_line_number(source, edit): edit.replacement for edit in edits}
    for number, replacement in replacements.items():
        line = lines[number]
        indentation = line.removesuffix(line.lstrip())
        code = textwrap.dedent(replacement).strip("\n")
        lines[number] = textwrap.indent(code, indentation)
    return "\n".join(lines) + "\n"


def _line_number(source: str, edit: Edit) -> int:
    """Return the number, from 0, of the line that an edit replaces; raises StaleEdit."""
    lines = source.splitlines()
    method_lines = _method_lines(source, edit.step)
    assert method_lines is not None, "only modules that have the method are edited"
    matches = [number for number in method_lines if _bare_code(lines[number]) == edit.line]
    if len(matches) != 1:
        raise StaleEdit(f"{edit.step} has the line `{edit.line}` {len(matches)} times, not once")
    return matches[0]


def _bare_code(line: str) -> str:
    code, _, _comment = line.partition("  # ")
    return code.strip()


_parsed = cache(ast.parse)


def _method_lines(source: str, step: str) -> range | None:
    """Return a method's line numbers, from 0, or None if the module has no such method."""
    class_name, _, method = step.partition(".")
    for node in _parsed(source).body:
        if isinstance(node, ast.ClassDef) and node.name == class_name:
            for member in node.body:
                if isinstance(member, ast.FunctionDef | ast.AsyncFunctionDef) and member.name == method:
                    assert member.end_lineno is not None, "parsed nodes have an end position"
                    return range(member.lineno - 1, member.end_lineno)
    return None


def _compile_modules(imports: dict[str, set[str]], sources: dict[str, str]) -> dict[str, ModuleType]:
    """Return new copies of the edited modules and their importers. `imports` is the result of `modules_of`."""
    compiled: dict[str, ModuleType] = {}
    originals = {name: sys.modules[name] for name in imports}
    try:
        for name, dependencies in imports.items():
            if name in sources or dependencies & compiled.keys():
                module = ModuleType(name)
                sys.modules[name] = module  # The modules that follow must import this copy.
                code = compile(sources.get(name) or source_of(name), f"<mutant of {name}>", "exec")
                exec(code, module.__dict__)  # noqa: S102 - our own source, with a line changed.
                compiled[name] = module
    finally:
        sys.modules.update(originals)
    return compiled
