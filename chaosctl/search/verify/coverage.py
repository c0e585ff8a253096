"""Remembers where a random walk has seen a node do something rare, so that later walks can go on from there.

A deep bug needs several unlikely things in a row. An acceptor first goes back to a lower ballot, and only a further
proposal turns that into two chosen values. Walks that start from the first thing need luck only for the second. This is
coverage-guided fuzzing, which favors rare paths as in M. Böhme et al., "Coverage-based Greybox Fuzzing as Markov
Chain" (2016).

A *behavior* is one of two things, neither of which needs any knowledge of the protocol:

    a kind of step with the kinds of its output      "accept" arrived during a sync, and the node sent "accepted"
    how an output differs from the last such one     the event "accepted" had a lower ballot, and another value
"""

from collections import Counter
from collections.abc import Hashable, Iterator
from random import Random
from typing import Any, NamedTuple

from chaosctl.analysis.history.files.search_documents import Step
from chaosctl.runner.cluster.router import decode_object

MAX_BEHAVIORS = 5_000
MAX_PREFIX_STEPS = 200
PREFIXES_PER_BEHAVIOR = 4

ID_FIELDS = ("msg_id", "in_reply_to")


class Prefix(NamedTuple):
    """The beginning of a walk, and how much of each bound it has used."""

    seed: int
    steps: list[Step]
    used: Counter[str]


class Coverage:
    """How often walks have shown each behavior, and the shortest ways to it."""

    def __init__(self) -> None:
        self._counts: Counter[Hashable] = Counter()
        self._prefixes: dict[Hashable, list[Prefix]] = {}

    def note(self, behavior: Hashable, walk: Prefix) -> None:
        """Count a behavior that the last step of this walk has shown. The walk is copied if it is worth keeping."""
        if len(walk.steps) > MAX_PREFIX_STEPS or (behavior not in self._counts and len(self._counts) == MAX_BEHAVIORS):
            return
        self._counts[behavior] += 1
        prefixes = self._prefixes.setdefault(behavior, [])
        if len(prefixes) < PREFIXES_PER_BEHAVIOR or len(walk.steps) < len(prefixes[-1].steps):
            prefixes[PREFIXES_PER_BEHAVIOR - 1 :] = [Prefix(walk.seed, walk.steps.copy(), walk.used.copy())]
            prefixes.sort(key=lambda prefix: len(prefix.steps))

    def choose(self, random: Random) -> Prefix:
        """Return where the next walk begins: at a rare behavior or, one time in three, with new nodes."""
        if not self._counts or random.randrange(3) == 0:
            return Prefix(random.getrandbits(16), [], Counter())
        (behavior,) = random.choices(list(self._counts), [1 / count for count in self._counts.values()])
        self._counts[behavior] += 1
        return random.choice(self._prefixes[behavior])


class BehaviorReader:
    """Tells the behaviors in the steps of one run."""

    def __init__(self) -> None:
        self._last_fields: dict[tuple[str, Hashable], dict[str, Any]] = {}

    def read(self, step: Step, bodies: list[bytes], *, was_syncing: bool) -> Iterator[Hashable]:
        """Yield the behaviors of a step, given the bodies of the messages and events that its node wrote."""
        kinds = set()
        for body in map(decode_object, bodies):
            is_event = body["type"] == "event"
            kind = body["type"], str(body.get("event")) if is_event else ""
            if kind in kinds:  # Such as the further copies of a broadcast.
                continue
            kinds.add(kind)
            fields = body.get("fields", {}) if is_event else body
            if last := self._last_fields.get((step.node, kind)):
                yield kind, *(_change(last.get(name), fields[name]) for name in fields if name not in ID_FIELDS)
            self._last_fields[step.node, kind] = fields
        yield step.kind, step.name, was_syncing, frozenset(kinds)


def _change(before: Any, now: Any) -> str:
    """Return whether a field is the same, has fallen, or is different in any other way."""
    if before == now:
        return "same"
    try:
        return "lower" if isinstance(now, int | list) and now < before else "other"
    except TypeError:
        return "other"
