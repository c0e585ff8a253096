"""Resolves the target of a fault: names of nodes, roles and services, and words such as `leader` or `random`.

Random choices use `control.random` and lists in a fixed order, so the same seed selects the same nodes.
"""

from collections.abc import Callable, Collection, Iterable, Sequence

from chaosctl.errors import BadInput
from chaosctl.experiment.model import is_client
from chaosctl.experiment.scope import CHOICES, LEADERS, SERVICES
from chaosctl.faults.control import Control

WORDS = (*LEADERS, *CHOICES, "rest")
"""Targets that are not the name of a node, role or service."""

LEADER_WORDS = frozenset(LEADERS)
"""The words whose meaning changes during a run."""

Target = str | Sequence[str]
"""One name or word, or a list of them."""


def resolve(target: Target, control: Control, taken: Collection[str] = ()) -> list[str]:
    """Return the nodes that a target currently stands for, sorted by `in_order`. The list may be empty.

    `random`, `minority`, `majority` and `rest` avoid the nodes in `taken` and those of earlier entries of the target.
    Raises BadInput for an unknown name.
    """
    chosen: set[str] = set()
    for word in words_of(target):
        chosen |= set(_resolve_word(word, control, {*taken, *chosen}))
    return in_order(chosen, control)


def resolve_groups(groups: Iterable[Sequence[str]], control: Control) -> list[list[str]]:
    """Resolve the groups of a partition. The remaining nodes form a last group, and empty groups are dropped."""
    resolved: list[list[str]] = []
    named: set[str] = set()
    for group in groups:
        nodes = resolve(group, control, taken=named)
        resolved.append(nodes)
        named.update(nodes)
    resolved.append([node for node in control.nodes if node not in named])
    return [group for group in resolved if group]


def resolve_ends(target: Target, control: Control) -> frozenset[str]:
    """Resolve a `from` or `to`. Names of clients and services pass through unchanged."""
    words = words_of(target)
    node_words = [word for word in words if word in (*control.nodes, *control.placement, *WORDS)]
    other_names = [word for word in words if word not in node_words]
    return frozenset(resolve(node_words, control) + other_names)


def words_of(target: Target | None) -> list[str]:
    """Return the target's names and words as a list."""
    if target is None:
        return []
    return [target] if isinstance(target, str) else list(target)


def is_among(name: str, ends: frozenset[str]) -> bool:
    """Return whether a sender or receiver is one of these ends. The word `clients` stands for every client."""
    return name in ends or ("clients" in ends and is_client(name))


def is_leader_missing(target: Target | None, control: Control) -> bool:
    """Return whether the target asks for a leader while there is none."""
    return not LEADER_WORDS.isdisjoint(words_of(target)) and not control.leaders()


def in_order(nodes: Collection[str], control: Control) -> list[str]:
    """Return the nodes in the order in which the experiment names them, then servers and services."""
    return [node for node in (*control.nodes, *control.servers, *SERVICES) if node in nodes]


def matcher(name: str | None, control: Control) -> Callable[[str], bool]:
    """Return a predicate for the senders or receivers that `name` stands for. None matches all.

    `name` is a node, client, service or role, or "clients", "all", "leader" or "leaders". Leaders are looked up on
    every call.
    """
    if name is None:
        return lambda _other: True
    if name == "clients":
        return is_client
    if is_single_name(name, control):
        return lambda other: other == name
    if name in LEADER_WORDS:
        return lambda other: other in _leaders(name, control)
    hosts = frozenset(control.nodes if name == "all" else control.placement[name])
    return lambda other: other in hosts


def is_single_name(name: str, control: Control) -> bool:
    """Return whether `name` is one specific node, client or service."""
    return name in control.nodes or name not in (*control.placement, *WORDS)


def _resolve_word(word: str, control: Control, taken: Collection[str]) -> Collection[str]:
    free = [node for node in control.nodes if node not in taken]
    if word in (*control.nodes, *control.servers, *SERVICES):
        return [word]
    if word in LEADER_WORDS:  # Takes precedence over a role that is also called "leader".
        return _leaders(word, control)
    if word in control.placement:
        return control.placement[word]
    if word in ("random", "minority", "majority"):
        return _sample(word, free, control)
    if word in ("all", "rest"):
        return control.nodes if word == "all" else free
    raise BadInput(f'unknown target "{word}". Valid: {", ".join(control.nodes)}.')


def _leaders(word: str, control: Control) -> list[str]:
    """Return the newest leader for "leader", and all nodes that claim to lead for "leaders"."""
    leaders = control.leaders()
    return leaders[:1] if word == "leader" else leaders


def _sample(word: str, free: list[str], control: Control) -> list[str]:
    """Choose from `free` at random: one node, running if possible, or a minority or majority of the cluster."""
    total = len(control.nodes)
    if word == "random":
        free = [node for node in control.live() if node in free] or free
        count = 1
    else:
        count = (total - 1) // 2 if word == "minority" else total // 2 + 1
    return control.random.sample(free, min(count, len(free)))
