"""Divides the long tests into shards, and remembers what has passed, so that an interrupted run goes on where it was.

The Makefile sets three variables for this:

    CHAOSCTL_SHARD=3/12       runs the third of twelve parts. A test's name alone decides its part.
    CHAOSCTL_PASSED=FILE      leaves out the names in this file, and adds each that passes
    CHAOSCTL_SECONDS=60       skips the tests that have not ended by then

pytest loads this module as a plugin. The long targets that are scripts call `is_due` and `record_pass` themselves.
"""

import os
import time
import zlib
from functools import cache
from pathlib import Path

import pytest

SHARD = os.environ.get("CHAOSCTL_SHARD", "")
PASSED = os.environ.get("CHAOSCTL_PASSED", "")
SECONDS = os.environ.get("CHAOSCTL_SECONDS", "")
START_S = float(os.environ.setdefault("CHAOSCTL_START", str(time.time())))
"""Workers inherit it."""


def is_in_shard(name: str, shard: str) -> bool:
    number, count = map(int, shard.split("/"))
    if not 1 <= number <= count:
        raise ValueError(f"SHARD={shard}: write the number of a part and how many there are, such as 3/12")
    return zlib.crc32(name.encode()) % count == number - 1


def is_due(name: str) -> bool:
    """Return whether a test is in this shard, and has not passed yet."""
    return is_in_shard(name, SHARD or "1/1") and name not in _passed_before()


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


def pytest_report_header():
    lines = []
    if SHARD:
        lines.append(f"shard {SHARD}")
    if passed := _passed_before():
        lines.append(f"{len(passed)} tests have passed before: see {PASSED}")
    return lines


@pytest.fixture(autouse=True, scope="session")
def _a_pytest_within_a_test_is_not_divided():
    for name in ("SHARD", "PASSED", "PASSED_COUNT", "SECONDS", "START"):
        os.environ.pop(f"CHAOSCTL_{name}", None)


def pytest_configure():
    _passed_before()


def pytest_collection_modifyitems(config, items):
    due = {item for item in items if is_due(_name_of(item.nodeid))}
    config.hook.pytest_deselected(items=[item for item in items if item not in due])
    items[:] = [item for item in items if item in due]


@pytest.hookimpl(wrapper=True, tryfirst=True)  # pytest-timeout reads the mark in a wrapper of this hook.
def pytest_runtest_protocol(item):
    if (left_s := _seconds_left()) is not None:
        item.add_marker(
            pytest.mark.timeout(left_s) if left_s > 1 else pytest.mark.skip("the time is over"), append=False
        )
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed and (left_s := _seconds_left()) is not None and left_s <= 0:
        report.outcome, report.longrepr = "skipped", (str(item.path), 0, "the time is over")
    item.stash[_HAS_PASSED] = item.stash.get(_HAS_PASSED, default=True) and report.passed
    if report.when == "teardown" and item.stash[_HAS_PASSED]:
        record_pass(_name_of(item.nodeid))
    return report


def pytest_sessionfinish(session, exitstatus):
    if (SHARD or _passed_before()) and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        session.exitstatus = pytest.ExitCode.OK


_HAS_PASSED = pytest.StashKey[bool]()


def _name_of(node_id: str) -> str:
    """Return the ID of a test without the group that xdist adds."""
    name, mark, group = node_id.rpartition("@")
    return name if mark and "]" not in group else node_id


def _seconds_left() -> float | None:
    return START_S + float(SECONDS) - time.time() if SECONDS else None
