"""Has the search of an application become faster, and how soon does a suspect become a finding?

A correct application is explored by this code and by an earlier commit. Both run at the same time, so that the load of
the machine slows both, and each on one instance, so that neither takes the room of the other. Then an application with
a bug is explored until it prints its first finding. `$CORRECT` and `$BROKEN` name other files than the TCC example.
"""

import json
import math
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from benchmarks.application import TCC
from benchmarks.rows import Row, Size
from benchmarks.side_by_side import ROOT, checkout_of
from chaosctl.services.servers.system import load_system

EARLIER_COMMIT = "23103e84"
MAX_RATIO = 0.7
FINDING_GOAL_S = 20


def measure(size: Size) -> Iterator[Row]:
    if missing := load_system("postgresql").install_command():
        yield Row("time of a search", None, note=missing)
        return
    options = ["--limit=1"] if size is Size.TINY else []
    yield whole_search(Path(os.environ.get("CORRECT", TCC / "fixed.toml")).resolve(), *options)
    yield suspect_to_finding(Path(os.environ.get("BROKEN", TCC / "hanging-try.toml")).resolve(), *options)


def whole_search(file: Path, *options: str) -> Row:
    what = f"{file.parent.name}/{file.stem}: time of the search, against {EARLIER_COMMIT}"
    with checkout_of(EARLIER_COMMIT) as earlier:
        if earlier is None:
            return Row(what, None, note="this checkout lacks that commit")
        options = "--workers=1", "--time=2h", *options  # Without `--time`, a search with suspects may end early.
        with (
            ThreadPoolExecutor() as threads,
            _exploring(file, earlier, *options) as old,
            _exploring(file, ROOT, *options) as new,
        ):
            outputs = list(threads.map(lambda process: process.communicate(), (old, new)))
    for result, errors in outputs:
        assert "wall_s" in result, errors
    before, now = (json.loads(result) for result, _errors in outputs)
    is_right = now["verdict"] != "fail" and not now["resume_command"]
    note = "; before, ".join("{wall_s:.0f} s for {tried} trials, {verdict}".format_map(each) for each in (now, before))
    return Row(what, now["wall_s"] / before["wall_s"] if is_right else math.inf, "times", at_most=MAX_RATIO, note=note)


def suspect_to_finding(file: Path, *options: str) -> Row:
    what = f"{file.parent.name}/{file.stem}: from the first suspect to the first finding"
    start_s = time.monotonic()
    printed_s: dict[str, float] = {}
    with _exploring(file, ROOT, *options) as process:
        assert process.stderr, "it is a pipe"
        for line in process.stderr:
            printed_s.setdefault(line.partition(" ")[0], time.monotonic() - start_s)
            if "Found:" in printed_s:
                suspect_s, warm_up_s = printed_s["New"], printed_s["Running"]
                note = f"suspect after {suspect_s:.0f} s; the first start and warm-up took {warm_up_s:.0f} s"
                return Row(what, printed_s["Found:"] - suspect_s, "s", at_most=FINDING_GOAL_S, note=note)
    return Row(what, math.inf, "s", at_most=FINDING_GOAL_S, note="no finding")


@contextmanager
def _exploring(file: Path, checkout: Path, *options: str) -> Iterator[subprocess.Popen[str]]:
    """Yield a search by the code in `checkout`, and interrupt it if it still runs afterwards."""
    # The application starts `python3`, and needs the drivers that this Python has.
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    with tempfile.TemporaryDirectory() as results:
        command = [sys.executable, "-m", "chaosctl", "explore", str(file), "--json", "--results", results, *options]
        pipe = subprocess.PIPE
        process = subprocess.Popen(command, cwd=checkout, env=environment, stdout=pipe, stderr=pipe, text=True)
        try:
            yield process
        finally:
            if process.returncode is None:
                process.terminate()
                process.communicate()
