"""Toy protocols, and a search without any reduction to compare the model checker with."""

import tomllib
from collections import Counter
from itertools import count

from msgspec.structs import replace

from chaosctl.recording.events import node_events
from chaosctl.recording.files.search_documents import Step
from chaosctl.search.verify.live import LiveRun
from tests.search.verify.conftest import search_of

SEEN = set()
"""The histories that a search has judged. A check in a generated file adds them, for comparison with brute force."""

# n1 adds up pings in silence, and stores the sum after a timer. n2 answers a sum without any change.
ADDER = """
async def start(self):
    self.total = self.store.get("total", int, 0)
    self.emit("saw", what=f"loaded {self.total}")
    if self.node_id == "n1":
        self.spawn(self.save)
    else:
        await self.send("n1", Ping(number=1))

async def save(self):
    await self.sleep(1)
    self.store.put("total", self.total)
    self.emit("saw", what=f"stored {self.total}", durable=True)
    await self.send("n2", Ping(number=self.total))
    await self.store.sync()
    self.emit("saw", what=f"has {self.total}")

async def on_ping(self, ping: Ping):
    if self.node_id == "n1":
        self.total += ping.number
        if self.total > 10:
            self.emit("saw", what=f"reached {self.total}")
    elif ping.number:
        await self.send("n1", Ping(number=10))
    else:
        self.emit("saw", what="nothing")
"""

# What a node does is drawn once for each of its three states and each input.
GENERATED = """
async def start(self):
    self.peer = "n2" if self.node_id == "n1" else "n1"
    self.state = self.store.get("state", int, 0)
    self.spawn(self.work)
    await self.send(self.peer, Ping(number=self.state))

async def work(self):
    await self.sleep(1)
    await self.act("timer")

async def on_ping(self, ping: Ping):
    await self.act(ping.number)

async def act(self, cause):
    for draw in hashlib.sha256(f"{SEED} {self.node_id} {self.state} {cause}".encode()).digest()[:2]:
        if draw % 4 == 0:
            self.state = draw % 3
        elif draw % 4 == 1:
            await self.send(self.peer, Ping(number=draw % 3))
        elif draw % 4 == 2:
            self.emit("saw", what=f"{cause} in {self.state}")
        else:
            self.store.put("state", draw % 3)
            await self.store.sync()
"""


def history_of(recording):
    return tuple((row.node, row.fields["what"]) for row in node_events(recording, "saw"))


def histories_of_brute_force(bounds, history_of=history_of):
    """Play every sequence of steps within the bounds on new live nodes, and never compare two states."""
    scope = search_of(bounds).scope
    histories = {()}  # The search gives a check no events until it has asked for them.

    def play(steps):
        with LiveRun(scope, 0) as run:
            for step in steps:
                run.take(step)
            choices = {replace(message.step, nth=0) for message in run.messages}
            if scope.has_ordered_links:
                choices = {
                    message.step
                    for message in filter(run.may_arrive, run.messages)
                    if not message.arrivals or scope.may_duplicate(message.step.sender)
                }
            for node, machine in run.machines.items():
                choices |= {Step(node, "crash"), *(Step(node, "timer", name) for name, _ in machine.timers())}
                choices |= {Step(node, "sync")} if machine.is_syncing else set()
        return run, choices

    def visit(steps, left, delivered):
        run, choices = play(steps)
        has_left_a_sync = bool(steps) and run.steps[-1].syncs is not None
        if has_left_a_sync:
            take(Step(steps[-1].node, "crash"), steps, left, delivered)
        if not has_left_a_sync or left["slow_syncs"]:
            histories.add(history_of(run.log.finish()))
            for step in choices:
                take(step, steps, left - Counter(slow_syncs=has_left_a_sync), delivered)
        return has_left_a_sync

    def take(step, steps, left, delivered):
        cost = Counter(timers=step.kind == "timer", crashes=step.kind == "crash", duplicates=step in delivered)
        if step.kind == "message":
            delivered = delivered | {step}
        elif step.kind == "crash":
            delivered = {each for each in delivered if each.node != step.node}
        for syncs in count():
            if not (cost <= left and visit([*steps, replace(step, syncs=syncs)], left - cost, delivered)):
                break
        if cost + Counter(crashes=1) <= left:
            for cut_off in cuts_of(step, steps):
                take(Step(step.node, "crash"), [*steps, cut_off], left - cost, delivered)

    def cuts_of(step, steps):
        """Return the step with a crash at each point that it passes."""
        before, after = (Counter(play(each)[0].machines[step.node].node.passes) for each in (steps, [*steps, step]))
        passes = after if step.kind == "crash" else after - before
        return [replace(step, crash_at=point, crash_pass=nth + 1) for point in passes for nth in range(passes[point])]

    visit([], Counter(tomllib.loads(bounds.replace(", ", "\n"))), set())
    return histories
