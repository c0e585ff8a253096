"""Speed of `explore` on the example shop, with real PostgreSQL and Redis.

Times are real seconds from the moment at which all services are ready. They include the warm-up. The whole search also
includes the final wait for late work.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import msgspec
from measuring import Row, conclude, options

from chaosctl.history.exploration import Exploration

SHOP = Path(__file__).parents[1] / "examples" / "shop"


def explore(name: str, *arguments: str) -> Exploration:
    """Explore one variant of the shop, whose programs run on this Python."""
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    with tempfile.TemporaryDirectory() as results:
        command = [sys.executable, "-m", "chaosctl", "explore", str(SHOP / name), "--json", "--results", results]
        done = subprocess.run([*command, *arguments], env=environment, stdout=subprocess.PIPE, check=True)
    return msgspec.json.decode(done.stdout, type=Exploration)


def main() -> None:
    """Measure, print, and check the bounds."""
    chosen = options(__doc__ or "", rounds=1)
    broken, correct = explore("dual-write.toml", "--time=20s"), explore("outbox.toml")
    assert broken.first_finding_s is not None, broken.why
    rows = [
        Row("dual write: first finding, before it is confirmed", broken.first_finding_s, "s", at_most=20),
        Row(f"outbox: all {correct.tried} faults", correct.search_s, "s", at_most=75),
        Row("outbox: the whole command", correct.wall_s, "s"),
    ]
    conclude(rows, check=chosen.check)


if __name__ == "__main__":
    main()
