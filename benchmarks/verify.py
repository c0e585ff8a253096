"""How long does `chaosctl verify` take to finish the bounds of the shipped files, and how much memory does it need?

Each search is the whole command in a process of its own, with its smaller bounds, its random runs and its audit.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.metering import run_metered
from benchmarks.rows import Row, Size

GOALS_S = {
    "raft-election": 30,
    "two-phase-commit": 30,
    "tcc": 30,
    "transactional-message": 30,
    "outbox": 30,
    "paxos": 60,
}


def measure(size: Size) -> Iterator[Row]:
    is_tiny = size is Size.TINY
    overrides = ["--set", "verify.timers=1", "--set", "verify.crashes=0"] if is_tiny else []
    most_mb = 0.0
    for pattern in list(GOALS_S)[: 1 if is_tiny else None]:
        with TemporaryDirectory() as folder:
            cost = run_metered(["verify", f"{pattern}/verify", "--time", "600s", "--json", *overrides], Path(folder))
            document = json.loads(Path(folder, "stdout").read_bytes())
        assert document["verdict"] == "pass", document["why"]
        most_mb = max(most_mb, cost.memory_mb)
        note = ", ".join(f"{name} {number:,}" for name, number in document["finished"][0].items())
        yield Row(f"{pattern}: CPU", cost.cpu_s, "s", at_most=GOALS_S[pattern], note=note)
    yield Row("most memory", most_mb, "MB", at_most=1000)
