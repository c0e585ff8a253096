"""Mutation testing of the code that injects faults, measures and decides.

    python -m tests.mutants.core --count 50 --seed 1 -- tests
    python -m tests.mutants.core --only verdict/thresholds --seconds 1 -- tests/analysis/verdict

The arguments after `--` choose tests, of which only those count that CI runs without real processes. They first run
once with probes, which tell the statements that each test reaches. Each mutant then gets a fork of pytest, and the
tests that reach it, cheapest first. It *survives* if none fails within --seconds, so the score is a lower bound.
"""

import argparse
import ast
import gc
import importlib
import multiprocessing
import signal
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from types import CodeType, FunctionType
from typing import Any, NamedTuple

import pytest
from _pytest.runner import runtestprotocol

from tests.mutants.operators import Change, possible_changes

ROOT = Path(__file__).parents[2]
PACKAGES = ("analysis/verdict", "analysis/metrics", "faults")

PYTEST = ("-q", "--tb=no", "-p", "no:cacheprovider", "-m", "not conformance and not processes")
TESTS_OF_DOCS = ("test_docs.py", "test_results.py", "test_reference.py", "test_picture.py")
"""These fail if a page shows an old output, which says nothing about whether the new output is wrong."""

HANG_CPU_S = 20
"""A test that takes this much longer than without the mutant is in an endless loop, and so has noticed it."""


class CoreMutant(NamedTuple):
    file: Path
    source: str
    change: Change

    @property
    def line(self) -> int:
        return self.source.encode()[: self.change.start].count(b"\n") + 1

    def __str__(self) -> str:
        before = self.source.encode()[self.change.start : self.change.end].decode()
        text = f"{self.file.relative_to(ROOT)}:{self.line}: {before[:110]} -> {self.change.text[:110]}"
        return " ".join(text.split())


class PassingTest(NamedTuple):
    cpu_s: float
    position: int
    """Among the collected tests."""


