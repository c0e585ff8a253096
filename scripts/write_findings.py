"""Reproduce published findings about real systems, and write them into the table of docs/results.md.

    python scripts/write_findings.py          # every experiment with a `source` whose servers are installed
    python scripts/write_findings.py redis    # only those whose names contain this word

Each is run once, and then its control. A row is written as soon as both have ended as their files expect.
"""

import json
import re
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from chaosctl.analysis.history.files.stored_run import read_run
from chaosctl.analysis.history.phases import Phases
from chaosctl.experiment import library
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.values import toml_text
from chaosctl.reports.fault_text import describe_fault
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.planning import load_plan
from chaosctl.services.experiment.model import ServiceExperiment, ServiceTable
from chaosctl.services.servers.system import load_system
from chaosctl.support.errors import BadInput, MissingRequirement

ROOT = Path(__file__).parents[1]
PAGE = ROOT / "docs" / "results.md"
TABLE = re.compile(r"(?<=<!-- findings -->\n)(?:\|.*\n)*(?=<!-- end -->)")
HEADER = ["experiment", "version", "setting", "fault", "what clients saw", "control", "source"]

FindingT = TypeVar("FindingT")


def findings() -> dict[str, Experiment]:
    """Return the built-in experiments that cite a source."""
    found = {name: load_file(library.find_experiment(name), catalogue()) for name in library.experiment_names()}
    return {name: experiment for name, experiment in found.items() if experiment.expect.source}


def repeat(name: str, experiment: Experiment) -> list[str] | None:
    """Run a finding and its control. Return its table row, or None if either ended unexpectedly."""
    report, control_report = _run(name), _run(experiment.expect.control)
    if report is None or control_report is None:
        return None
    control = load_file(library.find_experiment(experiment.expect.control), catalogue())
    title, _, link = experiment.expect.source.rpartition(" ")
    return [
        f"`{name}`",
        report["versions"]["system"],
        _setting(experiment, control),
        _faults(Path(report["folder"])),
        _outcome(report),
        f"{_setting(control, experiment, experiment.expect.control)}: {_outcome(control_report)}",
        f"[{title}]({link})",
    ]


def _run(name: str) -> dict[str, Any] | None:
    """Run an experiment and print its verdict. Return the JSON report, or None if the verdict was unexpected."""
    print(f"{name} ...", end=" ", file=sys.stderr, flush=True)
    command = [sys.executable, "-m", "chaosctl", "run", "--json", name]
    result = subprocess.run(command, cwd=ROOT, check=False, capture_output=True, text=True)
    report: dict[str, Any] = json.loads(result.stdout) if result.stdout else {}
    print(report["verdict"]["why"] if report else result.stderr.strip(), file=sys.stderr)
    return report if result.returncode == 0 else None


def _setting(one: Experiment, other: Experiment, name: str = "") -> str:
    """Format the options in which `one` differs from `other`. Fall back to `name`, then to its explicit options."""
    mine, others = _options(one), _options(other)
    service = _server(one)
    shown = {key: value for key, value in mine.items() if value != others[key]} or (service.options if not name else {})
    return ", ".join(f"`{key} = {toml_text(value)}`" for key, value in shown.items()) or f"`{name or 'default'}`"


def _server(experiment: Experiment) -> ServiceTable:
    server = experiment.system.tested_server if isinstance(experiment, ServiceExperiment) else None
    assert server is not None, "findings are about real systems"
    return server


def _options(experiment: Experiment) -> dict[str, Any]:
    service = _server(experiment)
    assert service.kind is not None, "findings are about built-in systems"
    return msgspec.structs.asdict(load_system(service.kind).Options(**service.options))


def _faults(folder: Path) -> str:
    """Return what the faults of a run did, each kind once."""
    run = read_run(ROOT / folder)
    clauses = [describe_fault(one.row, run.recording.info.nodes) for one in Phases.of(run.recording).faults]
    return "; ".join(dict.fromkeys(clauses)) or "none"


def _outcome(report: dict[str, Any]) -> str:
    """Return the first sentence of the first failed check."""
    failed = [check["why"] for check in report["verdict"]["checks"].values() if check["result"] == "fail"]
    return re.split(r"\.(?= |$)", failed[0])[0] if failed else "all checks passed"


def write(row: list[str], table: re.Pattern[str] = TABLE, header: list[str] = HEADER) -> None:
    """Insert or replace an experiment's row in the table."""
    text = PAGE.read_text(encoding="utf-8")
    rows = {line.split("|")[1].strip(): line for line in table.findall(text)[0].splitlines()[2:]}
    rows[row[0]] = _line(row)
    lines = [_line(header), _line(["---"] * len(header)), *(rows[key] for key in sorted(rows))]
    PAGE.write_text(table.sub(lambda _: "".join(f"{line}\n" for line in lines), text), encoding="utf-8")


def _line(cells: list[str]) -> str:
    return f"| {' | '.join(cell.replace('|', chr(92) + '|') for cell in cells)} |"


def _missing_software(name: str, experiment: Experiment) -> str:
    """Return what this machine lacks to run a finding and its control, or ""."""
    try:
        for each in (name, experiment.expect.control):
            load_plan(library.find_experiment(each), seed=0, overrides=(), simulate=False).subject.check_machine()
    except (MissingRequirement, BadInput) as error:  # The files are valid, but an option may need a newer server.
        return str(error)
    return ""


def repeat_all(
    all_findings: Mapping[str, FindingT],
    word: str,
    missing_software: Callable[[str, FindingT], str],
    row_of: Callable[[str, FindingT], list[str] | None],
    write_row: Callable[[list[str]], None],
) -> None:
    """Repeat the findings whose names contain `word`. Exits with 1 if one ran and ended unexpectedly."""
    missed = []
    for name, finding in all_findings.items():
        if word not in name:
            continue
        if missing := missing_software(name, finding):
            print(f"{name} ... skipped: {missing}", file=sys.stderr)
        elif row := row_of(name, finding):
            write_row(row)
            print(_line(row), flush=True)
        else:
            missed.append(name)
    if missed:
        sys.exit(f"not repeated: {', '.join(missed)}")


def main(word: str = "") -> None:
    repeat_all(findings(), word, _missing_software, repeat, write)


if __name__ == "__main__":
    main(*sys.argv[1:])
