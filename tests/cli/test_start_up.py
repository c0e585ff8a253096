"""Nobody waits for what they do not use. Imports take most of the time of a short command, so we test those."""

import subprocess
import sys
from pathlib import Path

import pytest

from chaosctl.patterns import PATTERNS

pytestmark = [pytest.mark.processes, pytest.mark.thorough]

RUN_AND_LIST_MODULES = """
import gc, sys
from chaosctl.__main__ import main

try:
    main()
finally:
    assert gc.isenabled(), "the garbage collector rests only during start-up"
    print(*sys.modules, file=sys.stderr)
"""

FOR_REAL_PROCESSES = {"trio", "psutil", "multiprocessing", "concurrent.futures", "asyncio", "ssl"}


def modules_of(*arguments: str) -> set[str]:
    """Return the modules that a successful command has imported, which include their packages."""
    command = [sys.executable, "-c", RUN_AND_LIST_MODULES, *arguments]
    return set(subprocess.run(command, capture_output=True, text=True, check=True).stderr.split())


@pytest.mark.conformance
def test_a_simulation_that_passes_imports_nothing_for_processes_failures_or_other_patterns() -> None:
    Path("tiny.toml").write_text('duration = "1s"\nseed = 1\nsystem.pattern = "single"', encoding="utf-8")
    modules = modules_of("run", "--simulate", "tiny.toml")

    assert modules & FOR_REAL_PROCESSES == set()
    for_failures = {"chaosctl.search", "chaosctl.reports.sequence.diagram", "chaosctl.reports.terminal.full", "jinja2"}
    assert modules & for_failures == set()
    imported_patterns = [name for name, reference in PATTERNS.items() if reference.partition(":")[0] in modules]
    assert imported_patterns == ["single"]


def test_a_search_of_the_catalogue_imports_no_runner_check_metric_fault_or_extension() -> None:
    modules = modules_of("list", "clock", "skew")

    assert "chaosctl.cli.entries" in modules
    assert modules & FOR_REAL_PROCESSES == set()
    for_runs = {"chaosctl.runner.plan", "chaosctl.experiment.load", "chaosctl.reports.screen", "rich"}
    assert modules & for_runs == set()
    assert modules & {"chaosctl.analysis.facts", "chaosctl.faults.fault"} == set()
    assert modules & {"chaosctl.applications", "chaosctl.services.servers.system", "chaosctl.play"} == set()
