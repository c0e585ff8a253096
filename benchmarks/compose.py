"""How much longer does a search take under Compose?

`chaosctl explore` tests the correct shop twice: on programs of this machine, and from its compose.yaml. Times are real
seconds of the whole command, so they include creating and removing the containers. A build before the measurement
fills the engine's cache. The engine is the one that `docker` uses.
"""

import math
import subprocess
import time
from collections.abc import Iterator

from benchmarks.application import SHOP, explore
from benchmarks.rows import Row, Size
from chaosctl.services.containers.engine import connect_to_engine
from chaosctl.services.servers.system import load_system
from chaosctl.support.errors import MissingRequirement

WHAT = "correct shop: time under Compose, divided by that on this machine's programs"
MAX_RATIO = 1.5

CORRECT_VARIANT = ("--set=system.environment.BUG=none", "--set=system.environment.COMPOSE_PROFILES=outbox")
CACHE_IMAGE = "chaosctl-benchmark"


def measure(size: Size) -> Iterator[Row]:
    if why_not := _why_not_measured(size):
        yield Row(WHAT, None, note=why_not)
        return

    subprocess.run(["docker", "build", "--quiet", f"--tag={CACHE_IMAGE}", SHOP], capture_output=True, check=True)
    try:
        on_host_s = _time_until_pass("outbox.toml")
        in_compose_s = _time_until_pass("compose.toml", *CORRECT_VARIANT)
    finally:
        subprocess.run(["docker", "rmi", CACHE_IMAGE], capture_output=True, check=True)
    ratio = in_compose_s / on_host_s if math.isfinite(on_host_s) else math.inf
    yield Row(WHAT, ratio, at_most=MAX_RATIO, note=f"{in_compose_s:.0f} s and {on_host_s:.0f} s")


def _why_not_measured(size: Size) -> str | None:
    if size is Size.TINY:
        return "even one trial needs many seconds"
    try:
        connect_to_engine().close()
    except MissingRequirement as missing:
        return str(missing)
    return load_system("postgresql").install_command() or load_system("redis").install_command()


def _time_until_pass(file: str, *options: str) -> float:
    """Return the seconds of a search. One that does not pass counts as infinitely slow."""
    started_s = time.monotonic()
    search = explore(SHOP / file, *options)
    return time.monotonic() - started_s if search.verdict == "pass" else math.inf
