"""Run the transaction experiments on PostgreSQL and MariaDB too, and print each verdict: `make databases`.

    python -m tests.backends.databases               # everything: about half an hour
    python -m tests.backends.databases outbox/lossy  # only experiments whose name contains this

The experiments are made for a store that commits in a millisecond. A database server needs ten, so durations are
multiplied by SLOWDOWN, and rates divided by it. Exits with 1 if a verdict is not the expected one.
"""

import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import msgspec
import tomli

from chaosctl.catalogue import catalogue, load_pattern
from chaosctl.experiment.load import load
from chaosctl.experiment.values import duration_text, parse_duration
from chaosctl.node.pattern import DatabaseOptions, Options
from chaosctl.patterns import PATTERNS

ROOT = Path(__file__).parents[2]
FOLDERS = (ROOT / "experiments", ROOT / "tests" / "experiments")

SLOWDOWN = 4
SLOWDOWN_OVERRIDES = {
    "message-transaction/dead-letter": 1,  # Any slower, and the 500 ms before the fault would have no operation.
    "two-phase-commit/hot-account": 20,  # MariaDB waits for a row in whole seconds, and a vote must have the time.
    "two-phase-commit/deadlock": 1,  # How long it may be in doubt is a threshold in seconds.
}
"""Exceptions to SLOWDOWN."""

PARALLEL_RUNS = 3
BACKENDS = ("embedded", "postgresql", "mariadb")
HEADER = ("| experiment | expected | embedded | PostgreSQL | MariaDB |", "|---|---|---|---|---|")

EMBEDDED_ONLY = {
    "two-phase-commit/resource-wiped": "it wipes the node's own store, but the accounts are on the server",
    "two-phase-commit/explore-slow-disk": "it slows the node's own store, but the accounts are on the server",
    "outbox/sender-wiped": "it wipes the node's own store, but the message table is on the server",
    "two-phase-commit/deadlock": "its 250 ms in doubt are the embedded store's; postgresql-deadlock is for servers",
}
"""Experiments that make no sense on a server, with the reason."""

DURATION = re.compile(r'"(\d+(?:\.\d+)?\s*(?:ns|us|ms|s|m|h))"')
RATE = re.compile(r"^rate = ([0-9.]+)", re.MULTILINE)


@dataclass(frozen=True)
class Case:
    """An experiment on a backend."""

    name: str
    backend: str

    @property
    def text(self) -> str:
        """Return the experiment's file."""
        built_in, ours = (folder / f"{self.name}.toml" for folder in FOLDERS)
        return (built_in if built_in.is_file() else ours).read_text(encoding="utf-8")

    @property
    def slowdown(self) -> int:
        """Return how many times slower it runs."""
        return SLOWDOWN_OVERRIDES.get(self.name, SLOWDOWN)


@dataclass(frozen=True)
class Outcome:
    """How a case ended."""

    verdict: str
    """With the failed checks, such as "fail: conservation"."""
    why_unexpected: str = ""
    """Empty if the verdict is the expected one."""

    def __str__(self) -> str:
        return f"{self.verdict}: {self.why_unexpected}" if self.why_unexpected else self.verdict


NOT_RUN = Outcome("not run")


def names() -> list[str]:
    """Return the experiments of every pattern that has a database, but those that name a backend or a broker."""
    folders = sorted(name for name in PATTERNS if issubclass(load_pattern(name).options, DatabaseOptions))
    paths = [path for root in FOLDERS for folder in folders for path in (root / folder).glob("*.toml")]
    return sorted(f"{path.parent.name}/{path.stem}" for path in paths if not _has_a_server(path))


def _has_a_server(path: Path) -> bool:
    options = tomli.loads(path.read_text(encoding="utf-8"))["system"].get("options", {})
    return bool(options.keys() & {"backend", "broker"})


def slowed(text: str, slowdown: int) -> str:
    """Return an experiment in slow motion."""
    text = DURATION.sub(lambda found: f'"{duration_text(parse_duration(found[1]) * slowdown)}"', text)
    return RATE.sub(lambda found: f"rate = {float(found[1]) / slowdown:g}", text)


