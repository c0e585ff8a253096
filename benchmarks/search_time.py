"""How soon does a suspect become a finding in the search of an application?

An application with a bug is explored until it prints its first finding. `$BROKEN` names another file than that of the
TCC example.
"""

import math
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.application import TCC
from benchmarks.rows import Row, Size
from chaosctl.services.servers.system import load_system

FINDING_GOAL_S = 20


def measure(size: Size) -> Iterator[Row]:
    if missing := load_system("postgresql").install_command():
        yield Row("from the first suspect to the first finding", None, note=missing)
        return
    options = ["--limit=1"] if size is Size.TINY else []
    yield suspect_to_finding(Path(os.environ.get("BROKEN", TCC / "hanging-try.toml")).resolve(), *options)


def suspect_to_finding(file: Path, *options: str) -> Row:
    what = f"{file.parent.name}/{file.stem}: from the first suspect to the first finding"
    start_s = time.monotonic()
    printed_s: dict[str, float] = {}
    with _exploring(file, *options) as process:
        assert process.stderr, "it is a pipe"
        for line in process.stderr:
            printed_s.setdefault(line.partition(" ")[0], time.monotonic() - start_s)
            if "Found:" in printed_s:
                suspect_s, warm_up_s = printed_s["New"], printed_s["Running"]
                note = f"suspect after {suspect_s:.0f} s; the first start and warm-up took {warm_up_s:.0f} s"
                return Row(what, printed_s["Found:"] - suspect_s, "s", at_most=FINDING_GOAL_S, note=note)
    return Row(what, math.inf, "s", at_most=FINDING_GOAL_S, note="no finding")


@contextmanager
def _exploring(file: Path, *options: str) -> Iterator[subprocess.Popen[str]]:
    """Yield a running search, and interrupt it if it still runs afterwards."""
    # The application starts `python3`, and needs the drivers that this Python has.
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    with tempfile.TemporaryDirectory() as results:
        command = [sys.executable, "-m", "chaosctl", "explore", str(file), "--json", "--results", results, *options]
        pipe = subprocess.PIPE
        process = subprocess.Popen(command, env=environment, stdout=pipe, stderr=pipe, text=True)
        try:
            yield process
        finally:
            if process.returncode is None:
                process.terminate()
                process.communicate()
