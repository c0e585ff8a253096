"""How many messages does a simulation carry per CPU second, against its version on trio and against other simulators?

The swarm's seeds include their planning and their checks. They are drawn by each version's own code, so they need not
have the same faults. `pings/` has the protocol for the other simulators. Both sides of a comparison run at the same
time on one CPU, so whatever slows that CPU slows both.
"""

from collections.abc import Iterator
from importlib.metadata import version
from importlib.util import find_spec

from benchmarks.rows import Row, Size
from benchmarks.side_by_side import ROOT, Cost, checkout_of, finish, start

COMMIT_ON_TRIO = "f83a86b6"
SWARM_GOALS = {"raft": 2.0, "multi-paxos": 2.0, "two-phase-commit": 1.5}
PEER_GOALS = {"simloop": 1.0, "simpy": None}
SEEDS = {Size.NORMAL: 60, Size.LONG: 600}
PING_S = {Size.TINY: 0.2, Size.NORMAL: 60, Size.LONG: 600}

SWARM_PROGRAM = """
from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.search_runs import simulate_drawn
from chaosctl.search.seed_job import SeedJob, plan_of

text = dump(load(f'system.pattern = "{sys.argv[1]}"', catalogue()))

def run(seed):
    return simulate_drawn(plan_of(SeedJob(text, seed, swarm=True))).recording.events[-1].after_message

run(0)
started_s = time.process_time()
messages = sum(map(run, range(int(sys.argv[2]))))
print(time.process_time() - started_s, messages)
"""

PING_PROGRAM = """
from importlib import import_module

run = import_module(f"benchmarks.pings.in_{sys.argv[1]}").run
run(0.2)
started_s = time.process_time()
messages = run(float(sys.argv[2]))
print(time.process_time() - started_s, messages)
"""


def measure(size: Size) -> Iterator[Row]:
    if size is not Size.TINY:
        yield from _swarms(SEEDS[size])
    for peer, goal in PEER_GOALS.items():
        what = f"pings: against {peer}"
        if find_spec(peer) is None:
            yield Row(what, None, note=f"{peer} is not installed")
            continue
        ours, theirs = finish([start(PING_PROGRAM, ROOT, name, PING_S[size]) for name in ("chaosctl", peer)])
        yield _compare(what, ours, theirs, f"{peer} {version(peer)}", goal)


def _swarms(seeds: int) -> Iterator[Row]:
    with checkout_of(COMMIT_ON_TRIO) as earlier:
        if earlier is None:
            yield Row("swarms: against trio", None, note=f"this checkout lacks the commit {COMMIT_ON_TRIO}")
            return
        for pattern, goal in SWARM_GOALS.items():
            now, before = finish([start(SWARM_PROGRAM, folder, pattern, seeds) for folder in (ROOT, earlier)])
            yield _compare(f"swarm of {pattern}: against trio", now, before, f"at {COMMIT_ON_TRIO}", goal)


def _compare(what: str, ours: Cost, theirs: Cost, their_name: str, goal: float | None) -> Row:
    note = f"{1 / ours.per_message_s:,.0f} per CPU second; {their_name}: {1 / theirs.per_message_s:,.0f}"
    return Row(what, theirs.per_message_s / ours.per_message_s, "times", at_least=goal, note=note)
