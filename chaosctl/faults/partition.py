"""The `partition` fault, and the functions that compute the blocked links of each shape.

Every shape comes down to a list of *cuts*, the directed links on which all messages are lost. `Partition.aim` computes
the cuts, and turns them into an `Effect`, the filter that the network applies to each message.

Groups, `bridge` and `ring` follow Jepsen's nemeses `complete-grudge`, `bridge` and `majorities-ring`. `star` and
`chain` are partial partitions. They show the difference between pre-vote and check-quorum, two extensions of Raft.
"""

from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Literal, NamedTuple, Self

from pydantic import ConfigDict, Field, model_validator

from chaosctl.experiment.targets import EntryField, Target, TargetField, target_entries
from chaosctl.experiment.validation.scope import MAELSTROM_SERVICES
from chaosctl.faults.control import Control
from chaosctl.faults.fault import Fault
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

Cut = tuple[str, str]
"""A blocked link: (sender, receiver)."""


class _Layout(NamedTuple):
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

    kind: Literal["partition"] = "partition"
    groups: list[list[EntryField]] | None = Field(None, min_length=1)
    """The sides of the partition, each as a list of nodes. `rest` stands for the nodes that no earlier group has."""
    shape: Literal["one-way", "link", "isolate", "bridge", "ring", "star", "chain"] | None = None
    """A ready-made layout, in place of `groups`."""
    source: TargetField | None = Field(None, alias="from")
    """With `one-way`: the senders whose messages are lost. With `link`: one end of the link."""
    dest: TargetField | None = Field(None, alias="to")
    """With `one-way`: the receivers that miss the messages. With `link`: the other end."""
    until: Literal["takeover"] | None = None
    """Isolates the leader until another node leads and the old leader has stepped down. If that took 5 s, the
    partition stays for another 5 s, or for `duration` if that is longer.
    This needs `stepwise`, `shape = "isolate"` and `target = "leader"`."""

    @model_validator(mode="after")
    def _check_one_shape(self) -> Self:
        if (self.groups is None) == (self.shape is None):
            raise ValueError('a partition needs either `groups` or a `shape`, such as "isolate".')
        has_ends = self.source is not None or self.dest is not None
        if has_ends != (self.shape == "one-way") and self.shape != "link":
            raise ValueError('shape = "one-way" needs `from`, `to` or both. Only shape = "link" has these keys too.')
        if self.target is not None and self.shape == "link":
            raise ValueError('a partition with shape = "link" has no `target`. Name its ends in `from` and `to`.')
        if self.target is not None and (self.groups is not None or self.shape in ("one-way", "ring")):
            form = f'shape = "{self.shape}"' if self.shape else "`groups`"
            raise ValueError(f"a partition with {form} has no `target`. Remove this key.")
        return self

    def target_kinds(self) -> tuple[str, ...]:
        return ("node", "service")

    def aim(self, occurrence: Occurrence, control: Control) -> str | None:
        group_members = [name for group in self.groups or [] for name in group]
        if any(is_leader_missing(target, control) for target in (group_members, self.target, self.source, self.dest)):
            return "no node was leader"

        layout = self._lay_out(control)
        occurrence.targets = list(layout.targets)
        occurrence.groups = list(layout.sides)
        occurrence.cuts = [[source, dest] for source, dest in layout.cuts]
        occurrence.details = {"shape": self.shape or "groups"}
        if self.shape == "isolate" and (regions := named_regions(self.target, control)):
            occurrence.details["regions"] = regions
        if layout.ends is not None:
            occurrence.details["from"], occurrence.details["to"] = layout.ends
        occurrence.effect = _blocking_effect(layout, control)
        return None if layout.cuts else "it had no link to block"

    def _lay_out(self, control: Control) -> _Layout:
        if self.groups is not None:
            groups = resolve_groups(self.groups, control)
            return _Layout(cuts_between(groups), sides=_disjoint_sides(groups, control))
        if self.shape == "one-way":
            return self._lay_out_one_way(control)
        if self.shape == "link":
            return self._lay_out_link(control)
        if self.shape == "ring":
            return _Layout(ring_cuts(_shuffled(list(control.nodes), control)))
        return self._lay_out_around_target(control)

    def _lay_out_one_way(self, control: Control) -> _Layout:
        """Block one direction. A missing `from` or `to` means all other nodes."""
        senders, receivers = self._resolve_ends(control, default="rest")
        return _Layout(one_way_cuts(senders, receivers), targets=sort_nodes(senders, control))

    def _lay_out_link(self, control: Control) -> _Layout:
        left, right = self._resolve_ends(control, default="random")
        cuts = dict.fromkeys(one_way_cuts(left, right) + one_way_cuts(right, left))
        return _Layout(list(cuts), targets=sort_nodes(left + right, control), ends=(left, right))

    def _resolve_ends(self, control: Control, default: str) -> tuple[list[str], list[str]]:
        """Return the nodes of `from` and of `to`. A key that is left out means `default`, and chooses last."""
        if self.source is None:
            receivers, senders = resolve_both_ends(self.dest or default, default, control)
        else:
            senders, receivers = resolve_both_ends(self.source, self.dest or default, control)
        source, dest = self.source or default, self.dest or default
        return (
            sort_nodes(senders, control) + _client_regions_at(source, dest, control),
            sort_nodes(receivers, control) + _client_regions_at(dest, source, control),
        )

    def _lay_out_around_target(self, control: Control) -> _Layout:
        """Build one of the shapes that have a target. The other nodes take their places in random order."""
        targets = resolve_target("random" if self.target is None else self.target, control)
        regions = named_regions(self.target, control) if self.shape == "isolate" else []
        if not targets and not regions:
            return _Layout(cuts=[])
        others = _shuffled([node for node in control.nodes if node not in targets], control)

        if self.shape == "isolate":
            in_regions = resolve_target(regions, control)
            single_nodes = [node for node in targets if node not in in_regions]
            groups = resolve_groups([[name] for name in (*regions, *single_nodes)], control)
            return _Layout(cuts_between(groups), targets, sides=_disjoint_sides(groups, control))
        if self.shape == "chain":
            return _Layout(chain_cuts([*targets, *others]), targets)
        centre, *outer_nodes = targets + others
        cuts_around = bridge_cuts if self.shape == "bridge" else star_cuts
        return _Layout(cuts_around(centre, outer_nodes), targets)


