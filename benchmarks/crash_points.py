"""How long does `explore` need for the default plan and all crash points of a correct store?

Each is one whole command with its defaults, from its start to its verdict.
"""

import json
import math
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from benchmarks.rows import Row, Size
from chaosctl.services.servers.system import load_system

EXAMPLES = Path(__file__).parents[1] / "examples"


def measure(size: Size) -> Iterator[Row]:
    options = ["--limit=1"] if size is Size.TINY else []
    yield _explore("One node with snapshots, until its verdict", EXAMPLES / "snapshot/log-last.toml", 120, *options)
    what = "etcd with three nodes, until its verdict"
    if missing := load_system("etcd").install_command():
        yield Row(what, None, note=missing)
    elif size is not Size.TINY:
        yield _explore(what, EXAMPLES / "findings/etcd-defragment/etcd-defragment.toml", 360)


def _explore(what: str, file: Path, goal_s: float, *options: str) -> Row:
    with tempfile.TemporaryDirectory() as results:
        command = [sys.executable, "-m", "chaosctl", "explore", str(file), "--json", "--results", results, *options]
        start_s = time.monotonic()
        result = subprocess.run(command, check=False, capture_output=True, text=True)
        elapsed_s = time.monotonic() - start_s
    if result.returncode:
        return Row(what, math.inf, "s", at_most=goal_s, note=f"no pass: exit code {result.returncode}")
    covered = next(note for note in json.loads(result.stdout)["coverage"] if note.startswith("Crashed at"))
    return Row(what, elapsed_s, "s", at_most=goal_s, note=covered.partition(", just")[0])
