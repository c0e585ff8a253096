"""How long does it take to explore an application?

`chaosctl explore` tests the example shop on real PostgreSQL and Redis, once with a bug and once without, and Gitea if
it is in PATH. Times are real seconds of the whole command, but that of a first finding counts from the first trial. A
search that does not reach the right verdict counts as infinitely slow.

checkout.py has a request of 116 messages, on small tables and on large ones. The time of a trial includes that of its
scenario, which is about 0.1 s and runs up to twice.
"""

import math
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from statistics import median

import msgspec

from benchmarks.process_usage import sampling_processes
from benchmarks.rows import Row, Size
from chaosctl.applications.records.events import TrialEnded
from chaosctl.applications.records.exploration import ApplicationExploration
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import read_run
from chaosctl.services.servers.system import load_system
from chaosctl.support.errors import ExitCode
from chaosctl.support.units import NS_PER_S

SHOP = Path(__file__).parents[1] / "examples" / "shop"
CHECKOUT = Path(__file__).with_name("checkout.toml")
VERDICT_GOAL_S = 120
TRIAL_GOAL_S = 1
WHOLE_SEARCH_GOAL_S = 60
GITEA = Path(__file__).parents[1] / "examples" / "findings" / "gitea" / "gitea.toml"
GITEA_GOAL_S = 180
TCC = SHOP.with_name("tcc")
TCC_GOAL_S = 240


def measure(size: Size) -> Iterator[Row]:
    if missing := load_system("postgresql").install_command() or load_system("redis").install_command():
        yield Row("the shop", None, note=missing)
    elif size is Size.TINY:
        yield _whole_search(explore(SHOP / "outbox.toml", "--limit=1"))
    else:
        yield _first_finding(explore(SHOP / "dual-write.toml"))
        yield from _workers()
        for rows in (10, 100_000):
            yield from _checkout(rows)
        yield from _tcc()
        yield from _gitea()


def _tcc() -> Iterator[Row]:
    for name, verdict in {"hanging-try": "fail", "fixed": "pass"}.items():
        search = explore(TCC / f"{name}.toml")
        seconds = search.wall_s if search.verdict == verdict else math.inf
        yield Row(f"TCC, {name}: verdict", seconds, "s", at_most=TCC_GOAL_S, note=f"{search.tried} trials")


def _workers() -> Iterator[Row]:
    with sampling_processes() as usage:
        alone = explore(SHOP / "outbox.toml", "--workers=1")
    several = explore(SHOP / "outbox.toml")
    yield _whole_search(several)
    share = several.wall_s / alone.wall_s if alone.verdict == several.verdict == "pass" else math.inf
    note = f"{several.wall_s:.0f} s on {several.workers} instances, {alone.wall_s:.0f} s on one"
    yield Row("correct shop: time of default workers, as a share of one's", 100 * share, "%", at_most=50, note=note)
    sizes = usage.runner_bytes
    growth = 100 * (sizes[len(sizes) * 9 // 10] / sizes[len(sizes) * 3 // 10] - 1)
    note = f"from 30 % to 90 % of the search; {max(sizes) >> 20} MB at most"
    yield Row("correct shop: growth of the runner's memory", growth, "%", at_most=10, note=note)


def _gitea() -> Iterator[Row]:
    if not shutil.which("gitea"):
        yield Row("Gitea", None, note="needs gitea in PATH")
        return
    with sampling_processes() as usage:
        search = explore(GITEA, "--time=1h")
    note = f"{search.tried} trials on {search.workers} instances, {usage.machine_s:.0f} s of CPU"
    seconds = search.wall_s if search.verdict == "fail" else math.inf
    yield Row("Gitea: verdict", seconds, "s", at_most=GITEA_GOAL_S, note=note)
    share = 100 * sum(usage.own_s.values()) / usage.machine_s
    yield Row("Gitea: chaosctl's share of the CPU", share, "%", at_most=35, note="runners, adapters and supervisors")


def _checkout(rows: int) -> Iterator[Row]:
    what = f"checkout, tables of {rows:,} rows"
    with tempfile.TemporaryDirectory() as results:
        search = _explore_into(results, CHECKOUT, "--workers=1", f'--set=system.services.migrate.start[3]="{rows}"')
        trials = events_of(read_run(Path(search.folder)).recording, TrialEnded)
    seconds = search.wall_s if search.verdict == "pass" else math.inf
    yield Row(f"{what}: verdict", seconds, "s", at_most=VERDICT_GOAL_S, note=f"{search.tried} trials")
    durations_ns = [trial.time - last.time for last, trial in pairwise(trials) if "crash" not in trial.trial.name]
    yield Row(f"{what}: median trial without a crash", median(durations_ns) / NS_PER_S, "s", at_most=TRIAL_GOAL_S)


def _first_finding(search: ApplicationExploration) -> Row:
    what = "shop with a dual write: first finding, as a share of the search"
    if search.verdict != "fail" or search.first_finding_s is None:
        return Row(what, math.inf, "%", at_most=20, note=f"{search.verdict}: {search.why}")
    note = f"after {search.first_finding_s:.0f} of {search.search_s:.0f} s, with its wait for late work"
    return Row(what, 100 * search.first_finding_s / search.search_s, "%", at_most=20, note=note)


def _whole_search(search: ApplicationExploration) -> Row:
    what = "correct shop: whole search"
    if search.verdict != "pass":
        return Row(what, math.inf, "s", at_most=WHOLE_SEARCH_GOAL_S, note=f"{search.verdict}: {search.why}")
    return Row(what, search.wall_s, "s", at_most=WHOLE_SEARCH_GOAL_S, note=f"{search.tried} trials")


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
