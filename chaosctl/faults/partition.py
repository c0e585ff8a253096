"""The `partition` fault, and the functions that compute the blocked links of each shape.

Every shape comes down to a list of *cuts*, the directed links on which all messages are lost.
`Partition.choose_target` computes the cuts, and turns them into an `Effect`, the filter that the network applies to
each message.

Groups, `bridge` and `ring` follow Jepsen's nemeses `complete-grudge`, `bridge` and `majorities-ring`. `star` and
`chain` are partial partitions. They show the difference between pre-vote and check-quorum, two extensions of Raft.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain, pairwise, permutations, product
from typing import Literal, NamedTuple, Self

from pydantic import ConfigDict, Field

from chaosctl.experiment.fault_table import AwaitedLeadership, Contradiction, TargetKind
from chaosctl.experiment.targets import EntryField, RandomOf, Target, TargetEntry, TargetField, target_entries
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.faults import check_end, words_with_paths
from chaosctl.experiment.validation.scope import MAELSTROM_SERVICES, Scope
from chaosctl.experiment.values import Range
from chaosctl.faults.control import Control
from chaosctl.faults.fault import Fault, chosen_nodes, failover_contradictions
from chaosctl.faults.hit import Hit
from chaosctl.faults.network.effect import Effect
from chaosctl.faults.occurrence import Occurrence
from chaosctl.faults.targets import (
    is_leader_missing,
    named_regions,
    resolve_both_ends,
    resolve_groups,
    resolve_target,
    sort_nodes,
)
from chaosctl.faults.wording import Names, name_nodes
from chaosctl.support.text import plural

Cut = tuple[str, str]
"""A blocked link: (sender, receiver)."""

PHRASE_BY_SHAPE = {
    "star": "{leaves} {centre} as the only link between the other nodes",
    "bridge": "{splits} the nodes, and only {centre} {reaches} both halves",
    "chain": "{leaves} only a chain of connections, with {centre} at one end",
    "ring": "{leaves} each node connected to a different majority",
}
"""What a partition of each of these shapes does."""


class _ResolvedPartition(NamedTuple):
    """A partition, resolved to nodes."""

    cuts: list[Cut]
    targets: Sequence[str] = ()
    sides: Sequence[list[str]] = ()
    """The groups of nodes, if there are several and no node is in two of them."""
    ends: tuple[list[str], list[str]] | None = None
    """The two ends of the shape `link`."""


class Partition(Fault):
    """Splits the network: into `groups = [["leader", "random"], ["rest"]]`, or in a `shape`.

    Nodes reach each other only within a group, and clients stay on the side of their node. The nodes that no group
    names form one more group. A node may be in two groups, and then reaches both. These are the shapes:

    - `isolate`: each `target` is alone. The nodes of a region stay together.
    - `one-way`: messages from `from` to `to` are lost. The other direction works.
    - `link`: `from` and `to` cannot reach each other, but both reach all other nodes. The default of each is `random`.
    - `bridge`: the nodes form two halves, and only `target` reaches both.
    - `star`: each node reaches only `target`.
    - `chain`: each node reaches only its neighbours. `target` is the first node.
    - `ring`: each node reaches a majority, but no two nodes reach the same one.

    Without `target`, chaosctl chooses a random node.

    A region takes its clients with it. Clients in a region without a serving node stay with the remaining nodes, unless
    the fault names their region. Maelstrom's stores, such as `lin-kv`, stay with the largest group, unless the fault
    names them.
    """

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, populate_by_name=True)

    silences_node = True
    may_meet_no_traffic = True
    noun = "partition"
    end_verb = "heals"
    example = 'groups = [["n1"], ["rest"]], at = "1s", duration = "1s"'

    kind: Literal["partition"] = "partition"
    groups: list[list[EntryField]] | None = Field(None, min_length=1)
    """The sides of the partition, each as a list of nodes. `rest` stands for the nodes that no other group has."""
    shape: Literal["one-way", "link", "isolate", "bridge", "ring", "star", "chain"] | None = None
    """A predefined topology, in place of `groups`."""
    source: TargetField | None = Field(None, alias="from")
    """With `one-way`: the senders whose messages are lost. With `link`: one end of the link."""
    dest: TargetField | None = Field(None, alias="to")
    """With `one-way`: the receivers that miss the messages. With `link`: the other end."""
    port: int | None = Field(None, ge=1, le=65535)
    """Blocks only the TCP connections between nodes to this port of a service, such as 7001 for `{peers:7001}`. The
    nodes stay connected, so there is no majority or minority side. Default: every port."""
    follower: int | None = Field(None, ge=1)
    """Which follower loses its `link` from `leader` to `follower` in a run with `wait_for_recovery`, counted in the
    order of the nodes. If an earlier step has cut that link, the next follower is chosen. Default: any."""
    until: Literal["failover", "one-leader"] | None = None
    """`failover` isolates the leader until it has stepped down and a new one is elected. The partition then lasts as
    long again. `one-leader` extends any partition while there are two leaders. Both last at least for `duration`, and
    wait at most for `recovery_timeout`. They need `wait_for_recovery`."""

    @property
    def cuts_links(self) -> bool:
        return self.port is None

    def selected_port(self) -> int | None:
        return self.port

    def stepwise_only_keys(self) -> list[str]:
        keys = super().stepwise_only_keys()
        return [*keys, "follower"] if self.follower else keys

    def awaited_leadership(self) -> AwaitedLeadership | None:
        return self.until

    def contradictions(self) -> Iterator[Contradiction]:
        yield from super().contradictions()
        if self.groups is not None and self.shape is not None:
            yield Contradiction(
                "groups", "cannot be combined with `shape`, whose nodes are in `target`, or in `from` and `to`."
            )
        if self.groups is None and self.shape is None:
            yield Contradiction("", 'a partition needs either `groups` or a `shape`, such as "isolate".')
        has_ends = self.source is not None or self.dest is not None
        lacks_ends = self.shape == "one-way" and not has_ends
        has_unused_ends = has_ends and self.shape not in ("one-way", "link")
        if lacks_ends or has_unused_ends:
            yield Contradiction(
                "", 'shape = "one-way" needs `from`, `to` or both. Only shape = "link" has these keys too.'
            )
        if self.target is not None:
            if self.shape == "link":
                yield Contradiction(
                    "", 'a partition with shape = "link" has no `target`. Name its ends in `from` and `to`.'
                )
            if self.groups is not None or self.shape in ("one-way", "ring"):
                form = f'shape = "{self.shape}"' if self.shape else "`groups`"
                yield Contradiction("", f"a partition with {form} has no `target`. Remove this key.")
        if self.shape in ("bridge", "star") and len(target_entries(self.target)) > 1:
            yield Contradiction("target", f"must be one node, because a {self.shape} has only one centre.")
        if self.follower and (self.shape, self.source, self.dest) != ("link", "leader", "follower"):
            yield Contradiction("follower", 'needs shape = "link", from = "leader" and to = "follower".')
        if self.port and self.is_failover():
            yield Contradiction("until", "awaits a failover, which one blocked `port` need not cause. Use `duration`.")
        yield from failover_contradictions(self, silences_target=self.shape == "isolate")

    def check_names(self, scope: Scope, path: KeyPath) -> None:
        # A client is always on the side of its node, so `from` and `to` cannot name clients.
        check_end(scope, self.source, (*path, "from"), may_be_clients=False)
        check_end(scope, self.dest, (*path, "to"), may_be_clients=False)
        if self.groups:
            _check_groups(scope, self.groups, (*path, "groups"))

    def has_sides(self) -> bool:
        return self.cuts_links and self.shape in (None, "isolate")

    def target_kinds(self) -> tuple[TargetKind, ...]:
        return ("node", "maelstrom-service")

    def choose_target(self, occurrence: Occurrence, control: Control) -> str | None:
        group_members = [name for group in self.groups or [] for name in group]
        if any(is_leader_missing(target, control) for target in (group_members, self.target, self.source, self.dest)):
            return "no node was leader"

        layout = self._lay_out(occurrence, control)
        occurrence.targets = list(layout.targets)
        links = [[source, dest] for source, dest in layout.cuts]
        if self.cuts_links:
            occurrence.groups = list(layout.sides)
            occurrence.cuts = links
        else:
            occurrence.port_cuts = links
        if self.shape == "isolate":
            occurrence.regions = named_regions(self.target, control)
        if layout.ends is not None:
            occurrence.sources, occurrence.dests = layout.ends
        occurrence.effect = _blocking_effect(layout, self.port, control)
        return None if layout.cuts else "it had no link to block"

    def fixed_to(self, hit: Hit, length: Range, regions: Collection[str]) -> Self:
        senders = {source for source, _ in hit.partitioned_links}
        receivers = {dest for _, dest in hit.partitioned_links}
        keys: dict[str, object] = {
            "source": chosen_nodes(self.source, hit.sources or sorted(senders), regions),
            "dest": chosen_nodes(self.dest, hit.dests or sorted(receivers), regions),
        }
        names_a_region = any(entry in regions for entry in chain.from_iterable(self.groups or []))
        if self.groups and hit.groups and not names_a_region:
            keys["groups"] = [list(group) for group in hit.groups]
        return super().fixed_to(hit, length, regions).model_copy(update=keys)

    def clause(self, hit: Hit, names: Names) -> str:
        return "a " + self._links_clause(hit, names) + self.port_phrase()

    def _links_clause(self, hit: Hit, names: Names) -> str:
        """Return a clause such as "partition isolates n2", without an article or a port.

        We describe the first of these that the partition has: a named shape, groups of nodes, or blocked links. If the
        links are exactly those between two groups, we describe those groups.
        """
        blocks = names.verb("blocks", "blocked")
        if self.shape in PHRASE_BY_SHAPE:
            return "partition " + PHRASE_BY_SHAPE[self.shape].format(
                centre=name_nodes(hit.targets[:1]),
                leaves=names.verb("leaves", "left"),
                splits=names.verb("splits", "split"),
                reaches=names.verb("reaches", "reached"),
            )
        if self.shape == "link":
            left, right = names.of(hit.sources), names.of(hit.dests)
            links = f"link between {left} and {right}" if len(hit.targets) == 2 else f"links of {left} with {right}"
            return f"partition {blocks} the {links}"
        if hit.regions:
            members = f": {names.of(hit.targets)}" if hit.targets else ""
            regions = f"{plural(len(hit.regions), 'region')} {name_nodes(hit.regions)}"
            return f"partition {names.verb('isolates', 'isolated')} the {regions}{members}"

        groups = hit.groups or sides_of({(source, dest) for source, dest in hit.partitioned_links}, names.all_nodes)
        if hit.groups or len(groups) == 2:
            return f"partition {_split_phrase(groups, names)}"
        if self.shape == "one-way" and hit.partitioned_links:
            return f"one-way partition {blocks} all messages{_direction_phrase(hit.partitioned_links, names)}"
        undirected_links = {frozenset(link) for link in hit.partitioned_links}
        return f"partition {blocks} {len(undirected_links)} links"

    def remark(self, hit: Hit, label: str) -> str:
        return "blocked"

    def _lay_out(self, occurrence: Occurrence, control: Control) -> _ResolvedPartition:
        if self.groups is not None:
            groups = resolve_groups(self.groups, control)
            return _ResolvedPartition(cuts_between(groups), sides=_disjoint_sides(groups, control))
        if self.shape == "one-way":
            return self._lay_out_one_way(control)
        if self.shape == "link":
            return self._lay_out_link(control)
        if self.shape == "ring":
            return _ResolvedPartition(ring_cuts(_shuffled(list(control.nodes), control)))
        return self._lay_out_around_target(occurrence, control)

    def _lay_out_one_way(self, control: Control) -> _ResolvedPartition:
        """Block one direction. A missing `from` or `to` means all other nodes."""
        senders, receivers = self._resolve_ends(control, default="rest")
        return _ResolvedPartition(one_way_cuts(senders, receivers), targets=sort_nodes(senders, control))

    def _lay_out_link(self, control: Control) -> _ResolvedPartition:
        left, right = self._resolve_ends(control, default="random")
        cuts = dict.fromkeys(one_way_cuts(left, right) + one_way_cuts(right, left))
        return _ResolvedPartition(list(cuts), targets=sort_nodes(left + right, control), ends=(left, right))

    def _resolve_ends(self, control: Control, default: str) -> tuple[list[str], list[str]]:
        """Return the nodes and the client regions of `from` and of `to`.

        A key that is left out means `default`. It is resolved last, so that it avoids the nodes of the other key.
        """
        if self.source is None:
            receivers, senders = resolve_both_ends(self.dest or default, default, control)
        else:
            senders, receivers = resolve_both_ends(self.source, self.dest or default, control)
        source, dest = self.source or default, self.dest or default
        return (
            sort_nodes(senders, control) + _client_regions_at(source, dest, control),
            sort_nodes(receivers, control) + _client_regions_at(dest, source, control),
        )

    def _lay_out_around_target(self, occurrence: Occurrence, control: Control) -> _ResolvedPartition:
        """Build one of the shapes that have a target. The other nodes take their places in random order."""
        default = occurrence.firing_node(control.nodes) if self.shape == "isolate" else None
        targets = resolve_target(self.target or default or "random", control)
        regions = named_regions(self.target, control) if self.shape == "isolate" else []
        if not targets and not regions:
            return _ResolvedPartition(cuts=[])
        others = _shuffled([node for node in control.nodes if node not in targets], control)

        if self.shape == "isolate":
            in_regions = resolve_target(regions, control)
            single_nodes = [node for node in targets if node not in in_regions]
            groups = resolve_groups([[name] for name in (*regions, *single_nodes)], control)
            return _ResolvedPartition(cuts_between(groups), targets, sides=_disjoint_sides(groups, control))
        if self.shape == "chain":
            return _ResolvedPartition(chain_cuts([*targets, *others]), targets)
        centre, *outer_nodes = targets + others
        cuts_around = bridge_cuts if self.shape == "bridge" else star_cuts
        return _ResolvedPartition(cuts_around(centre, outer_nodes), [centre])


def _client_regions_at(end: Target, other_end: Target, control: Control) -> list[str]:
    """Return the client regions at one end of a partition. A client region has clients, but no serving node.

    An end has the regions that it names. With "rest" or "all", it also has those that the other end does not name.
    """
    entries, other_entries = target_entries(end), target_entries(other_end)
    if "rest" in entries or "all" in entries:
        return [region for region in control.client_regions if region in entries or region not in other_entries]
    return [region for region in control.client_regions if region in entries]


# Validation.


def _check_groups(scope: Scope, groups: list[list[TargetEntry]], path: KeyPath) -> None:
    """Check that the groups of a partition are not empty, have no duplicates, and form at least two sides.

    The nodes that no group names form one more group, which a file may call "rest".
    """
    first_group_of: dict[str, int] = {}
    for group_index, group in enumerate(groups):
        if not group:
            scope.diagnostics.add((*path, group_index), "is empty. Name at least one node.")
        for word, word_path in words_with_paths(group, (*path, group_index)):
            scope.check_target(word, word_path, may_be_rest=True, may_be_maelstrom_service=True)
        for word_index, entry in enumerate(group):
            if isinstance(entry, RandomOf):  # Each random entry picks another node, so it may be repeated.
                continue
            if entry not in first_group_of:
                first_group_of[entry] = group_index
            elif problem := _repeated_word_error(scope, entry, first_group_of[entry], group_index):
                scope.diagnostics.add((*path, group_index, word_index), problem)

    nodes = scope.nodes or ()
    names_every_node = bool(nodes) and set(nodes) <= set(first_group_of)
    if names_every_node and "rest" in first_group_of:
        problem = '"rest" is empty, because the other groups name every node.'
        scope.diagnostics.add((*path, first_group_of["rest"]), problem)
    if names_every_node and len(groups) == 1:
        scope.diagnostics.add(path, "has all nodes in one group, so there is no partition.")


def _repeated_word_error(scope: Scope, word: str, first_group: int, group: int) -> str | None:
    """Return why a word of one group of a partition must not appear again in `group`, or None if it may.

    Each "random" picks another node, so it may appear anywhere. A node may be in two groups, and then reaches both. A
    choice such as "minority" may not, because it could mean other nodes the second time.
    """
    if word == "random":
        return None
    if group == first_group:
        return f'"{word}" appears twice in this group.'
    if word in (scope.nodes or ()) or word in MAELSTROM_SERVICES:
        return None
    return f'"{word}" is already in groups[{first_group}]. Only a node may be in two groups.'


# The blocked links of each shape.


def cuts_between(groups: Sequence[Sequence[str]]) -> list[Cut]:
    """Block the links between nodes that share no group."""
    nodes = list(dict.fromkeys(chain.from_iterable(groups)))
    open_links: set[tuple[str, str]] = set()
    for group in groups:
        open_links.update(product(group, group))
    return [link for link in product(nodes, nodes) if link not in open_links]


def one_way_cuts(sources: Iterable[str], dests: Sequence[str]) -> list[Cut]:
    """Block the links from `sources` to `dests`, but not the reverse."""
    return [(source, dest) for source, dest in product(sources, dests) if source != dest]


def bridge_cuts(centre: str, others: Sequence[str]) -> list[Cut]:
    """Split `others` into two halves that both reach `centre`."""
    half = len(others) // 2
    return cuts_between([[centre, *others[:half]], [centre, *others[half:]]])


def ring_cuts(ring: Sequence[str]) -> list[Cut]:
    """Let each node receive only from the majority around it in the ring, so that all majorities differ.

    In the ring a, b, c, d, e, the node a receives from e, a and b, and the node b from a, b and c.
    """
    majority = len(ring) // 2 + 1
    cuts = []
    for index, node in enumerate(ring):
        first = index - majority // 2
        reachable = {ring[position % len(ring)] for position in range(first, first + majority)}
        cuts += [(other, node) for other in ring if other not in reachable]
    return cuts


def star_cuts(centre: str, others: Sequence[str]) -> list[Cut]:
    """Block all links except those to and from `centre`."""
    return cuts_between([[centre, other] for other in others])


def chain_cuts(nodes: Sequence[str]) -> list[Cut]:
    """Block all links except those between neighbours."""
    return cuts_between(list(pairwise(nodes)))


# From blocked links to the effect on messages.


def _blocking_effect(layout: _ResolvedPartition, port: int | None, control: Control) -> Effect:
    """Return the effect that blocks the links of a partition.

    The cuts do not name clients. So a client counts as its *home*: a node, or a region without a serving node.
    """
    cuts = frozenset(layout.cuts)
    cut_off_nodes = _cut_off_from_maelstrom_services(layout)
    home = control.home

    def matches(source: str, dest: str, _message_type: str) -> bool:
        link = (home(source) or source, home(dest) or dest)
        return link in cuts or (source in cut_off_nodes and dest in MAELSTROM_SERVICES)

    return Effect(matches, port=port, cut=True)


def _disjoint_sides(groups: list[list[str]], control: Control) -> list[list[str]]:
    """Return the nodes of each group, or [] unless they form at least two disjoint sides."""
    sides = []
    for group in groups:
        nodes = [name for name in group if name in control.nodes]
        if nodes:
            sides.append(nodes)
    # Every node is in at least one group. So the sizes add up to the number of nodes only if none is in two.
    are_disjoint = sum(len(side) for side in sides) == len(control.nodes)
    return sides if are_disjoint and len(sides) > 1 else []


def _cut_off_from_maelstrom_services(layout: _ResolvedPartition) -> frozenset[str]:
    """Return the nodes whose requests to Maelstrom's services, such as the store `lin-kv`, are lost.

    The services are on the side of the largest group, so these are the nodes of all other groups. If the fault names a
    service, its cuts already say who reaches that service, and this returns no nodes.

    Only requests are lost, and answers still arrive. So the partition never hides a request that was carried out, and a
    node that asks again after a timeout does not do the same thing twice.
    """
    names_a_service = any(end in MAELSTROM_SERVICES for cut in layout.cuts for end in cut)
    if not layout.sides or names_a_service:
        return frozenset()
    largest = max(reversed(layout.sides), key=len)  # In a tie, the last group wins.
    other_sides = [side for side in layout.sides if side is not largest]
    return frozenset(chain.from_iterable(other_sides))


def _shuffled(nodes: list[str], control: Control) -> list[str]:
    return control.random.sample(nodes, len(nodes))


# Words for reports.


def _split_phrase(groups: Sequence[Sequence[str]], names: Names) -> str:
    """Return "isolates n1", "separates n1 from n2" or "splits the nodes into n1 | n2 | n3"."""
    smallest_first = sorted(groups, key=len)
    sides = [", ".join(names.of([node]) for node in group) for group in smallest_first]
    if len(groups) != 2:
        return f"{names.verb('splits', 'split')} the nodes into {' | '.join(sides)}"

    smaller, larger = smallest_first
    if len(smaller) == 1 and len(larger) > 1:
        return f"{names.verb('isolates', 'isolated')} {sides[0]}"
    return f"{names.verb('separates', 'separated')} {sides[0]} from {sides[1]}"


def sides_of(blocked: Collection[tuple[str, str]], all_nodes: Sequence[str]) -> list[list[str]]:
    """Return groups of nodes if the blocked links are exactly those between them, or else an empty list.

    The links n1-n2 and n1-n3, each in both directions, give [n1] and [n2, n3]. A node without any blocked link is in
    no group.
    """
    # Nodes are on the same side if they are cut off from the same nodes.
    sides: dict[frozenset[str], list[str]] = {}
    for node in Names(all_nodes).in_order({node for link in blocked for node in link}):
        unreachable = frozenset(dest for source, dest in blocked if source == node)
        sides.setdefault(unreachable, []).append(node)
    crossing: set[Cut] = set()
    for left, right in permutations(sides.values(), 2):
        crossing.update(product(left, right))
    return list(sides.values()) if set(blocked) == crossing else []


def _direction_phrase(cuts: list[list[str]], names: Names) -> str:
    """Return a phrase such as " from n1 to n2".

    If one end is a single node and the other end is all the other nodes, we name only the single node. Clients are no
    peers, and still reach it: " from n1 to its peers".
    """
    senders = names.in_order({source for source, _ in cuts})
    receivers = names.in_order({dest for _, dest in cuts})
    involves_all = set(names.all_nodes) <= {*senders, *receivers}
    is_from_all_others = involves_all and len(receivers) == 1 and len(senders) > 1
    is_to_all_others = involves_all and len(senders) == 1 and len(receivers) > 1
    if is_from_all_others:
        return f" to {names.of(receivers)} from its peers"
    dest = "its peers" if is_to_all_others else names.of(receivers)
    return f" from {names.of(senders)} to {dest}"
