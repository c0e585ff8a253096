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

from chaosctl.experiment import library
from chaosctl.runner.planning import load_plan
from chaosctl.support.errors import BadInput, MissingRequirement

ROOT = Path(__file__).parents[1]
PAGE = ROOT / "docs" / "results.md"
TABLE = re.compile(r"(?<=<!-- findings -->\n)(?:\|.*\n)*(?=<!-- end -->)")
HEADER = ["experiment", "version", "finding", "control", "source"]

FindingT = TypeVar("FindingT")


class Finding(NamedTuple):
    """A published bug that a built-in experiment reproduces."""

    summary: str
    """What goes wrong, in one plain sentence."""
    control: str
    """The built-in experiment whose settings prevent the bug."""
    title: str
    link: str


FINDINGS = {
    "etcd/lock-lease": Finding(
        "Two clients hold one lock after its lease expires.",
        "etcd/lock-tokens",
        "Jepsen: etcd 3.4.3 (2020)",
        "https://jepsen.io/analyses/etcd-3.4.3",
    ),
    "etcd/serializable": Finding(
        "With serializable reads, an isolated node returns stale values.",
        "etcd/partition",
        "Jepsen: etcd 3.4.3 (2020)",
        "https://jepsen.io/analyses/etcd-3.4.3",
    ),
    "galera/lost-update": Finding(
        "Concurrent transactions overwrite each other's updates.",
        "galera/snapshot-isolation",
        "Jepsen: MariaDB Galera Cluster 12.1.2 (2026)",
        "https://jepsen.io/analyses/mariadb-galera-cluster-12.1.2",
    ),
    "galera/stale": Finding(
        "A read misses a committed write.",
        "galera/sync-wait",
        "Jepsen: MariaDB Galera Cluster 12.1.2 (2026)",
        "https://jepsen.io/analyses/mariadb-galera-cluster-12.1.2",
    ),
    "mariadb/repeatable-read": Finding(
        "Repeatable read allows lost updates.",
        "mariadb/snapshot-isolation",
        "Jepsen: MySQL 8.0.34 (2023)",
        "https://jepsen.io/analyses/mysql-8.0.34",
    ),
    "nats/power-cut": Finding(
        "A power cut loses acknowledged messages.",
        "nats/power-cut-always",
        "Jepsen: NATS 2.12.1 (2025)",
        "https://jepsen.io/analyses/nats-2.12.1",
    ),
    "postgresql/asynchronous": Finding(
        "With asynchronous replication, a failover loses commits.",
        "postgresql/synchronous",
        "PostgreSQL: synchronous replication",
        "https://www.postgresql.org/docs/current/warm-standby.html#SYNCHRONOUS-REPLICATION",
    ),
    "postgresql/long-fork": Finding(
        "Nodes disagree about the order of commits.",
        "postgresql/reads-on-primary",
        "Jepsen: Amazon RDS for PostgreSQL 17.4 (2025)",
        "https://jepsen.io/analyses/amazon-rds-for-postgresql-17.4",
    ),
    "postgresql/repeatable-read": Finding(
        "Repeatable read allows write skew.",
        "postgresql/serializable",
        "Jepsen: PostgreSQL 12.3 (2020)",
        "https://jepsen.io/analyses/postgresql-12.3",
    ),
    "rabbitmq/mirrored": Finding(
        "A mirrored queue loses acknowledged messages.",
        "rabbitmq/quorum",
        "Jepsen: RabbitMQ (2014)",
        "https://aphyr.com/posts/315-call-me-maybe-rabbitmq",
    ),
    "redis-sentinel/partition": Finding(
        "An isolated primary loses writes, even if it requires a replica.",
        "redis-sentinel/min-replicas",
        "Jepsen: Redis (2013)",
        "https://aphyr.com/posts/283-jepsen-redis",
    ),
    "redis-sentinel/power-cut": Finding(
        "With one fsync per second, a power cut loses writes.",
        "redis-sentinel/power-cut-always",
        "Redis persistence",
        "https://redis.io/docs/latest/operate/oss_and_stack/management/persistence/",
    ),
    "zookeeper/stale-leader": Finding(
        "A stale leader returns old values, even after `sync`.",
        "zookeeper/write-first",
        "ZOOKEEPER-1675: make sync a quorum operation",
        "https://issues.apache.org/jira/browse/ZOOKEEPER-1675",
    ),
    "zookeeper/stale": Finding(
        "Without `sync`, reads return stale values.",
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
    results = [check["result"] for check in control_report["verdict"]["checks"].values()]
    control_result = "fail" if "fail" in results else "pass"
    return [
        f"`{name}`",
        report["versions"]["system"],
        finding.summary,
        f"`{finding.control}`: {control_result}",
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
