"""What tests of whole runs share: an experiment in, a verdict and figures out (STYLE.md, "Tests")."""

import os
import signal
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, settings

from chaosctl.catalogue import catalogue, load_pattern, load_workload
from chaosctl.cli.plans import run_one
from chaosctl.experiment.load import load
from chaosctl.patterns import PATTERNS
from chaosctl.runner.plan import Plan, make_plan
from chaosctl.runner.run import RunResult, run_in_simulation

# A shell without job control starts what it puts into the background deaf to ctrl-c, and so would be all that starts
# here: tests that interrupt a run would wait for ever.
signal.signal(signal.SIGINT, signal.default_int_handler)

settings.register_profile("any-machine", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=True)
settings.load_profile("any-machine")  # Else a test fails because the machine is busy, or by luck.

SHIPPED_PATTERNS = tuple(name for name, place in PATTERNS.items() if place.startswith("chaosctl."))
"""Without those that tests have brought along."""

IS_FULL = bool(os.environ.get("CHAOSCTL_CONFORMANCE"))
"""Whether tests take the time that they need: `make conformance`. CI runs some shorter."""

HANGS = 240
"""Seconds after which a process hangs, and is not slow: on a busy machine one may take a minute to start."""

ASK = """
name = "ask"
duration = "300ms"
grace = "50ms"
[system]
pattern = "paxos"
nodes = 3
[workload]
rate = 50
clients = 1
[expect]
verdict = "pass"
"""
"""The quickest experiment that there is, with a few operations and a verdict."""


GROUPS = {"cli": "commands", "search": "commands", "backends": "servers", "systems": "servers"}
"""Of the tests in a folder that start processes: which run one by one."""


@pytest.hookimpl(tryfirst=True)  # xdist reads the groups in a hook of its own.
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Have tests that start processes run one by one: beside each other they would only measure themselves.

    Those of commands look at what is printed, not at how long it takes, and those of real servers mostly wait. Both may
    run beside the others.
    """
    for item in items:
        if item.get_closest_marker("processes") and not item.get_closest_marker("xdist_group"):
            item.add_marker(pytest.mark.xdist_group(GROUPS.get(item.path.parent.name, "processes")))


HERE = Path(__file__).parent
EXPERIMENTS = {
    f"{path.parent.name}/{path.stem}": path
    for folder in (HERE.parent / "experiments", HERE / "experiments")
    for path in sorted(folder.glob("*/*.toml"))
    if "[system.service]" not in path.read_text(encoding="utf-8")
}
"""Every experiment with a pattern by its name: those that are built in, then those that only tests need."""


def every_third(rows: Iterable[Any]) -> list[Any]:
    """Return rows of a test's parameters: CI runs every third, and `make conformance` all."""
    return [
        pytest.param(
            *(row if isinstance(row, tuple) else (row,)), marks=[pytest.mark.conformance] if number % 3 else []
        )
        for number, row in enumerate(rows)
    ]


@dataclass(frozen=True)
class Run:
    """A finished run, asked as a reader of its report would."""

    finished: RunResult

    @property
    def verdict(self) -> str:
        return str(self.finished.verdict.verdict)

    @property
    def as_expected(self) -> bool:
        """Whether the run ended as its file expects; the test is skipped where this machine was too busy to tell."""
        if self.verdict == "unknown" and (why := self.finished.verdict.disturbance):
            pytest.skip(why)
        return self.finished.verdict.as_expected

    @property
    def violated(self) -> set[str]:
        return {name for name, check in self.finished.verdict.checks.items() if check.valid == "fail"}

    @property
    def why(self) -> str:
        return " ".join([self.finished.verdict.why, *self.finished.verdict.reasons])

    def outcomes(self, f: str) -> list[str]:
        """Return how the operations of a kind ended, in order."""
        rows = self.finished.recording.operations
        return [row.type for row in rows if row.f == f and row.type != "invoke"]

    def events(self, name: str) -> list[dict[str, object]]:
        """Return the fields of the events of a name, with their node."""
        return [{"node": row.node, **row.fields} for row in self.finished.recording.events if row.event == name]

    def metric(self, metric: str, **dimensions: str) -> float | None:
        """Return one value of a figure, for the whole run where no phase is asked for."""
        wanted = {"phase": "all", "side": "", "f": "", "node": ""} | dimensions
        for value in self.finished.metrics[metric]["values"]:
            if all(value.get(key, "") == expected for key, expected in wanted.items()):
                return value["value"]
        return None


def plan_of(text: str, seed: int | None = None, overrides: list[str] | None = None) -> Plan:
    """Return the plan of an experiment's text."""
    experiment = load(text, catalogue(), overrides=overrides or [])
    pattern = load_pattern(experiment.system.pattern) if experiment.system.pattern else None
    chosen = seed if seed is not None else experiment.seed
    return make_plan(experiment, chosen or 0, pattern, load_workload)


def text_of(experiment: str) -> str:
    """Return the text of an experiment by its name, or of one that is a text already."""
    return experiment if "\n" in experiment else EXPERIMENTS[experiment].read_text(encoding="utf-8")


@pytest.fixture
def install(monkeypatch):
    """Have a pattern of a test's own beside those that ship, while it lasts: `install(name, place)`."""

    def register(name: str, place: str) -> None:
        monkeypatch.setitem(PATTERNS, name, place)
        catalogue.cache_clear()

    yield register
    catalogue.cache_clear()


@pytest.fixture
def simulate() -> Callable[..., Run]:
    """Run an experiment (a text, or a shipped one's name) in simulation."""

    def run(experiment: str, seed: int | None = None, overrides: list[str] | None = None) -> Run:
        return Run(run_in_simulation(plan_of(text_of(experiment), seed, overrides), None))

    return run


@pytest.fixture
def on_processes(tmp_path: Path) -> Callable[..., Run]:
    """Run an experiment on real processes, as slow as this machine needs, its results in a folder of its own."""

    def run(
        experiment: str, seed: int | None = None, overrides: list[str] | None = None, slowdown: float | None = None
    ) -> Run:
        return Run(run_one(plan_of(text_of(experiment), seed, overrides), tmp_path, simulate=False, slowdown=slowdown))

    return run
