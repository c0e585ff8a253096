"""A `clock` fault steps the wall clock of all processes of its target, of no others, and only while it lasts."""

import sys
import time
from collections import defaultdict
from itertools import groupby
from pathlib import Path

import pytest

from chaosctl.analysis.facts.run.node_lifetimes import downtimes_of
from chaosctl.cli.running import run_one
from chaosctl.runner.planning import load_plan
from chaosctl.services.clock.vdso import can_patch
from chaosctl.support.errors import MissingRequirement
from chaosctl.support.units import NS_PER_S
from tests import machine

pytestmark = [pytest.mark.processes, pytest.mark.skipif(not can_patch(), reason="needs Linux on x86-64")]

OFFSET_S = 3600.5
CLOCK = f'kind = "clock", offset = "{OFFSET_S}s"'


def run(*faults):
    file = Path("clock.toml").absolute()
    file.write_text(f"""duration = "5s"
grace = "1s"
faults = [{", ".join(f"{{ {fault} }}" for fault in faults)}]
[system.service]
start = ["{sys.executable}", "{Path(__file__).with_name("clock_reader.py")}", "{{port:80}}", "{{name}}.log"]
ready = "http://{{listen:80}}"
leader = {{ get = "/{{name}}.leads" }}
""")
    Path("n1.leads").touch()
    return run_one(load_plan(file, seed=1, overrides=[], simulate=False), Path("results"), simulate=False)


def offsets_seen(node):
    """Return the offsets in their order, by the way of reading."""
    true_s = time.time() - time.monotonic()
    seen = defaultdict(list)
    for way, low, high in map(str.split, Path(f"{node}.log").read_text().splitlines()):
        error_s = 1.1 if way == "time" else 0.1
        (offset,) = (each for each in (0, OFFSET_S) if float(low) - error_s < true_s + each < float(high) + error_s)
        seen[way].append(offset)
    return {way: [offset for offset, _ in groupby(offsets)] for way, offsets in seen.items()}


@pytest.mark.conformance
def test_a_step_reaches_children_and_restarts_and_counts_only_at_a_running_node():
    finished = run(
        f'name = "running", {CLOCK}, target = "n2", at = "500ms", duration = "4s"',
        'kind = "crash", target = "n2", at = "1s", duration = "10ms"',
        'kind = "crash", target = "n3", at = "1s", duration = "1s"',
        f'name = "down", {CLOCK}, target = "n3", at = "1.2s", duration = "500ms"',
        'kind = "pause", target = "n1", at = "1s", duration = "2s"',
        f'name = "paused", {CLOCK}, target = "n1", at = "1.5s", duration = "500ms"',
    )
    if downtimes_of(finished.recording)["n2"][-1].ready_ns > 4 * NS_PER_S:
        assert machine.was_busy()
        pytest.skip("the machine was too busy to restart n2 during the fault")
    stepped = offsets_seen("n2")
    assert stepped.pop("start") == [0, OFFSET_S]
    assert stepped == {way: [0, OFFSET_S, 0] for way in ("fork", "exec", "time", "gettimeofday", "syscall", "wait")}
    assert all(offsets == [0] for node in ("n1", "n3") for offsets in offsets_seen(node).values())

    assert finished.verdict.verdict == "unknown"
    assert {why.split('"')[1] for why in finished.verdict.reasons if "had no effect" in why} == {"down", "paused"}


def test_another_processor_is_refused_with_the_reason(monkeypatch):
    monkeypatch.setattr("platform.machine", lambda: "aarch64")
    with pytest.raises(MissingRequirement, match="x86-64"):
        run(f'{CLOCK}, target = "n1", at = "1s"')
