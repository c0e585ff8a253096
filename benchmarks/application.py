"""How long does it take to explore an application?

`chaosctl explore` tests the example shop on real PostgreSQL and Redis, once with a bug and once without. Times are real
seconds from the moment at which all services are ready. They include the warm-up, and the whole search includes the
final wait for late work. A search that does not reach the right verdict counts as infinitely slow.
"""

import math
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import msgspec

from benchmarks.rows import Row, Size
from chaosctl.analysis.history.files.search_documents import ApplicationExploration
from chaosctl.services.servers.system import load_system
from chaosctl.support.errors import ExitCode

SHOP = Path(__file__).parents[1] / "examples" / "shop"
FIRST_FINDING_GOAL_S = 20
WHOLE_SEARCH_GOAL_S = 60


def measure(size: Size) -> Iterator[Row]:
    if missing := load_system("postgresql").install_command() or load_system("redis").install_command():
        yield Row("the shop", None, note=missing)
    elif size is Size.TINY:
        yield _whole_search(_explore("outbox.toml", "--limit=1"))
    else:
        yield _first_finding(_explore("dual-write.toml", f"--time={FIRST_FINDING_GOAL_S}s"))
        yield _whole_search(_explore("outbox.toml"))


def _first_finding(search: ApplicationExploration) -> Row:
    what = "shop with a dual write: first finding"
    if search.verdict != "fail" or search.first_finding_s is None:
        return Row(what, math.inf, "s", at_most=FIRST_FINDING_GOAL_S, note=f"{search.verdict}: {search.why}")
    note = f"the command searched on, confirmed its findings, and took {search.wall_s:.0f} s"
    return Row(what, search.first_finding_s, "s", at_most=FIRST_FINDING_GOAL_S, note=note)


def _whole_search(search: ApplicationExploration) -> Row:
    what = "correct shop: whole search"
    if search.verdict != "pass":
        return Row(what, math.inf, "s", at_most=WHOLE_SEARCH_GOAL_S, note=f"{search.verdict}: {search.why}")
    note = f"{search.tried} faults; the command took {search.wall_s:.0f} s"
    return Row(what, search.search_s, "s", at_most=WHOLE_SEARCH_GOAL_S, note=note)


def _explore(file: str, *options: str) -> ApplicationExploration:
    """Explore one variant of the shop. Raises CalledProcessError if chaosctl ends without a verdict."""
    # The shop starts `python3`, and needs the drivers that this Python has.
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    with tempfile.TemporaryDirectory() as results:
        command = [sys.executable, "-m", "chaosctl", "explore", str(SHOP / file), "--json", "--results", results]
        done = subprocess.run([*command, *options], env=environment, stdout=subprocess.PIPE, check=False)
    if done.returncode not in (ExitCode.REGRESSED, ExitCode.UNKNOWN):
        done.check_returncode()
    return msgspec.json.decode(done.stdout, type=ApplicationExploration)
