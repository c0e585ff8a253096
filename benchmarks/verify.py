"""How long does `chaosctl verify` take to finish the bounds of the shipped files, and how much memory does it need?

Each search is the whole command in a process of its own, with its smaller bounds, its random runs and its audit.
"""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from tempfile import TemporaryDirectory

from benchmarks.rows import Row, Size

GOALS_S = {
    "raft-election": 30,
    "two-phase-commit": 30,
    "tcc": 30,
    "transactional-message": 30,
    "outbox": 30,
    "paxos": 60,
}
BYTES_PER_RSS_UNIT = 1 if sys.platform == "darwin" else 1024


def measure(size: Size) -> Iterator[Row]:
    is_tiny = size is Size.TINY
    overrides = ["--set", "verify.timers=1", "--set", "verify.crashes=0"] if is_tiny else []
    most_bytes = 0
    for pattern in list(GOALS_S)[: 1 if is_tiny else None]:
        command = [sys.executable, "-m", "chaosctl", "verify", f"{pattern}/verify", "--time", "600s", "--json"]
        with (
            TemporaryDirectory() as folder,
            subprocess.Popen([*command, *overrides, "--results", folder], stdout=subprocess.PIPE) as process,
        ):
            assert process.stdout is not None
            document = json.load(process.stdout)
            *_, usage = os.wait4(process.pid, 0)
        assert document["verdict"] == "pass", document["why"]
        most_bytes = max(most_bytes, usage.ru_maxrss * BYTES_PER_RSS_UNIT)
        note = ", ".join(f"{name} {number:,}" for name, number in document["finished"][0].items())
        yield Row(f"{pattern}: CPU", usage.ru_utime + usage.ru_stime, "s", at_most=GOALS_S[pattern], note=note)
    yield Row("most memory", most_bytes / 1e6, "MB", at_most=1000)
