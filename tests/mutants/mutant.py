"""Mutants: patterns in which a few source lines are replaced with a realistic bug. They test the checks.

If chaosctl passes a run of a mutant, a check is too weak or the faults never reach the bug. So every mutant names a
*schedule*, an experiment whose faults are chosen to expose its bug, and the check that must then fail.

    edit = Edit("Acceptor.may_accept", old="return ballot >= self.promised", new="return True")
    with installed(Mutant("paxos", "ignores-promises", (edit,))):
        ...  # Simulations of "paxos" now have the bug.

The edited module is compiled again in memory, with every module of the pattern that imports it. The old line must occur
exactly once in its method, so a mutant cannot silently stop changing anything.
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

from chaosctl.node.pattern import Pattern
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.recording.files.verdict_document import VerdictDocument
from tests.conftest import EXPERIMENTS

SCHEDULES = Path(__file__).parent / "schedules"


class StaleEdit(Exception):
    """The line of an edit does not occur exactly once in its method. Update the mutant."""


@dataclass(frozen=True)
class Edit:
    """Replaces one line of a method."""

    method: str
    """The class and the method, such as "Acceptor.on_accept"."""
    old: str
    """The line, without its indentation and comment."""
    new: str
    """One or more lines. They get the indentation of the old one."""


@dataclass(frozen=True)
class Mutant:
    """A bug, and the `check` or threshold that must fail when it runs under `schedule` with `overrides`.

    A control is a mutant without a check: it looks wrong but is harmless, and must pass.
    """

    pattern: str
    name: str
    edits: tuple[Edit, ...]
    check: str | None = None
    schedule: str | None = None
    """The name of an experiment, as `schedule_text` takes it."""
    overrides: tuple[str, ...] = ()
    """Changes of that experiment, as `--set` takes them."""

    def __str__(self) -> str:
        return f"{self.pattern}.{self.name}"

    @property
    def text(self) -> str:
        """The schedule as TOML."""
        assert self.schedule is not None, "a control has no schedule of its own"
        return schedule_text(self.schedule)


def schedule_text(name: str) -> str:
    """Return a file of schedules/, or else the experiment of that name without its broken variant."""
    path = SCHEDULES / f"{name}.toml"
    if not path.exists():
        path = EXPERIMENTS[name]
    return without_broken_variant(path.read_text(encoding="utf-8"))


def without_broken_variant(text: str) -> str:
    """Return an experiment's text with the correct pattern in place of a broken variant."""
    return "\n".join(line for line in text.splitlines() if not line.startswith("broken = ")) + "\n"


def failure_names(verdict: VerdictDocument) -> set[str]:
    """Return the names of the failed checks and thresholds."""
    checks = {name for name, check in verdict.checks.items() if check.result == "fail"}
    return checks | {threshold.metric for threshold in verdict.thresholds if threshold.result == "fail"}


# Running a mutant in place of its pattern.


@contextmanager
def installed(mutant: Mutant) -> Iterator[None]:
    """Run the mutant in place of its pattern, in this process, until the block ends."""
    with pattern_replaced(mutant.pattern, build_mutant(mutant)):
        yield


@contextmanager
def pattern_replaced(name: str, pattern: Pattern) -> Iterator[None]:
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
def build_mutant(mutant: Mutant) -> Pattern:
    """Return the pattern as its module declares it once the lines are changed; raises StaleEdit."""
    return build_pattern(mutant.pattern, edited_sources(mutant))


def build_pattern(name: str, sources: dict[str, str]) -> Pattern:
    """Build a pattern from `sources`, which replace the source code of some of its modules."""
    compiled = _compile_modules(modules_of(load_pattern(name)), sources)
    module, _, attribute = PATTERNS[name].partition(":")
    return replace(getattr(compiled[module], attribute), broken={})


def edited_sources(mutant: Mutant) -> dict[str, str]:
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
    """Return the unedited source of a module."""
    return Path(str(import_module(module).__file__)).read_text(encoding="utf-8")


# Editing and compiling source code.


def _module_of(pattern: Pattern, edit: Edit) -> str:
    """Return the module that defines the edited method. The roles' own modules are searched first."""
    role_modules = [role.__module__ for role in pattern.roles.values()]
    for module in [*role_modules, *modules_of(pattern)]:
        if _method_lines(source_of(module), edit.method) is not None:
            return module
    raise StaleEdit(f"no module of {pattern.name} defines {edit.method}")


def _imported_pattern_modules(module: str) -> set[str]:
    statements = _parse_cached(source_of(module)).body
    imported = {str(node.module) for node in statements if isinstance(node, ast.ImportFrom)}
    return {name for name in imported if name.startswith("chaosctl.patterns.")}


def _apply_edits(source: str, edits: list[Edit]) -> str:
    lines = source.splitlines()
    replacements = {_line_number(source, edit): edit.new for edit in edits}
    for number, replacement in replacements.items():
        line = lines[number]
        indentation = line.removesuffix(line.lstrip())
        code = textwrap.dedent(replacement).strip("\n")
        lines[number] = textwrap.indent(code, indentation)
    return "\n".join(lines) + "\n"


def _line_number(source: str, edit: Edit) -> int:
    """Return the number, from 0, of the line that an edit replaces; raises StaleEdit."""
    lines = source.splitlines()
    method_lines = _method_lines(source, edit.method)
    assert method_lines is not None, "only modules that have the method are edited"
    matches = [number for number in method_lines if _bare_code(lines[number]) == edit.old]
    if len(matches) != 1:
        raise StaleEdit(f"{edit.method} has the line `{edit.old}` {len(matches)} times, not once")
    return matches[0]


def _bare_code(line: str) -> str:
    code, _, _comment = line.partition("  # ")
    return code.strip()


_parse_cached = cache(ast.parse)


def _method_lines(source: str, qualified_name: str) -> range | None:
    """Return a method's line numbers, from 0, or None if the module has no such method."""
    class_name, _, method = qualified_name.partition(".")
    for node in _parse_cached(source).body:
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
