"""How long does it take to explore an application?

`chaosctl explore` tests the example shop on real PostgreSQL and Redis, once with a bug and once without. Times are real
seconds from the moment at which all services are ready. They include the warm-up, and the whole search includes the
final wait for late work. A search that does not reach the right verdict counts as infinitely slow.

checkout.py has a request of 116 messages, on small tables and on large ones. The time of a trial includes that of its
scenario, which is about 0.1 s and runs up to twice.
"""

import math
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from statistics import median

import msgspec

from benchmarks.rows import Row, Size
from chaosctl.analysis.history.events import events_of
from chaosctl.analysis.history.files.exploration import ApplicationExploration
from chaosctl.analysis.history.files.stored_run import read_run
from chaosctl.analysis.history.trials import TrialEnded
from chaosctl.services.servers.system import load_system
from chaosctl.support.errors import ExitCode
from chaosctl.support.units import NS_PER_S

SHOP = Path(__file__).parents[1] / "examples" / "shop"
CHECKOUT = Path(__file__).with_name("checkout.toml")
VERDICT_GOAL_S = 120
TRIAL_GOAL_S = 1
FIRST_FINDING_GOAL_S = 20
WHOLE_SEARCH_GOAL_S = 60


def measure(size: Size) -> Iterator[Row]:
    if missing := load_system("postgresql").install_command() or load_system("redis").install_command():
        yield Row("the shop", None, note=missing)
    elif size is Size.TINY:
        yield _whole_search(explore(SHOP / "outbox.toml", "--limit=1"))
    else:
        yield _first_finding(explore(SHOP / "dual-write.toml", f"--time={FIRST_FINDING_GOAL_S}s"))
        yield _whole_search(explore(SHOP / "outbox.toml"))
        for rows in (10, 100_000):
            yield from _checkout(rows)


def _checkout(rows: int) -> Iterator[Row]:
    what = f"checkout, tables of {rows:,} rows"
    with tempfile.TemporaryDirectory() as results:
        search = _explore_into(results, CHECKOUT, f'--set=system.services.migrate.start[3]="{rows}"')
        trials = events_of(read_run(Path(search.folder)).recording, TrialEnded)
    seconds = search.search_s if search.verdict == "pass" else math.inf
    yield Row(f"{what}: verdict", seconds, "s", at_most=VERDICT_GOAL_S, note=f"{search.tried} trials")
    durations_ns = [trial.time - last.time for last, trial in pairwise(trials) if "crash" not in trial.trial.fault]
    yield Row(f"{what}: median trial without a crash", median(durations_ns) / NS_PER_S, "s", at_most=TRIAL_GOAL_S)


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
    note = f"{search.tried} trials; the command took {search.wall_s:.0f} s"
    return Row(what, search.search_s, "s", at_most=WHOLE_SEARCH_GOAL_S, note=note)


def explore(file: Path, *options: str) -> ApplicationExploration:
    with tempfile.TemporaryDirectory() as results:
        return _explore_into(results, file, *options)


def _explore_into(results: str, file: Path, *options: str) -> ApplicationExploration:
    """Explore an application. Raises CalledProcessError if chaosctl ends without a verdict."""
    # It starts `python3`, and needs the drivers that this Python has.
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
    command = [sys.executable, "-m", "chaosctl", "explore", str(file), "--json", "--results", results]
    done = subprocess.run([*command, *options], env=environment, stdout=subprocess.PIPE, check=False)
    if done.returncode not in (ExitCode.REGRESSED, ExitCode.UNKNOWN):
        done.check_returncode()
    return msgspec.json.decode(done.stdout, type=ApplicationExploration)
