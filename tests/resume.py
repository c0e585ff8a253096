"""Remembers which long tests have passed, so that an interrupted run continues where it stopped.

The Makefile names a file in CHAOSCTL_PASSED, one for each state of the code. A name in that file is left out, and each
name that passes is added. pytest loads this module as a plugin, and scripts call `is_due` and `record_pass` themselves.
"""

import os
from functools import cache
from pathlib import Path

import pytest

PASSED = os.environ.get("CHAOSCTL_PASSED", "")


def is_due(name: str) -> bool:
    """Return whether a test has yet to pass on this code."""
    return name not in _passed_before()


def record_pass(name: str) -> None:
    if PASSED:
        Path(PASSED).parent.mkdir(parents=True, exist_ok=True)
        with Path(PASSED).open("a", encoding="utf-8") as output:
            output.write(f"{name}\n")


@cache
def _passed_before() -> frozenset[str]:
    """Return the names in the file. All workers of pytest must see the same, so they read only what it had at first."""
    file = Path(PASSED or os.devnull)
    names = file.read_text(encoding="utf-8").splitlines() if file.is_file() else []
    return frozenset(names[: int(os.environ.setdefault("CHAOSCTL_PASSED_COUNT", str(len(names))))])


# The plugin.


def pytest_configure():
    _passed_before()


def pytest_report_header():
    passed = _passed_before()
    return [f"{len(passed)} tests have passed before: see {PASSED}"] if passed else []


@pytest.fixture(autouse=True, scope="session")
def _a_pytest_within_a_test_runs_everything():
    for name in ("CHAOSCTL_PASSED", "CHAOSCTL_PASSED_COUNT"):
        os.environ.pop(name, None)


def pytest_collection_modifyitems(config, items):
    due = {item for item in items if is_due(_name_of(item.nodeid))}
    config.hook.pytest_deselected(items=[item for item in items if item not in due])
    items[:] = [item for item in items if item in due]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    item.stash[_HAS_PASSED] = item.stash.get(_HAS_PASSED, default=True) and report.passed
    is_nightly = item.get_closest_marker("conformance")  # The others must run again for each mutant and each Python.
    if is_nightly and report.when == "teardown" and item.stash[_HAS_PASSED]:
        record_pass(_name_of(item.nodeid))
    return report


def pytest_sessionfinish(session, exitstatus):
    if PASSED and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        session.exitstatus = pytest.ExitCode.OK


_HAS_PASSED = pytest.StashKey[bool]()


def _name_of(node_id: str) -> str:
    """Return the ID of a test without the group that xdist adds."""
    name, mark, group = node_id.rpartition("@")
    return name if mark and "]" not in group else node_id
