"""Run the transaction experiments on PostgreSQL and MariaDB too, and print each verdict.

    python -m tests.services.backends.databases               # everything: over an hour
    python -m tests.services.backends.databases outbox/lossy  # only experiments whose name contains this

The experiments are made for a store that commits in a millisecond. A database server needs ten, so durations are
multiplied by SLOWDOWN, and rates divided by it. Exits with 1 if a verdict is not the expected one.

Runs that share a disk delay each other's syncs, which leaves some thresholds unknown. Call it again for those, with
`TMPDIR=/dev/shm` if the disk stays too slow.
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

from chaosctl.experiment.load import load
from chaosctl.experiment.values import duration_text, parse_duration
from chaosctl.node.pattern import DatabaseOptions, Options
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.runner.catalogue import catalogue
from tests.resume import is_due, record_pass

ROOT = Path(__file__).parents[3]
FOLDERS = (ROOT / "experiments", ROOT / "tests" / "experiments")

SLOWDOWN = 4
SLOWDOWN_OVERRIDES = {
    "two-phase-commit/hot-account": 20,  # MariaDB waits for a row in whole seconds, and a vote must have the time.
    "two-phase-commit/lock-wait": 1,  # How long it may be in doubt is a threshold in seconds.
}
"""Exceptions to SLOWDOWN."""

PARALLEL_RUNS = 3
BACKENDS = ("embedded", "postgresql", "mariadb")
HEADER = ("| experiment | expected | embedded | PostgreSQL | MariaDB |", "|---|---|---|---|---|")

EMBEDDED_ONLY = {
    "two-phase-commit/resource-wiped": "it wipes the node's own store, but the accounts are on the server",
    "two-phase-commit/explore-slow-disk": "it slows the node's own store, but the accounts are on the server",
    "outbox/sender-wiped": "it wipes the node's own store, but the message table is on the server",
    "two-phase-commit/lock-wait": "its 250 ms in doubt are the embedded store's; postgresql-lock-wait is for servers",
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
        return read_experiment(self.name)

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


def experiment_names() -> list[str]:
    """Return the experiments of every pattern that has a database, if they may run on any backend."""
    folders = sorted(name for name in PATTERNS if issubclass(load_pattern(name).options, DatabaseOptions))
    paths = [path for root in FOLDERS for folder in folders for path in (root / folder).glob("*.toml")]
    return sorted(f"{path.parent.name}/{path.stem}" for path in paths if _fits_any_backend(path))


def read_experiment(name: str) -> str:
    """Return the text of a built-in experiment, or of one that only the tests have."""
    built_in, test_only = (folder / f"{name}.toml" for folder in FOLDERS)
    file = built_in if built_in.is_file() else test_only
    return file.read_text(encoding="utf-8")


def _fits_any_backend(path: Path) -> bool:
    keys = tomli.loads(path.read_text(encoding="utf-8"))
    chooses_its_server = keys["system"].get("options", {}).keys() & {"backend", "broker"}
    return not chooses_its_server and keys.get("expect", {}).get("runtimes") != ["simulation"]


def slow_down(text: str, slowdown: int) -> str:
    """Return an experiment in slow motion."""
    text = DURATION.sub(lambda match: f'"{duration_text(parse_duration(match[1]) * slowdown)}"', text)
    return RATE.sub(lambda match: f"rate = {float(match[1]) / slowdown:g}", text)


def slow_default_overrides(text: str, slowdown: int) -> Iterator[str]:
    """Yield `--set` overrides that slow down the durations that an experiment leaves at their defaults."""
    experiment = load(text, catalogue())
    pattern = load_pattern(experiment.system.pattern or "")
    written_keys = tomli.loads(text)
    # The default grows with the timeouts, to about twice this. Only a failure may need all of that for its proof.
    if experiment.grace is None and experiment.expect.verdict != "fail":
        yield f"grace={duration_text(pattern.grace * slowdown)}"
    if experiment.settle is None:
        yield f"settle={duration_text((pattern.settle or 0) * slowdown)}"
    if "timeout" not in written_keys["workload"]:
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
    settings = [f"system.options.backend={case.backend}", *slow_default_overrides(case.text, case.slowdown)]
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "experiment.toml"
        file.write_text(slow_down(case.text, case.slowdown), encoding="utf-8")
        set_flags = [f"--set={setting}" for setting in settings]
        command = [
            sys.executable,
            "-m",
            "chaosctl",
            "run",
            str(file),
            *set_flags,
            "--json",
            "--all",
            "--results",
            folder,
        ]
        process = subprocess.run(command, cwd=ROOT, check=False, capture_output=True, text=True)
    if not process.stdout:
        return Outcome("run error", process.stderr.strip()[-300:] or f"exit code {process.returncode}")

    verdict_json = json.loads(process.stdout)["verdict"]
    violated = [name for name, check in verdict_json["checks"].items() if check["result"] == "fail"]
    verdict = _verdict_text(verdict_json["verdict"], violated)
    if verdict_json["as_expected"]:
        return Outcome(verdict)
    return Outcome(verdict, "; ".join([verdict_json["why"], *verdict_json["reasons"]]))


def expected_verdict(name: str) -> str:
    """Return what an experiment expects, in a few words."""
    expect = tomli.loads(read_experiment(name)).get("expect", {})
    return _verdict_text(expect.get("verdict", "pass"), expect.get("violates", []))


def _verdict_text(verdict: str, violated: list[str]) -> str:
    return f"{verdict}: {', '.join(violated)}" if violated else verdict


def run_all(names: list[str]) -> dict[Case, Outcome]:
    """Run these experiments on every backend on which they make sense."""
    cases = [
        Case(name, backend)
        for name in names
        for backend in BACKENDS
        if (backend == "embedded" or name not in EMBEDDED_ONLY) and is_due(f"{name} on {backend}")
    ]
    with ThreadPoolExecutor(PARALLEL_RUNS) as pool:
        return dict(zip(cases, pool.map(_run_and_log, cases), strict=True))


def table_row(name: str, outcomes: dict[Case, Outcome]) -> str:
    verdicts = [outcomes.get(Case(name, backend), NOT_RUN).verdict for backend in BACKENDS]
    return f"| {name} | {expected_verdict(name)} | {' | '.join(verdicts)} |"


def _run_and_log(case: Case) -> Outcome:
    outcome = run_case(case)
    if not outcome.why_unexpected:
        record_pass(f"{case.name} on {case.backend}")
    print(f"{case.name} on {case.backend}: {outcome}", file=sys.stderr, flush=True)
    return outcome


def main() -> int:
    """Run, print the table, and then what was not as expected."""
    name_filter = sys.argv[1] if len(sys.argv) > 1 else ""
    names = [name for name in experiment_names() if name_filter in name]
    outcomes = run_all(names)

    rows = [table_row(name, outcomes) for name in dict.fromkeys(case.name for case in outcomes)]
    unexpected = [
        f"{case.name} on {case.backend}: {outcome}" for case, outcome in outcomes.items() if outcome.why_unexpected
    ]
    print("\n".join([*HEADER, *rows, "", *unexpected]))
    return 1 if unexpected else 0


if __name__ == "__main__":
    sys.exit(main())
