"""What a person waits for besides a run: processor time of each command, against a Python that does nothing.

Typer itself imports pydantic as soon as a command has a parameter; so the smallest Typer program stands beside ours.
The file that is validated is a built-in experiment with faults, grown to 100 lines; the one that runs has none.
"""

import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from resource import RUSAGE_CHILDREN, getrusage

from measuring import Row, conclude, interleave, median_row, options, ratios

MAX_RATIOS = {"--help": 10, "list": 20, "validate": 25, "report": 25, "run --simulate": 40}
"""The bound of each command, in times of `python -c pass`."""

SMALLEST = """
import typer

app = typer.Typer()

@app.command()
def hello(name: str) -> None:
    "Greet somebody."

app()
"""

SMALL = """name = "small"
duration = "1s"
seed = 1

[system]
pattern = "raft-election"
nodes = 3

[workload]
clients = 1
rate = 10
"""

EXPERIMENT = """name = "hundred-lines"
description = "A partition after the other."
duration = "60s"
seed = 1

[system]
pattern = "raft-election"
nodes = 5

[workload]
clients = 8
rate = 100
timeout = "500ms"
"""

FAULT = """
[[faults]]
name = "split-{number}"
kind = "partition"
at = "{at}s"
duration = "500ms"
groups = [["leader"], ["rest"]]
"""


def hundred_lines() -> str:
    """Return an experiment of a hundred lines."""
    faults = "".join(FAULT.format(number=number, at=number + 1) for number in range(13))
    text = EXPERIMENT + faults
    return text + "# \n" * (100 - text.count("\n"))


def milliseconds(command: Sequence[str]) -> float:
    """Return how many milliseconds of processor time a command takes; it must succeed.

    Python keeps bytecode, as for everybody who has used chaosctl once.
    """
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    before = getrusage(RUSAGE_CHILDREN)
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env=environment)
    after = getrusage(RUSAGE_CHILDREN)
    return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1e3


def main() -> None:
    """Measure, print, and check the bounds."""
    chosen = options(__doc__ or "", rounds=15)
    with tempfile.TemporaryDirectory() as folder:
        results = ["--results", folder]
        for name, text in (("smallest.py", SMALLEST), ("experiment.toml", hundred_lines()), ("small.toml", SMALL)):
            Path(folder, name).write_text(text)
        arguments = {
            "run --simulate": ["run", "--simulate", f"{folder}/small.toml", *results],
            "--help": ["--help"],
            "list": ["list"],
            "validate": ["validate", f"{folder}/experiment.toml"],
            "report": ["report", "small", *results],
        }
        commands = [["-c", "pass"], [f"{folder}/smallest.py", "Ada"]]
        commands += [["-m", "chaosctl", *words] for words in arguments.values()]
        python, smallest, *ours = interleave(
            chosen.rounds, *(lambda words=words: milliseconds([sys.executable, *words]) for words in commands)
        )
    rows = [
        median_row("python -c pass", python, "ms"),
        Row("the smallest Typer program / python -c pass", ratios(smallest, python)),
    ]
    for name, values in zip(arguments, ours, strict=True):
        rows.append(Row(f"chaosctl {name} / python -c pass", ratios(values, python), at_most=MAX_RATIOS[name]))
    conclude(rows, check=chosen.check)


if __name__ == "__main__":
    main()