def _client_regions_at(end: Target, other_end: Target, control: Control) -> list[str]:
    """Return the `client_regions` at one end of a partition: those that it names, and with "rest" or "all" others."""
    entries, other_entries = target_entries(end), target_entries(other_end)
    takes_unnamed = "rest" in entries or "all" in entries
    return [each for each in control.client_regions if each in entries or (takes_unnamed and each not in other_entries)]


# The blocked links of each shape.


def cuts_between(groups: Sequence[Sequence[str]]) -> list[Cut]:
    """Block the links between nodes that share no group."""
    nodes = list(dict.fromkeys(node for group in groups for node in group))
    open_links = {(source, dest) for group in groups for source in group for dest in group}
    return [(source, dest) for source in nodes for dest in nodes if (source, dest) not in open_links]


def one_way_cuts(sources: Iterable[str], dests: Sequence[str]) -> list[Cut]:
    """Block the links from `sources` to `dests`, but not the reverse."""
    return [(source, dest) for source in sources for dest in dests if source != dest]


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


def _blocking_effect(layout: _Layout, control: Control) -> Effect:
    """Return the effect that blocks the links of a partition.

    The cuts do not name clients. So a client counts as its *home*: a node, or a region without a serving node.
    """
    cuts = frozenset(layout.cuts)
    cut_off_nodes = _cut_off_from_maelstrom_services(layout)
    home = control.home

    def matches(source: str, dest: str, _message_type: str) -> bool:
        link = (home(source) or source, home(dest) or dest)
        return link in cuts or (source in cut_off_nodes and dest in MAELSTROM_SERVICES)

    return Effect(matches, cut=True)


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


def _cut_off_from_maelstrom_services(layout: _Layout) -> frozenset[str]:
    """Return the nodes whose requests to Maelstrom's services, such as the store `lin-kv`, are lost.

    The services are on the side of the largest group, so these are the nodes of all other groups. If the fault names a
    service, its cuts already say who reaches that service, and this returns no nodes.

    Only requests are lost, and answers still arrive. So the partition never hides a request that was carried out, and a
    node that asks again after a timeout does not do the same thing twice.
    """
    names_a_service = any(end in MAELSTROM_SERVICES for cut in layout.cuts for end in cut)
    if not layout.sides or names_a_service:
        return frozenset()
    largest = max(reversed(layout.sides), key=len)  # Of equal groups, the last one.
    return frozenset(node for side in layout.sides if side is not largest for node in side)


def _shuffled(nodes: list[str], control: Control) -> list[str]:
    return control.random.sample(nodes, len(nodes))