class MutationLoop:
    """A plugin that replaces pytest's loop over its tests."""

    def __init__(self, mutants: list[CoreMutant], budget_s: float) -> None:
        self._mutants = mutants
        self._budget_s = budget_s
        self._items: list[pytest.Item] = []
        self._functions: dict[str, list[FunctionType]] = defaultdict(list)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        assert not session.testsfailed, "some tests could not be collected"
        self._items = [item for item in session.items if item.path.name not in TESTS_OF_DOCS]
        for file in {mutant.file for mutant in self._mutants}:
            importlib.import_module(".".join(file.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__"))
        gc.unfreeze()
        for each in gc.get_objects():
            if type(each) is FunctionType:
                self._functions[each.__code__.co_filename].append(each)
        gc.freeze()

        tests_by_statement = _in_fork(self._probe_tests)
        killed = 0
        for mutant in self._mutants:
            tests = sorted(tests_by_statement[str(mutant.file), _statement_line(mutant)])
            killer = _in_fork(self._first_failure, mutant, tests)
            killed += bool(killer)
            print(f"killed {mutant} BY {killer}" if killer else f"SURVIVED ({len(tests)} tests) {mutant}", flush=True)
        print(f"{killed} of {len(self._mutants)} mutants killed")
        return True

    def _probe_tests(self) -> dict[tuple[str, int], list[PassingTest]]:
        """Return the tests that reach each statement, by its file and first line."""
        reached: set[tuple[str, int]] = set()
        for file, source in {(mutant.file, mutant.source) for mutant in self._mutants}:
            self._functions[str(file)][0].__globals__["_probe"] = reached.add
            self._replace_code(file, ast.fix_missing_locations(_Probes(file).visit(ast.parse(source))))
        tests = defaultdict(list)
        for position, item in enumerate(self._items):
            reached.clear()
            start_s = time.process_time()
            if self._fails(item):
                print(f"left out, because it fails without a mutant: {item.nodeid}", flush=True)
                continue
            test = PassingTest(time.process_time() - start_s, position)
            for statement in reached:
                tests[statement].append(test)
        return tests

    def _first_failure(self, mutant: CoreMutant, tests: list[PassingTest]) -> str:
        """Return the name of the first test that fails with the mutant, or ""."""
        self._replace_code(mutant.file, ast.parse(mutant.change.apply_to(mutant.source)))
        signal.signal(signal.SIGPROF, lambda *_: pytest.fail("an endless loop"))
        tests.sort(key=lambda test: mutant.file.stem not in self._items[test.position].path.stem)  # Its own go first.
        spent_s = 0.0
        for test in tests:
            item = self._items[test.position]
            signal.setitimer(signal.ITIMER_PROF, test.cpu_s + HANG_CPU_S, 1)
            if self._fails(item):
                return item.nodeid
            spent_s += test.cpu_s
            if spent_s > self._budget_s:
                break
        return ""

    def _fails(self, item: pytest.Item) -> bool:
        # With the session as the next item, the fixtures of the session stay.
        return any(report.failed for report in runtestprotocol(item, log=False, nextitem=item.session))

    def _replace_code(self, file: Path, module: ast.Module) -> None:
        """Give the loaded functions of a file the code that they have in `module`. All references to them stay."""
        codes = {code.co_qualname: code for code in _codes_in(compile(module, str(file), "exec"))}
        for function in self._functions[str(file)]:
            old = function.__code__
            new = codes.get(old.co_qualname)
            if new and old.co_name != "<lambda>":  # Lambdas have no unique name.
                # A function must keep its closure, even if the mutant has lost its call of `super`.
                function.__code__ = new.replace(co_freevars=old.co_freevars)


class _Probes(ast.NodeTransformer):
    """Puts a call of `_probe` before each statement."""

    def __init__(self, file: Path) -> None:
        self._file = str(file)

    def visit(self, node: ast.AST) -> Any:
        self.generic_visit(node)
        if not isinstance(node, ast.stmt) or node.col_offset == 0:
            return node
        return [*ast.parse(f"_probe({(self._file, node.lineno)!r})").body, node]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--only", nargs="*", default=[""], help="only mutants whose description has one of these texts")
    parser.add_argument("--again", type=Path, help="only the survivors in this earlier output")
    parser.add_argument("--count", type=int, help="the size of a random sample (default: all mutants)")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=60, help="CPU time for the tests of one mutant")
    parser.add_argument("tests", nargs="+")
    options = parser.parse_args()

    mutants = [mutant for mutant in _all_mutants() if any(text in str(mutant) for text in options.only)]
    if options.again:
        lines = options.again.read_text(encoding="utf-8").splitlines()
        survivors = {line.partition(" tests) ")[2] for line in lines if line.startswith("SURVIVED")}
        mutants = [mutant for mutant in mutants if str(mutant) in survivors]
    if options.count:
        mutants = Random(options.seed).sample(mutants, min(options.count, len(mutants)))
    raise SystemExit(pytest.main([*PYTEST, *options.tests], plugins=[MutationLoop(mutants, options.seconds)]))


def _all_mutants() -> Iterator[CoreMutant]:
    for package in PACKAGES:
        for file in sorted((ROOT / "chaosctl" / package).rglob("*.py")):
            source = file.read_text(encoding="utf-8")
            yield from (CoreMutant(file, source, change) for change in possible_changes(source))


def _statement_line(mutant: CoreMutant) -> int:
    """Return the first line of the innermost statement that has the change."""
    line = mutant.line
    statements = [node for node in ast.walk(ast.parse(mutant.source)) if isinstance(node, ast.stmt)]
    return max(node.lineno for node in statements if node.lineno <= line <= (node.end_lineno or 0))


def _codes_in(code: CodeType) -> Iterator[CodeType]:
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from _codes_in(constant)


def _in_fork(function: Callable[..., Any], *arguments: Any) -> Any:
    """Return the result of a call in a copy of this process. Raises EOFError if that process dies."""
    context = multiprocessing.get_context("fork")
    receiver, sender = context.Pipe(duplex=False)
    process = context.Process(target=lambda: sender.send(function(*arguments)))
    process.start()
    sender.close()
    try:
        return receiver.recv()
    finally:
        process.kill()
        process.join()


if __name__ == "__main__":
    main()
