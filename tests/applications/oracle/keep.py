"""Keeps what the oracle needs of a search or a run, for test_recorded.py.

python -m tests.applications.oracle.keep NAME results/EXPERIMENT/latest
"""

import gzip
import sys
from pathlib import Path

import msgspec

from chaosctl.applications.records.exploration import read_search
from chaosctl.recording.files.stored_run import read_run

FOLDER = Path(__file__).with_name("recorded")
EVENTS = ("warmed_up", "reference_run_ended", "restart_observed", "trial_ended")


def keep(name: str, folder: Path) -> None:
    """Write the events of the instances that searched into one file. `node` tells them apart."""
    lines = []
    is_search = (folder / "explore.json").exists()
    paths = [run.path for run in read_search(folder).runs if not run.repeats] if is_search else [[]]
    for number, path in enumerate(paths):
        for row in read_run(folder.joinpath(*path)).recording.events:
            if row.event in EVENTS:
                trial = row.fields.get("trial", {})
                trial.get("observation", {}).pop("messages", None)
                trial.get("injection", {}).pop("second_messages", None)
                lines.append(msgspec.json.encode(msgspec.structs.replace(row, node=str(number))) + b"\n")
    (FOLDER / f"{name}.jsonl.gz").write_bytes(gzip.compress(b"".join(lines), mtime=0))


if __name__ == "__main__":
    keep(sys.argv[1], Path(sys.argv[2]).resolve())
