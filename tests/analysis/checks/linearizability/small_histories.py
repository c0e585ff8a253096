"""Random small histories for every model, and a brute-force checker as the reference.

A model is the sequential specification of a data type. A history is a list of steps: operations with the positions
at which they were invoked and returned. Answers are drawn at random too, from so few values that many histories are
linearizable by chance.
"""

from random import Random

from chaosctl.analysis.checks.linearizability.models import (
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
from chaosctl.analysis.checks.linearizability.plan import ObjectOperation

DrawnOperation = tuple[str, object]
"""The name of an operation, and its argument or answer."""

INDETERMINATE_SHARE = 0.25
TEXTS = ("", "x", "y", "xy", "yx", "xx")
LISTS = ((), (1,), (2,), (1, 2), (2, 1))


# One function per model draws an operation. A name that is listed twice is twice as likely.


def _draw_register(random: Random) -> DrawnOperation:
    f = random.choice(("read", "read", "write", "write", "cas"))
    values = {
        "read": random.choice((None, 0, 1, 2)),
        "write": random.randrange(3),
        "cas": (random.randrange(3), random.randrange(3)),
    }
    return f, values[f]


def _draw_unique_register(random: Random) -> DrawnOperation:
    """Draw from more values and write less often, so that many histories write no value twice."""
    f = random.choice(("read", "read", "read", "write", "write", "cas"))
    old_value = random.choice((None, 1, 2, 3, 4))
    new_value = random.randrange(1, 5)
    values = {"read": old_value, "write": new_value, "cas": (old_value, new_value)}
    return f, values[f]


def _draw_store(random: Random) -> DrawnOperation:
    f = random.choice(("get", "get", "put", "append", "append"))
    return f, random.choice({"get": TEXTS, "put": ("", "x"), "append": ("x", "y")}[f])


def _draw_mutex(random: Random) -> DrawnOperation:
    return random.choice(("acquire", "release")), None


def _draw_owned_mutex(random: Random) -> DrawnOperation:
    return random.choice(("acquire", "release")), (random.choice(("a", "b", None)), random.choice((None, 1, 2)))


def _draw_queue(random: Random) -> DrawnOperation:
    f = random.choice(("enqueue", "dequeue"))
    return f, random.choice((1, 2)) if f == "enqueue" else random.choice((None, 1, 2))


def _draw_set(random: Random) -> DrawnOperation:
    f = random.choice(("add", "add", "remove", "read", "read"))
    return f, random.choice(LISTS) if f == "read" else random.choice((1, 2))


def _draw_log(random: Random) -> DrawnOperation:
    f = random.choice(("append", "read"))
    return f, random.choice(LISTS) if f == "read" else random.choice((1, 2))


def _draw_txn(random: Random) -> DrawnOperation:
    parts = (("r", "a", 1), ("r", "b", None), ("w", "a", 1), ("w", "b", 2))
    length = random.choice((1, 2))
    return "txn", tuple(random.choice(parts) for _ in range(length))


GENERATORS = {
    "register": (Register(), _draw_register),
    "unique-register": (Register(), _draw_unique_register),
    "kv": (KeyValue().starting_with(""), _draw_store),
    "mutex": (Mutex(), _draw_mutex),
    "owner-aware-mutex": (OwnerAwareMutex(), _draw_owned_mutex),
    "reentrant-mutex": (ReentrantMutex(), _draw_owned_mutex),
    "queue": (Queue(), _draw_queue),
    "set": (Set(), _draw_set),
    "log": (Log(), _draw_log),
    "multi-register": (MultiRegister(), _draw_txn),
}
"""By name, a model and a function that returns a random operation for it."""


def random_steps(name: str, random: Random, max_steps: int = 7) -> list[ObjectOperation]:
    """Return random overlapping operations. A quarter of the updates are indeterminate."""
    model, draw = GENERATORS[name]
    spans = _random_spans(random.randint(2, max_steps), random)

    steps = []
    for number, (invoked, returned) in enumerate(spans):
        f, value = draw(random)
        is_indeterminate = f not in model.reads and random.random() < INDETERMINATE_SHARE
        if is_indeterminate and f in model.result_operations:
            value = model.without_answer(value)
        steps.append(ObjectOperation(number, f, value, invoked, None if is_indeterminate else returned))
    return sorted(steps, key=lambda step: step.invocation_row)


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


def is_linearizable(steps: list[ObjectOperation], model: Model) -> bool:
    """Try every order, and every choice of the operations that may not have happened."""
    return _has_valid_order(steps, model, model.initial)


def _has_valid_order(remaining: list[ObjectOperation], model: Model, state: object) -> bool:
    first_return = min((step.return_row for step in remaining if step.return_row is not None), default=None)
    if first_return is None:
        return True  # Only indeterminate operations remain, and they may be left out.
    for index, step in enumerate(remaining):
        if step.invocation_row > first_return:
            break
        next_state = model.apply(state, step.f, step.value)
        if next_state is not IMPOSSIBLE and _has_valid_order(
            remaining[:index] + remaining[index + 1 :], model, next_state
        ):
            return True
    return False


def describe(steps: list[ObjectOperation]) -> str:
    """Return a history as a failing test shows it."""
    ends = ["" if step.return_row is None else step.return_row for step in steps]
    return "; ".join(
        f"{step.invocation_row}-{end} {step.f} {step.value}" for end, step in zip(ends, steps, strict=True)
    )