def slowed_defaults(text: str, slowdown: int) -> Iterator[str]:
    """Yield `--set` overrides that slow down the durations that an experiment leaves at their defaults."""
    experiment = load(text, catalogue())
    pattern = load_pattern(experiment.system.pattern or "")
    given = tomli.loads(text)
    if experiment.grace is None:
        yield f"grace={duration_text(pattern.grace * slowdown)}"
    if experiment.settle is None:
        yield f"settle={duration_text((pattern.settle or 0) * slowdown)}"
    if "timeout" not in given["workload"]:
        yield f"workload.timeout={duration_text(experiment.workload.timeout * slowdown)}"
    for name, default in _duration_defaults(pattern.options):
        if name not in experiment.system.options:
            yield f"system.options.{name}={duration_text(default * slowdown)}"


def _duration_defaults(options: type[Options]) -> Iterator[tuple[str, float]]:
    for field in msgspec.structs.fields(options):
        extra = getattr(msgspec.inspect.type_info(field.type), "extra", None) or {}
        if extra.get("unit") == "seconds":
            yield field.name, field.default


def run_case(case: Case) -> Outcome:
    """Run a case in slow motion, in a subprocess."""
    settings = [f"system.options.backend={case.backend}", *slowed_defaults(case.text, case.slowdown)]
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "experiment.toml"
        file.write_text(slowed(case.text, case.slowdown), encoding="utf-8")
        words = [word for setting in settings for word in ("--set", setting)]
        command = [sys.executable, "-m", "chaosctl", "run", str(file), *words, "--json", "--results", folder]
        done = subprocess.run(command, cwd=ROOT, check=False, capture_output=True, text=True)
    if not done.stdout:
        return Outcome("run error", done.stderr.strip()[-300:] or f"exit code {done.returncode}")

    findings = json.loads(done.stdout)["verdict"]
    violated = [name for name, check in findings["checks"].items() if check["valid"] == "fail"]
    verdict = _verdict_text(findings["verdict"], violated)
    if findings["as_expected"]:
        return Outcome(verdict)
    return Outcome(verdict, "; ".join([findings["why"], *findings["reasons"]]))


def expected(name: str) -> str:
    """Return what an experiment expects, in a few words."""
    expect = tomli.loads(Case(name, "").text).get("expect", {})
    return _verdict_text(expect.get("verdict", "pass"), expect.get("violates", []))


def _verdict_text(verdict: str, violated: list[str]) -> str:
    return f"{verdict}: {', '.join(violated)}" if violated else verdict


def rows(wanted: list[str]) -> tuple[list[str], list[str]]:
    """Return the table's rows of these experiments, and what was not as expected."""
    cases = [
        Case(name, backend)
        for name in wanted
        for backend in BACKENDS
        if backend == "embedded" or name not in EMBEDDED_ONLY
    ]
    with ThreadPoolExecutor(PARALLEL_RUNS) as pool:
        outcomes = dict(zip(cases, pool.map(_run_and_log, cases), strict=True))

    lines = []
    for name in wanted:
        cells = [outcomes.get(Case(name, backend), NOT_RUN).verdict for backend in BACKENDS]
        lines.append(f"| {name} | {expected(name)} | {' | '.join(cells)} |")

    unexpected = []
    for case, outcome in outcomes.items():
        if outcome.why_unexpected:
            unexpected.append(f"{case.name} on {case.backend}: {outcome}")
    return lines, unexpected


def _run_and_log(case: Case) -> Outcome:
    outcome = run_case(case)
    print(f"{case.name} on {case.backend}: {outcome}", file=sys.stderr, flush=True)
    return outcome


def main() -> int:
    """Run, print the table, and then what was not as expected."""
    word = sys.argv[1] if sys.argv[1:] else ""
    lines, unexpected = rows([name for name in names() if word in name])
    print("\n".join([*HEADER, *lines, "", *unexpected]))
    return 1 if unexpected else 0


if __name__ == "__main__":
    sys.exit(main())
