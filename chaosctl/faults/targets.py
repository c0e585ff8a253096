"""Resolves the target of a fault to nodes, at the moment when the fault starts.

A target lists *single names*, roles, regions, and *keywords* such as `leader` and `random`. For example,
`["leader", "random"]` stands for the current leader and one other node. A single name stands for itself: a node, a
server, a client, or a Maelstrom service such as `lin-kv`. `{ random = "worker" }` draws one node of those that its
names stand for.

Most functions here resolve a target once. `name_matcher` is for triggers and message filters, which instead test each
sender or receiver as it comes.

Random choices use `control.random` and lists in a fixed order, so the same seed selects the same nodes.
"""

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from chaosctl.experiment.model import is_client
from chaosctl.experiment.targets import Target, TargetEntry, target_entries, target_names
from chaosctl.experiment.validation.scope import FOLLOWER, GENERIC_TARGETS, LEADER_TARGETS, MAELSTROM_SERVICES, STANDBY
from chaosctl.faults.control import Control
from chaosctl.node.pattern import majority
from chaosctl.support.errors import BadInput

TARGET_KEYWORDS = (*LEADER_TARGETS, FOLLOWER, STANDBY, *GENERIC_TARGETS, "rest")
"""The keywords that stand for nodes."""


def resolve_target(
    target: Target, control: Control, taken: Collection[str] = (), preferred: str | None = None
) -> list[str]:
    """Return the nodes that a target currently stands for, sorted by `sort_nodes`. The list may be empty.

    Random choices, `standby` and `rest` avoid the nodes in `taken` and those of the target's other entries. A random
    choice takes the `preferred` node if it can. Raises BadInput for an unknown name.
    """
    [nodes] = _resolve_together([target_entries(target)], control, taken, preferred)
    return nodes


def possible_targets(target: Target, control: Control, taken: Collection[str] = ()) -> list[str]:
    """Return all nodes that a target could stand for now, without making its random choices."""
    nodes: set[str] = set()
    for entry in target_entries(target):
        nodes.update(_choice_of(entry, control, taken).candidates)
    return sort_nodes(nodes, control)


def resolve_groups(groups: Sequence[Sequence[TargetEntry]], control: Control) -> list[list[str]]:
    """Resolve the groups of a partition. The remaining nodes form a last group, and empty groups are dropped.

    Clients are usually on the side of their node. A *client region* has clients but no serving node, so its name is
    put into a group like that of a node. If no group names it, `_side_of_other_clients` chooses its group.
    """
    resolved = _resolve_together(groups, control, taken=(), preferred=None)
    named: set[str] = set()
    for group, members in zip(groups, resolved, strict=True):
        members.extend(region for region in control.client_regions if region in group)
        named.update(members)
    resolved.append([node for node in control.nodes if node not in named])

    unnamed_regions = [region for region in control.client_regions if region not in named]
    resolved[_side_of_other_clients(groups, resolved, control)] += unnamed_regions
    return [group for group in resolved if group]


def _side_of_other_clients(groups: Sequence[Sequence[TargetEntry]], resolved: list[list[str]], control: Control) -> int:
    """Return the index of the group in `resolved` that gets the client regions which the file puts in no group.

    They join the remaining nodes: the group with "rest", or else the extra group at the end of `resolved`. If no node
    remains and the partition names no region, they join the largest group instead.
    """
    extra_group = len(groups)
    rest = next((index for index, group in enumerate(groups) if "rest" in group), extra_group)
    if resolved[rest] or any(named_regions(group, control) for group in groups):
        return rest
    # The partition only divides the nodes, and is not meant to cut off clients.
    return resolved.index(max(resolved, key=len))


def resolve_ends(target: Target, control: Control, taken: Collection[str] = ()) -> frozenset[str]:
    """Resolve the senders (`from`) or receivers (`to`) of a fault. Names that mean no node stay unchanged.

    The name of a region stays too, beside its nodes, because it also stands for the clients there.
    """
    node_names = (*control.nodes, *control.placement, *control.regions, *TARGET_KEYWORDS)
    entries = target_entries(target)
    other_names = [entry for entry in entries if isinstance(entry, str) and entry not in node_names]
    node_entries = [entry for entry in entries if entry not in other_names]
    return frozenset(resolve_target(node_entries, control, taken) + other_names + named_regions(target, control))


