"""How long does a design review take?

Each shipped review runs once through the command line, as the README shows it, with a worker for each core. The time
includes the start of Python. The goal is for two idle cores, and holds only if the review decides every cell.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.metering import run_metered
from benchmarks.rows import Row, Size

REVIEWS = ("review/store", "review/checkout")

GOAL_S = 20

TINY_REVIEW = """
system.pattern = "single"
workload.rate = 2
faults = [{ name = "crash", kind = "crash", target = "n1", duration = "5s", per_year = 1 }]
"""


def measure(size: Size) -> Iterator[Row]:
    with TemporaryDirectory() as name:
        folder = Path(name)
        if size is Size.TINY:
            (folder / "tiny.toml").write_text(TINY_REVIEW)
        for review in ("tiny.toml",) if size is Size.TINY else REVIEWS:
            yield _row(review, folder)


def _row(review: str, folder: Path) -> Row:
    cost = run_metered(["compare", review, "--json"], folder, exit_code=None)
    designs = json.loads((folder / "stdout").read_bytes())["designs"]
    cells = [cell for design in designs for cell in design["cells"]]
    assert all(cell["verdict"] != "unknown" for cell in cells), f"{review} has an undecided cell"
    seeds = sum(cell["seeds"] for cell in cells)
    note = f"{len(cells)} cells with {seeds} seeds in all, {cost.cpu_s:.0f} s of CPU, memory {cost.memory_mb:.0f} MB"
    return Row(f"`compare {review}`", cost.wall_s, "s", at_most=GOAL_S, note=note)
