"""Random small histories for every model, and a brute-force checker as the reference.

A model is the sequential specification of a data type. A history is a list of steps: operations with the positions
at which they were invoked and returned. Answers are drawn at random too, from so few values that many histories are
linearizable by chance.
"""

from random import Random

from chaosctl.checkers.linearizable_models import (
    IMPOSSIBLE,
    KeyValue,
    Log,
    Model,
    MultiRegister,
    Mutex,
    OwnerAwareMutex,
    Queue,
    ReentrantMutex,
    Register,
    Set,
)
from chaosctl.checkers.linearizable_plan import Step

Drawn = tuple[str, object]
"""The name of an operation, and its argument or answer."""

TEXTS = ("", "x", "y", "xy", "yx", "xx")
LISTS = ((), (1,), (2,), (1, 2), (2, 1))


def _register(random: Random) -> Drawn:
    f = random.choice(("read", "read", "write", "write", "cas"))
    values = {
        "read": random.choice((None, 0, 1, 2)),
        "write": random.randrange(3),
        "cas": (random.randrange(3), random.randrange(3)),
    }
    return f, values[f]


def _unique(random: Random) -> Drawn:
    """Draw from more values and write less often, so that many histories write no value twice."""
    f = random.choice(("read", "read", "read", "write", "write", "cas"))
    seen = random.choice((None, 1, 2, 3, 4))
    written = random.randrange(1, 5)
    values = {"read": seen, "write": written, "cas": (seen, written)}
    return f, values[f]


def _store(random: Random) -> Drawn:
    f = random.choice(("get", "get", "put", "append", "append"))
    return f, random.choice({"get": TEXTS, "put": ("", "x"), "append": ("x", "y")}[f])


def _mutex(random: Random) -> Drawn:
    return random.choice(("acquire", "release")), None


def _owned(random: Random) -> Drawn:
    return random.choice(("acquire", "release")), (random.choice(("a", "b", None)), random.choice((None, 1, 2)))


def _queue(random: Random) -> Drawn:
    f = random.choice(("enqueue", "dequeue"))
    return f, random.choice((1, 2)) if f == "enqueue" else random.choice((None, 1, 2))


def _set(random: Random) -> Drawn:
    f = random.choice(("add", "add", "remove", "read", "read"))
    return f, random.choice(LISTS) if f == "read" else random.choice((1, 2))


def _log(random: Random) -> Drawn:
    f = random.choice(("append", "read"))
    return f, random.choice(LISTS) if f == "read" else random.choice((1, 2))


def _txn(random: Random) -> Drawn:
    parts = (("r", "a", 1), ("r", "b", None), ("w", "a", 1), ("w", "b", 2))
    length = random.choice((1, 2))
    return "txn", tuple(random.choice(parts) for _ in range(length))


GENERATORS = {
    "register": (Register(), _register),
    "unique-register": (Register(), _unique),
    "kv": (KeyValue(""), _store),
    "mutex": (Mutex(), _mutex),
    "owner-aware-mutex": (OwnerAwareMutex(), _owned),
    "reentrant-mutex": (ReentrantMutex(), _owned),
    "queue": (Queue(), _queue),
    "set": (Set(), _set),
    "log": (Log(), _log),
    "multi-register": (MultiRegister(), _txn),
}
"""By name, a model and a function that returns a random operation for it."""


def history(name: str, random: Random, max_steps: int = 7) -> list[Step]:
    """Return random overlapping operations. A quarter of the updates are indeterminate."""
    model, draw = GENERATORS[name]
    spans = _random_spans(random.randint(2, max_steps), random)

    steps = []
    for number, (invoked, returned) in enumerate(spans):
        f, value = draw(random)
        is_indeterminate = f not in model.reads and random.random() < 0.25
        if is_indeterminate and f in model.answers:
            value = model.without_answer(value)
        steps.append(Step(number, f, value, invoked, None if is_indeterminate else returned))
    return sorted(steps, key=lambda step: step.invoked)


def model_of(name: str) -> Model:
    model, _draw = GENERATORS[name]
    return model


def _random_spans(count: int, random: Random) -> list[tuple[int, int]]:
    """Return the positions (invoked, returned) of `count` operations. [(0, 2), (1, 3)] are two that overlap."""
    spans = []
    for _ in range(count):
        begin = random.random() * count
        length = random.expovariate(random.choice((0.3, 1, 3)))
        spans.append((begin, begin + length))

    times = sorted(time for span in spans for time in span)
    return [(times.index(begin), times.index(end)) for begin, end in spans]


def is_linearizable(steps: list[Step], model: Model) -> bool:
    """Try every order, and every choice of the operations that may not have happened."""
    return _has_valid_order(steps, model, model.initial)


def _has_valid_order(remaining: list[Step], model: Model, state: object) -> bool:
    first_return = min((step.returned for step in remaining if step.returned is not None), default=None)
    if first_return is None:
        return True  # Only indeterminate operations remain, and they may be left out.
    for index, step in enumerate(remaining):
        if step.invoked > first_return:
            break
        after = model.apply(state, step.f, step.value)
        if after is not IMPOSSIBLE and _has_valid_order(remaining[:index] + remaining[index + 1 :], model, after):
            return True
    return False


def describe(steps: list[Step]) -> str:
    """Return a history as a failing test shows it."""
    ends = ["" if step.returned is None else step.returned for step in steps]
    return "; ".join(f"{step.invoked}-{end} {step.f} {step.value}" for end, step in zip(ends, steps, strict=True))
