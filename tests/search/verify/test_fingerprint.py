"""Wherever a node keeps its state, the exhaustive search sees it or says that it cannot."""

import gc
import platform
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.search.verify.conftest import verify, work, write_toy

DEFINITIONS = """
FIRST, SECOND, THIRD, LAST = object(), object(), object(), object()
NEXT = {FIRST: SECOND, SECOND: THIRD, THIRD: LAST}
PHASES = [object() for _ in range(4)]
TICKS = contextvars.ContextVar("ticks", default=0)

def counter():
    count = 0
    def tick(step):
        nonlocal count
        count += step
        return count
    return tick

@dataclasses.dataclass(slots=True)
class Slots:
    count: int = 0

class Lazy:
    @functools.cached_property
    def items(self):
        return []

@contextlib.asynccontextmanager
async def after_three_timers(role):
    for _ in [1, 1, 1]:
        await role.sleep(1)
    yield

def each_of(items):
    yield from items

async def hold(role, lock):
    async with lock:
        await role.sleep(1)

async def set_later(role, signal):
    await role.sleep(1)
    signal.set()
"""


def loop(first, condition, change):
    return f"{first}\nwhile {condition}:\n    await self.sleep(1)\n    {change}"


THREE_TIMERS = {
    "iterator": "for _ in [1, 1, 1]: await self.sleep(1)",
    "generator": "for _ in (1 for _ in 'aaa'): await self.sleep(1)",
    "yield-from": "x = each_of((1, 1, 1))\nwhile next(x, 0): await self.sleep(1)",
    "stored-generator": "x = (1 for _ in b'aaa')\nwhile next(x, 0): await self.sleep(1)",
    "long-loop": "for _ in 'aaa':\n    await self.sleep(1)" + "\n    str(self.peer)" * 50,
    "wait-in-a-handler": "for _ in 'aaa':\n    try: 1 / 0\n    except ZeroDivisionError: await self.sleep(1)",
    "zip": "for _ in zip('aaa', dict(a=1, b=1, c=1).values()): await self.sleep(1)",
    "comprehension": "[await self.sleep(1) for _ in 'aaa']",
    "closure": loop("tick = counter()", "tick(0) < 3", "tick(1)"),
    "slots": loop("x = Slots()", "x.count < 3", "x.count += 1"),
    "cached-property": loop("x = Lazy()", "len(x.items) < 3", "x.items.append(1)"),
    "ordered-dict": loop("x = collections.OrderedDict.fromkeys('abcd')", "[*x][0] < 'd'", "x.move_to_end([*x][0])"),
    "uuid": loop("x = uuid.UUID(int=0)", "x.int < 3", "x = uuid.UUID(int=x.int + 1)"),
    "context-variable": loop("", "TICKS.get() < 3", "TICKS.set(TICKS.get() + 1)"),
    "sentinel": loop("x = FIRST", "x is not LAST", "x = NEXT[x]"),
    "sentinel-in-a-list": loop("x = PHASES[0]", "x is not PHASES[3]", "x = PHASES[PHASES.index(x) + 1]"),
    "store": loop("", "self.store.get('x', int, 0) < 3", "self.store.put('x', self.store.get('x', int, 0) + 1)"),
    "context-manager": "async with after_three_timers(self): pass",
    "timeout": "for _ in 'aaa':\n    with self.timeout(1): await self.signal().wait()",
    "signal": "for _ in 'aaa':\n    x = self.signal()\n    self.spawn(set_later, self, x)\n    await x.wait()",
    "lock": "x = self.lock()\nself.spawn(hold, self, x)\nfor _ in 'aa': await hold(self, x)",
}


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 3))
@pytest.mark.parametrize("place", THREE_TIMERS)
def test_violation_after_three_timers_is_found_with_exactly_that_bound(place):
    write_toy(work(f"{THREE_TIMERS[place]}\nself.violate()"), DEFINITIONS)

    too_few, enough = verify("timers = 2"), verify("timers = 3")

    assert (too_few["verdict"], enough["verdict"]) == ("pass", "fail"), enough["why"]
    assert len(enough["counterexample"]["steps"]) == 3


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("definitions", "ticks", "place"),
    [
        ("TICKS = []", "TICKS", "TICKS in .*toy.py"),
        ("class Shared:\n    ticks = []", "Shared.ticks", "Shared.ticks"),
        ("def ticks(kept=[]):\n    return kept", "ticks()", "ticks in .*toy.py"),
        ("import toy_helper", "toy_helper.TICKS", "TICKS in .*toy_helper.py"),
    ],
    ids=["module", "class", "default", "imported"],
)
def test_shared_variable_is_named_and_not_blamed(definitions, ticks, place):
    """On real processes, each list has one item."""
    Path("toy_helper.py").write_text("TICKS = []")
    write_toy(work(f"await self.sleep(1)\n{ticks}.append(1)\nif len({ticks}) > 1: self.violate()"), definitions)

    result = verify("timers = 1")

    assert (result["verdict"], result["finished"]) == ("unknown", [])
    assert re.search(place, result["why"])


