"""The page docs/performance.md: a summary, and then a section with a table for each script."""

import math
import os
import platform
import re
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from benchmarks.rows import Row, Size

SCRIPTS = (
    "commands",
    "earlier_commit",
    "gate",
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
    "reviews",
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
    "A design review of stores": ("reviews", "`compare review/store`"),
}
"""What users ask for, each with its script and the beginning of its row."""

INTRODUCTION = """\
# Performance

How long does chaosctl take, and how close are its simulations to papers and to real systems? Each section has the
latest figures of one benchmark, with the command, the date and the machine that gave them.

`make bench` writes this page, so do not edit it. The [benchmarks](../benchmarks/README.md) say how to run them, and
their [known limits](../benchmarks/README.md#known-limits) say why some miss their goals.
"""

HEADER = "| Measurement | Value | Goal | Result | Details |\n|---|---:|---|---|---|"
SECTION = re.compile(r"^## (?P<script>\w+)\n(?:(?!## ).*\n)*", re.MULTILINE)


def replace_section(page: str, script: str, lines: Sequence[str]) -> str:
    """Return the page with new lines for one script. The other scripts keep theirs, with their date and machine."""
    sections = {match["script"]: match[0].strip() for match in SECTION.finditer(page)}
    sections[script] = "\n".join(lines)
    ordered = [sections[name] for name in SCRIPTS if name in sections]
    return "\n\n".join([INTRODUCTION.strip(), _summary(sections), *ordered]) + "\n"


def format_heading(script: str, question: str, size: Size) -> str:
    """Return the text above a script's rows, with its command, today's date and this machine."""
    command = f"make bench ONLY={script}"
    if size is not Size.NORMAL:
        command += f" SIZE={size}"
    origin = f"`{command}` on {datetime.now(UTC).date()}: {_machine()}. [Method](../benchmarks/{script}.py)."
    return "\n\n".join([f"## {script}", question, origin, HEADER])


def format_row(row: Row) -> str:
    value = "" if row.value is None else f"{_number(row.value)} {row.unit}"
    result = "**missed**" if row.result == "missed" else row.result
    return _line(row.what, value, _goal(row), result, row.note)


def _summary(sections: dict[str, str]) -> str:
    """Return the rows of `SUMMARY`, each with its question as a link to its section."""
    lines = [f"## Summary\n\n{HEADER}"]
    for question, (script, what) in SUMMARY.items():
        for line in sections.get(script, "").splitlines():
            if line.startswith(f"| {what}"):
                _, _, other_cells = line.partition(" | ")
                lines.append(f"| [{question}](#{script}) | {other_cells}")
    return "\n".join(lines)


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