def resolve_both_ends(source: Target, dest: Target, control: Control) -> tuple[frozenset[str], frozenset[str]]:
    """Return the senders and the receivers of a fault, chosen so that they do not overlap if that is possible.

    No fault separates a node from itself, so `from = "random", to = "leader"` would do nothing if it drew the leader.
    Some ends must overlap, as with `from = "random", to = "all"`. An end is empty if no node is left for it.
    """
    senders = resolve_ends(source, control)
    receivers = resolve_ends(dest, control, taken=senders)
    if receivers and senders.isdisjoint(receivers):
        return senders, receivers

    # The senders took a node that the receivers need. So the receivers choose first.
    free_receivers = resolve_ends(dest, control)
    other_senders = resolve_ends(source, control, taken=free_receivers)
    if other_senders:
        return other_senders, free_receivers

    # Each end needs nodes of the other, so they overlap. That still leaves a link, unless both are the same one node.
    has_link = len(senders | free_receivers) > 1
    return senders, (free_receivers if has_link else frozenset())


def named_regions(target: Target | None, control: Control) -> list[str]:
    """Return the regions that a target names as a whole. The region in `{ random = "eu" }` does not count."""
    return [region for region in control.regions if region in target_entries(target)]


def is_among(name: str, ends: frozenset[str], control: Control) -> bool:
    """Return whether a sender or receiver is among `ends`.

    A client also counts if `ends` has the word "clients", or the client's region.
    """
    if name in ends:
        return True
    if not is_client(name):
        return False
    if "clients" in ends:
        return True
    home = control.home(name) if control.regions else None
    return any(home in (region, *nodes) for region, nodes in control.regions.items() if region in ends)


def asks_for_leader(target: Target | None, control: Control) -> bool:
    """Return whether the target has one of the keywords "leader", "leaders" and "follower"."""
    return any(name in LEADER_TARGETS or _means_follower(name, control) for name in target_names(target))


def is_leader_missing(target: Target | None, control: Control) -> bool:
    """Return whether the target asks for a leader while there is none."""
    return asks_for_leader(target, control) and not control.leaders()


def sort_nodes(nodes: Collection[str], control: Control) -> list[str]:
    """Return the nodes in the order in which the experiment names them, then servers and Maelstrom services."""
    return [node for node in _single_targets(control) if node in nodes]


def name_matcher(name: str | None, control: Control) -> Callable[[str], bool]:
    """Return a predicate for the senders or receivers that `name` stands for. None matches all.

    Leaders, followers and the standby are looked up on every call. Any other name is resolved now, so "random" keeps
    its choice.
    """
    if name is None:
        return lambda _other: True
    if asks_for_leader(name, control) or (name == STANDBY and control.failover_group):
        return lambda other: other in _choice_of(name, control, taken=()).candidates
    ends = resolve_ends(name, control)
    return lambda other: is_among(other, ends, control)


def is_single_name(name: str, control: Control) -> bool:
    """Return whether `name` stands for itself, unlike a role or a keyword."""
    return name in _single_targets(control) or is_client(name)


def _single_targets(control: Control) -> tuple[str, ...]:
    """Return all single names but those of clients, which cannot be a target."""
    return (*control.nodes, *control.servers, *MAELSTROM_SERVICES)


class _NodeChoice(NamedTuple):
    """What one entry of a target stands for."""

    candidates: Sequence[str]
    drawn_count: int | None = None
    """How many of the candidates it draws at random. None if it means all of them."""


def _resolve_together(
    groups: Sequence[Sequence[TargetEntry]], control: Control, taken: Collection[str], preferred: str | None
) -> list[list[str]]:
    """Return the nodes of each group. The entries choose in the order of `_turn`, and not in that of the file."""
    entries: list[tuple[TargetEntry, set[str]]] = []
    resolved: list[set[str]] = [set() for _ in groups]
    for group, members in sorted(zip(groups, resolved, strict=True), key=lambda pair: sorted(map(str, pair[0]))):
        entries += [(entry, members) for entry in group]

    taken = set(taken)
    for entry, members in sorted(entries, key=lambda pair: _turn(pair[0], control)):
        nodes = _choose(_choice_of(entry, control, taken), control, preferred)
        members.update(nodes)
        taken.update(nodes)
    return [sort_nodes(members, control) for members in resolved]


def _turn(entry: TargetEntry, control: Control) -> tuple[int, int, str]:
    """Return a sort key by which the entries with the least freedom choose first.

    In `["random", "leader"]`, the random entry could otherwise draw the leader, and the fault would hit only one node.
    """
    choice = _choice_of(entry, control, taken=())
    if entry == "rest":
        stage = 3
    elif choice.drawn_count is not None:
        stage = 2
    elif entry == STANDBY:
        stage = 1
    else:
        stage = 0
    return stage, len(choice.candidates), str(entry)