@pytest.mark.rows(quick=3)
@pytest.mark.parametrize(("variable", "place"), [("self.log", "Toy.log holds"), ("log", "Toy.work (line ")])
@pytest.mark.parametrize(("value", "kind"), [("io.StringIO()", "StringIO"), ("functools.cache(lambda: [])", "cache")])
def test_unreadable_object_is_named(variable, place, value, kind):
    write_toy(work(f"{variable} = [{value}]\nawait self.sleep(1)"))

    result = verify("timers = 1")

    assert result["verdict"] == "unknown"
    assert place in result["why"]
    assert kind in result["why"]


def test_python_that_hides_the_position_of_a_loop_is_named_and_never_passes(monkeypatch):
    def without_iterators(owner, get_referents=gc.get_referents):
        return [part for part in get_referents(owner) if not isinstance(part, Iterator)]

    monkeypatch.setattr("gc.get_referents", without_iterators)
    monkeypatch.setattr("chaosctl.search.verify.loop_turns.HAS_HIDDEN_POSITIONS", False)
    write_toy(work("await self.sleep(1)"))

    result = verify("timers = 1")

    assert (result["verdict"], result["finished"]) == ("unknown", [])
    assert platform.python_version() in result["why"]


def test_audit_notices_state_in_a_library(monkeypatch):
    monkeypatch.setattr("io.ticks", 0, raising=False)
    write_toy(work(loop("io.ticks = 0", "io.ticks < 3", "io.ticks += 1") + "\nself.violate()"))

    result = verify("timers = 3")

    assert result["verdict"] == "unknown"
    assert "n2 reacted to the timer in Toy.work in two ways" in result["why"]


@pytest.mark.thorough
def test_cache_of_a_pure_function_is_no_state():
    definitions = "@functools.cache\ndef double(number):\n    return 2 * number"
    write_toy(work("self.double = double\nfor number in range(3): await self.sleep(self.double(number))"), definitions)

    assert verify("timers = 3")["verdict"] == "pass"


# n1 sends 0, 8 and then 1. n2 handles the first two with `take`, in either order, and the last one with `look`.
IN_EITHER_ORDER = """
async def start(self):
    await super().start()
    self.items, self.last_id = set(), -1
    if self.node_id == "n1":
        for number in (0, 8, 1):
            await self.send("n2", Ping(number=number))

async def on_ping(self, ping: Ping):
    if ping.number != 1:
        {take}
    elif {look}:
        self.violate()
"""
REMOVES_THE_ZERO = "self.items.add(ping.number); self.last_id += 1; self.items -= {0} if self.last_id else set()"


@pytest.mark.thorough
@pytest.mark.parametrize("order", ["[0, 8]", "[8, 0]"])
@pytest.mark.parametrize(
    ("take", "listed"),
    [
        ("self.items.add(ping.number)", "list(self.items)"),
        ("self.items = frozenset([*self.items, ping.number])", "list(self.items)"),
        (REMOVES_THE_ZERO, "self.last_id == 1 and (self.items.add(0) or list(self.items))"),
    ],
    ids=["set", "frozenset", "after-a-removal"],
)
def test_each_order_of_a_set_is_a_state(take, listed, order):
    """0 and 8 want the same slot of a small set, so whichever comes first gets it."""
    write_toy(IN_EITHER_ORDER.format(take=take, look=f"({listed}) == {order}"))

    assert verify("timers = 0")["verdict"] == "fail"


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    "take",
    [
        "self.last_id = max(self.last_id, ping.msg_id)",
        "self.items.add(ping.msg_id)",
        "with contextlib.suppress(Exception): self.items.add(f'{ping.msg_id}')",
    ],
)
def test_use_of_a_msg_id_is_named_with_its_line(take):
    write_toy(IN_EITHER_ORDER.format(take=take, look="False"))

    result = verify("timers = 0")

    assert result["verdict"] == "unknown"
    assert re.match(r"Toy.on_ping \(line \d+\) uses the msg_id", result["why"])


@pytest.mark.thorough
def test_a_role_may_store_and_answer_a_message_without_using_its_id():
    take = "self.store.put('last', ping); ping.in_reply_to is None and await self.reply(ping, Ping(number=1))"
    write_toy(IN_EITHER_ORDER.format(take=take, look="False"))

    assert verify("timers = 0")["verdict"] == "pass"


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(("seconds", "verdict"), [(1.5, "fail"), (2.5, "pass")])
def test_the_first_reading_of_a_clock_includes_the_sleeps_before_it(seconds, verdict):
    write_toy(work(f"await self.sleep(1)\nawait self.sleep(1)\nif {seconds} < self.now() < 100: self.violate()"))

    assert verify("timers = 2")["verdict"] == verdict


@pytest.mark.thorough
def test_a_list_in_the_options_is_a_state_of_its_node():
    definitions = "from chaosctl import Options\nclass Own(Options, frozen=True):\n    ticks: list[int] = []"
    body = loop("", "len(self.options.ticks) < 3", "self.options.ticks.append(1)")
    write_toy(work(f"{body}\nself.violate()"), definitions, declared="options=Own")

    assert (verify("timers = 2")["verdict"], verify("timers = 3")["verdict"]) == ("pass", "fail")
