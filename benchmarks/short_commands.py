"""How long does a user wait for a command that has little to do?

Each command runs once through the command line. Most of its time is the start of Python and the imports.
"""

import shlex
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.metering import run_metered
from benchmarks.rows import Row, Size

COMMANDS = ("--help", "list", "list clock skew", "new service")
GOAL_S = 1


def measure(size: Size) -> Iterator[Row]:
    commands = COMMANDS[:1] if size is Size.TINY else COMMANDS
    with TemporaryDirectory() as folder:
        for command in commands:
            cost = run_metered(shlex.split(command), Path(folder))
            yield Row(f"`{command}`: CPU", cost.cpu_s, "s", at_most=GOAL_S, note=f"memory {cost.memory_mb:.0f} MB")
