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

from chaosctl.experiment.model import is_client
from chaosctl.experiment.targets import Target, TargetEntry, target_entries, target_names
from chaosctl.experiment.validation.scope import FOLLOWER, GENERIC_TARGETS, LEADER_TARGETS, MAELSTROM_SERVICES, STANDBY
from chaosctl.faults.control import Control
from chaosctl.node.pattern import majority
from chaosctl.support.errors import BadInput

TARGET_KEYWORDS = (*LEADER_TARGETS, FOLLOWER, STANDBY, *GENERIC_TARGETS, "rest")
"""The keywords that stand for nodes."""


def resolve_target(target: Target, control: Control, taken: Collection[str] = ()) -> list[str]:
    """Return the nodes that a target currently stands for, sorted by `sort_nodes`. The list may be empty.

    Random choices, `follower`, `minority`, `majority` and `rest` avoid the nodes in `taken` and those of earlier
    entries of the target. Raises BadInput for an unknown name.
    """
    chosen: set[str] = set()
    for entry in target_entries(target):
        chosen |= set(_resolve_entry(entry, control, taken={*taken, *chosen}))
    return sort_nodes(chosen, control)


def resolve_groups(groups: Sequence[Sequence[TargetEntry]], control: Control) -> list[list[str]]:
    """Resolve the groups of a partition. The remaining nodes form a last group, and empty groups are dropped.

    Clients are usually on the side of their node. A *client region* has clients but no serving node, so its name is
    put into a group like that of a node. If no group names it, `_side_of_other_clients` chooses its group.
    """
    resolved: list[list[str]] = []
    named: set[str] = set()
    for group in groups:
        nodes = resolve_target(group, control, taken=named)
        resolved.append(nodes + [region for region in control.client_regions if region in group])
        named.update(resolved[-1])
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

    Leaders and followers are looked up on every call. Any other name is resolved now, so "random" keeps its choice.
    """
    if name is None:
        return lambda _other: True
    if name in LEADER_TARGETS:
        return lambda other: other in _leaders(name, control)
    if _means_follower(name, control):
        return lambda other: other in _followers(control)
    if name == STANDBY and control.failover_group:
        return lambda other: other in _resolve_name(name, control, taken=())
    ends = resolve_ends(name, control)
    return lambda other: is_among(other, ends, control)


def is_single_name(name: str, control: Control) -> bool:
    """Return whether `name` stands for itself, unlike a role or a keyword."""
    return name in _single_targets(control) or is_client(name)


def _single_targets(control: Control) -> tuple[str, ...]:
    """Return all single names but those of clients, which cannot be a target."""
    return (*control.nodes, *control.servers, *MAELSTROM_SERVICES)


def _resolve_entry(entry: TargetEntry, control: Control, taken: Collection[str]) -> Collection[str]:
    if isinstance(entry, str):
        return _resolve_name(entry, control, taken)
    candidates = [node for node in resolve_target(entry.names, control, taken) if node not in taken]
    return _draw_node(candidates, control)


def _resolve_name(name: str, control: Control, taken: Collection[str]) -> Collection[str]:
    if name in _single_targets(control):
        return [name]
    if name in LEADER_TARGETS:  # Takes precedence over a role that is also called "leader".
        return _leaders(name, control)
    if name in (*control.placement, *control.regions):
        return (control.placement | control.regions)[name]
    if name == "all":
        return control.nodes
    if name in _CHOOSERS:
        return _CHOOSERS[name]([node for node in control.nodes if node not in taken], control)
    raise BadInput(f'unknown target "{name}". Valid: {", ".join(control.nodes)}.')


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


# The keywords that choose among `candidates`, which are the nodes that no earlier entry has taken.


def _draw_node(candidates: list[str], control: Control) -> list[str]:
    """Draw one node, a running one if possible."""
    running = [node for node in control.live() if node in candidates]
    return _draw(1, running or candidates, control)


def _draw_follower(candidates: list[str], control: Control) -> list[str]:
    return _draw(1, [node for node in _followers(control) if node in candidates], control)


def _draw_majority(candidates: list[str], control: Control) -> list[str]:
    voters = control.voters()
    return _draw(majority(len(voters)), [node for node in candidates if node in voters], control)


def _draw_minority(candidates: list[str], control: Control) -> list[str]:
    """Draw the most voters that still leave a majority: 2 of 5, but 1 of 4."""
    voters = control.voters()
    return _draw(len(voters) - majority(len(voters)), [node for node in candidates if node in voters], control)


def _standby(candidates: list[str], control: Control) -> list[str]:
    """Return a running node of the failover group that does not lead.

    Unlike a follower, a standby exists even while no node leads, so that an operator can promote it then. We take the
    last node of the group, because that node is the standby at the start of a run.
    """
    waiting = set(control.live()).intersection(candidates).difference(control.leaders())
    standbys = [node for node in control.failover_group if node in waiting]
    return [standbys[-1]] if standbys else []


def _draw(count: int, nodes: list[str], control: Control) -> list[str]:
    return control.random.sample(nodes, min(count, len(nodes)))


_CHOOSERS: dict[str, Callable[[list[str], Control], list[str]]] = {
    "random": _draw_node,
    FOLLOWER: _draw_follower,
    "majority": _draw_majority,
    "minority": _draw_minority,
    STANDBY: _standby,
    "rest": lambda candidates, _control: candidates,
}
