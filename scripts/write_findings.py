"""Reproduce published findings about real systems, and write them into the table of docs/results.md.

    python scripts/write_findings.py          # every one of FINDINGS whose servers are installed
    python scripts/write_findings.py redis    # only those whose names contain this word

Each is run once, and then its control. A row is written as soon as both have ended as their files expect.
"""

import json
import re
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import msgspec

from chaosctl.analysis.facts.phases import Phases
from chaosctl.experiment import library
from chaosctl.experiment.load import load_file
from chaosctl.experiment.model import Experiment
from chaosctl.experiment.values import toml_text
from chaosctl.recording.files.stored_run import read_run
from chaosctl.reports.wording.fault_text import describe_fault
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


class Finding(NamedTuple):
    """A published bug that a built-in experiment reproduces."""

    control: str
    """The built-in experiment whose settings prevent the bug."""
    title: str
    link: str


FINDINGS = {
    "etcd/lock-lease": Finding(
        "etcd/lock-tokens", "Jepsen: etcd 3.4.3 (2020)", "https://jepsen.io/analyses/etcd-3.4.3"
    ),
    "etcd/serializable": Finding(
        "etcd/partition", "Jepsen: etcd 3.4.3 (2020)", "https://jepsen.io/analyses/etcd-3.4.3"
    ),
    "galera/lost-update": Finding(
        "galera/snapshot-isolation",
        "Jepsen: MariaDB Galera Cluster 12.1.2 (2026)",
        "https://jepsen.io/analyses/mariadb-galera-cluster-12.1.2",
    ),
    "galera/stale": Finding(
        "galera/sync-wait",
        "Jepsen: MariaDB Galera Cluster 12.1.2 (2026)",
        "https://jepsen.io/analyses/mariadb-galera-cluster-12.1.2",
    ),
    "mariadb/repeatable-read": Finding(
        "mariadb/snapshot-isolation", "Jepsen: MySQL 8.0.34 (2023)", "https://jepsen.io/analyses/mysql-8.0.34"
    ),
    "nats/power-cut": Finding(
        "nats/power-cut-always", "Jepsen: NATS 2.12.1 (2025)", "https://jepsen.io/analyses/nats-2.12.1"
    ),
    "postgresql/asynchronous": Finding(
        "postgresql/synchronous",
        "PostgreSQL: synchronous replication",
        "https://www.postgresql.org/docs/current/warm-standby.html#SYNCHRONOUS-REPLICATION",
    ),
    "postgresql/long-fork": Finding(
        "postgresql/reads-on-primary",
        "Jepsen: Amazon RDS for PostgreSQL 17.4 (2025)",
        "https://jepsen.io/analyses/amazon-rds-for-postgresql-17.4",
    ),
    "postgresql/repeatable-read": Finding(
        "postgresql/serializable", "Jepsen: PostgreSQL 12.3 (2020)", "https://jepsen.io/analyses/postgresql-12.3"
    ),
    "rabbitmq/mirrored": Finding(
        "rabbitmq/quorum", "Jepsen: RabbitMQ (2014)", "https://aphyr.com/posts/315-call-me-maybe-rabbitmq"
    ),
    "redis-sentinel/partition": Finding(
        "redis-sentinel/min-replicas", "Jepsen: Redis (2013)", "https://aphyr.com/posts/283-jepsen-redis"
    ),
    "redis-sentinel/power-cut": Finding(
        "redis-sentinel/power-cut-always",
        "Redis persistence",
        "https://redis.io/docs/latest/operate/oss_and_stack/management/persistence/",
    ),
    "zookeeper/stale-leader": Finding(
        "zookeeper/write-first",
        "ZOOKEEPER-1675: make sync a quorum operation",
        "https://issues.apache.org/jira/browse/ZOOKEEPER-1675",
    ),
    "zookeeper/stale": Finding(
        "zookeeper/sync",
        "ZooKeeper's consistency guarantees",
        "https://zookeeper.apache.org/doc/r3.8.0/zookeeperProgrammers.html#ch_zkGuarantees",
    ),
}
"""By experiment."""


def repeat(name: str, finding: Finding) -> list[str] | None:
    """Run a finding and its control. Return its table row, or None if either ended unexpectedly."""
    report, control_report = _run(name), _run(finding.control)
    if report is None or control_report is None:
        return None
    experiment, control = (load_file(library.find_experiment(each), catalogue()) for each in (name, finding.control))
    return [
        f"`{name}`",
        report["versions"]["system"],
        _setting(experiment, control),
        _faults(Path(report["folder"])),
        _outcome(report),
        f"{_setting(control, experiment, finding.control)}: {_outcome(control_report)}",
        f"[{finding.title}]({finding.link})",
    ]


def _run(name: str) -> dict[str, Any] | None:
    """Run an experiment and print its verdict. Return the JSON report, or None if the verdict was unexpected."""
    print(f"{name} ...", end=" ", file=sys.stderr, flush=True)
    command = [sys.executable, "-m", "chaosctl", "run", "--json", "--all", name]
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


def _missing_software(name: str, finding: Finding) -> str:
    """Return what this machine lacks to run a finding and its control, or ""."""
    try:
        for each in (name, finding.control):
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
    """Repeat the finding that is called `word`, or else those whose names contain it.

    Exits with 1 if one ended unexpectedly, or if this machine can run none of them.
    """
    names = [word] if word in all_findings else [name for name in all_findings if word in name]
    missed, skipped = [], []
    for name in names:
        finding = all_findings[name]
        if missing := missing_software(name, finding):
            print(f"{name} ... skipped: {missing}", file=sys.stderr)
            skipped.append(name)
        elif row := row_of(name, finding):
            write_row(row)
            print(_line(row), flush=True)
        else:
            missed.append(name)
    if skipped == names:
        missed = skipped
    if missed:
        sys.exit(f"not repeated: {', '.join(missed)}")


def main(word: str = "") -> None:
    repeat_all(FINDINGS, word, _missing_software, repeat, write)


if __name__ == "__main__":
    main(*sys.argv[1:])
