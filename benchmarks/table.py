"""The Markdown table in results.md, with a heading and rows for each script, and its summary at the top."""

import math
import os
import platform
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from benchmarks.rows import Row

SCRIPTS = (
    "application",
    "compose",
    "search_time",
    "crash_points",
    "etcd",
    "growth",
    "http_load",
    "linearizability",
    "long_histories",
    "play",
    "simulator",
    "proxy",
    # These come last: a simulation tunes the garbage collector of this process, which would change the times above.
    "runtimes",
    "swarm",
    "verify",
    "election_timeout",
    "failure_detectors",
    "queueing",
    "staleness",
    "transactions",
)

SUMMARY = {
    "Crash a store at each step in its files: until the verdict": ("crash_points", "One node with snapshots"),
    "The same for etcd with three nodes": ("crash_points", "etcd with three nodes"),
    "Explore a shop with a database and a broker": ("application", "correct shop: whole search"),
    "Explore a real application, Gitea": ("application", "Gitea: verdict"),
    "HTTP load, as a share of what k6 sends": ("http_load", "requests of 16 clients"),
    "Reported latency, minus that of k6": ("http_load", "median latency"),
    "Check a long history for linearizability": ("long_histories", "linearizable: register with unique values"),
    "Known bugs of Raft, Paxos and their kin that `explore` finds, of 13": ("swarm", "slips found"),
    "Failover of the simulated Raft, beside that of real etcd": ("etcd", "the leader crashes: failover"),
    "Until `play` shows a move": ("play", "Until the data shows a move"),
}
"""What users ask for, each with its script and the beginning of its row."""

SUMMARY_TABLE = re.compile(r"(\| Question \|.*\n\|---.*\n)(?:\|.*\n)*")
HEADER = "| Measurement | Value | Goal | Result | Details |\n|---|---:|---|---|---|\n"
HEADING = re.compile(r"\| \*\*\[(?P<script>\w+)\]")


def replace_rows(page: str, script: str, lines: Sequence[str]) -> str:
    """Return the page with new lines for one script. The other scripts keep theirs."""
    introduction, _, table = page.partition(HEADER)
    sections = _lines_by_script(table) | {script: list(lines)}
    body = "".join(f"{line}\n" for name in SCRIPTS for line in sections.get(name, ()))
    summary = "".join(
        f"| {question} |{line[1:].partition('|')[2]}\n"
        for question, (name, what) in SUMMARY.items()
        for line in sections.get(name, ())
        if line.startswith(f"| {what}")
    )
    return SUMMARY_TABLE.sub(lambda table: table[1] + summary, introduction) + HEADER + body


def format_heading(script: str, question: str) -> str:
    """Return the line above a script's rows, with today's date and this machine."""
    return _line(f"**[{script}]({script}.py): {question}**", "", "", "", f"{datetime.now(UTC).date()}, {_machine()}")


def format_row(row: Row) -> str:
    value = "" if row.value is None else f"{_number(row.value)} {row.unit}"
    result = "**missed**" if row.result == "missed" else row.result
    return _line(row.what, value, _goal(row), result, row.note)


def _lines_by_script(table: str) -> dict[str, list[str]]:
    sections: dict[str, list[str]] = {}
    script = ""
    for line in table.splitlines():
        if heading := HEADING.match(line):
            script = heading["script"]
        sections.setdefault(script, []).append(line)
    return sections


def _goal(row: Row) -> str:
    if row.at_least is not None and row.at_most is not None:
        return f"{_number(row.at_least)} to {_number(row.at_most)}"
    if row.at_least is not None:
        return f"at least {_number(row.at_least)}"
    if row.at_most is not None:
        return f"at most {_number(row.at_most)}"
    return ""


def _number(value: float) -> str:
    if value == math.inf:
        return "∞"
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def _line(*cells: str) -> str:
    # A note may quote a program, and a line break or a bar in it would end the cell.
    escaped = [" ".join(cell.split()).replace("|", r"\|") for cell in cells]
    return f"| {' | '.join(escaped)} |"


def _machine() -> str:
    load, _, _ = os.getloadavg()
    software = f"{platform.system()}, Python {platform.python_version()}"
    return f"{os.cpu_count()} cores of {_processor()}, load {load:.1f}, {software}"


def _processor() -> str:
    cpuinfo = Path("/proc/cpuinfo")  # On Linux, `platform` knows only the architecture.
    if cpuinfo.exists() and (model := re.search(r"model name\s*: (.+)", cpuinfo.read_text("utf-8"))):
        return model[1]
    return platform.machine()