def _choose(choice: _NodeChoice, control: Control, preferred: str | None) -> Sequence[str]:
    if choice.drawn_count is None:
        return choice.candidates
    count = min(choice.drawn_count, len(choice.candidates))
    if count and preferred is not None and preferred in choice.candidates:
        others = [node for node in choice.candidates if node != preferred]
        return [preferred, *control.random.sample(others, count - 1)]
    return control.random.sample(choice.candidates, count)


def _choice_of(entry: TargetEntry, control: Control, taken: Collection[str]) -> _NodeChoice:
    if not isinstance(entry, str):
        return _one_node([node for node in possible_targets(entry.names, control, taken) if node not in taken], control)
    if entry in _single_targets(control):
        return _NodeChoice([entry])
    if entry in LEADER_TARGETS:  # Takes precedence over a role that is also called "leader".
        return _NodeChoice(_leaders(entry, control))
    if entry in (*control.placement, *control.regions):
        return _NodeChoice((control.placement | control.regions)[entry])
    if entry == "all":
        return _NodeChoice(control.nodes)
    if entry in _CHOOSERS:
        return _CHOOSERS[entry]([node for node in control.nodes if node not in taken], control)
    raise BadInput(f'unknown target "{entry}". Valid: {", ".join(control.nodes)}.')


def _leaders(keyword: str, control: Control) -> list[str]:
    """Return the newest leader for "leader", and all nodes that claim to lead for "leaders"."""
    leaders = control.leaders()
    return leaders[:1] if keyword == "leader" else leaders


def _means_follower(name: str, control: Control) -> bool:
    return name == FOLLOWER and name not in (*_single_targets(control), *control.placement)


def _followers(control: Control) -> list[str]:
    """Return the running nodes that do not claim to lead. Without a leader, there are none.

    Only the leader's closest peers count, so a standby is a follower and a worker is not. To find those peers, we
    take the other nodes of each of the leader's roles, of the failover group and of the voters, and choose the
    smallest of these groups that is not empty.
    """
    leaders = set(control.leaders())
    if not leaders:
        return []
    peers = [set(hosts) - leaders for hosts in control.placement.values() if leaders.intersection(hosts)]
    peers.append(set(control.failover_group) - leaders)
    if leaders.intersection(control.voters()):  # This leaves out spares, which are not members yet.
        peers.append(set(control.voters()) - leaders)
    followers = min(filter(None, peers), key=len, default=set(control.nodes) - leaders)
    return [node for node in control.live() if node in followers]


# The keywords that choose among `candidates`, which are the nodes that no other entry has taken.


def _one_node(candidates: list[str], control: Control) -> _NodeChoice:
    """Return the choice of one node, a running one if possible."""
    running = [node for node in control.live() if node in candidates]
    return _NodeChoice(running or candidates, 1)


def _one_follower(candidates: list[str], control: Control) -> _NodeChoice:
    return _NodeChoice([node for node in _followers(control) if node in candidates], 1)


def _majority(candidates: list[str], control: Control) -> _NodeChoice:
    voters = control.voters()
    return _NodeChoice([node for node in candidates if node in voters], majority(len(voters)))


def _minority(candidates: list[str], control: Control) -> _NodeChoice:
    """Return the choice of the most voters that still leave a majority: 2 of 5, but 1 of 4."""
    voters = control.voters()
    return _NodeChoice([node for node in candidates if node in voters], len(voters) - majority(len(voters)))


def _standby(candidates: list[str], control: Control) -> _NodeChoice:
    """Return a running node of the failover group that does not lead.

    Unlike a follower, a standby exists even while no node leads, so that an operator can promote it then. We take the
    last node of the group, because that node is the standby at the start of a run.
    """
    waiting = set(control.live()).intersection(candidates).difference(control.leaders())
    standbys = [node for node in control.failover_group if node in waiting]
    return _NodeChoice(standbys[-1:])


_CHOOSERS: dict[str, Callable[[list[str], Control], _NodeChoice]] = {
    "random": _one_node,
    FOLLOWER: _one_follower,
    "majority": _majority,
    "minority": _minority,
    STANDBY: _standby,
    "rest": lambda candidates, _control: _NodeChoice(candidates),
}
