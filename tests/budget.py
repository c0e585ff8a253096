"""Keeps the quick tests quick: each has a budget of work, and pytest prints the ten that took the most CPU.

Work is counted in steps of simulated nodes and in started processes. Those counts are the same on every machine,
whereas a limit in seconds would fail on a busy one.
"""

import os
import subprocess
import threading
from collections import Counter
from multiprocessing.process import BaseProcess

import pytest

from chaosctl.node.stepper import Stepper

BUDGET = {"simulated steps": 25_000, "processes": 6}
"""Of one quick test. The steps take about half a second, and the processes are enough for a run of three nodes."""

LONG_MARKS = ("thorough", "conformance")
COSTLIEST_COUNT = 10

_work: Counter[str] = Counter()


def counting(function, kind):
    """Return a function that counts its calls. How often another thread calls it depends on the machine's speed."""

    def counted(*arguments, **keywords):
        _work[kind] += threading.current_thread() is threading.main_thread()
        return function(*arguments, **keywords)

    return counted


def pytest_configure():
    Stepper.run = counting(Stepper.run, "simulated steps")
    subprocess.Popen.__init__ = counting(subprocess.Popen.__init__, "processes")
    BaseProcess.start = counting(BaseProcess.start, "processes")


def overdraft(work):
    """Return by what some work exceeds the budget, or ""."""
    return " and ".join(
        f"{work[kind]:,} {kind} (at most {most:,})" for kind, most in BUDGET.items() if work[kind] > most
    )


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    _work.clear()
    yield
    is_long = any(map(item.get_closest_marker, LONG_MARKS))
    if not is_long and (excess := overdraft(_work)):
        pytest.fail(f"This quick test took {excess}. Make it smaller, or mark it `thorough`.", pytrace=False)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item):
    item.stash[_START_S] = _cpu_s()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item):
    try:
        return (yield)
    finally:  # A property reaches the process that prints.
        item.user_properties.append(("cpu_s", _cpu_s() - item.stash[_START_S]))


def pytest_terminal_summary(terminalreporter):
    costs_s: Counter[str] = Counter()
    for report in terminalreporter.stats.get("", []):
        function = report.nodeid.partition("@")[0].partition("[")[0]
        costs_s[function] += dict(report.user_properties).get("cpu_s", 0)
    if len(costs_s) > COSTLIEST_COUNT:
        terminalreporter.section(f"the {COSTLIEST_COUNT} costliest tests, of {costs_s.total():.0f} CPU seconds in all")
        for function, cost_s in costs_s.most_common(COSTLIEST_COUNT):
            terminalreporter.line(f"{cost_s:6.1f} s  {function}")


_START_S = pytest.StashKey[float]()


def _cpu_s():
    """Return the CPU time of this process, and of its children that have ended."""
    return sum(os.times()[:4])
