"""Partition: links are cut, into clean groups or in one of the shapes that real networks fail in."""

from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Any, Literal, Self

from pydantic import ConfigDict, Field, model_validator

from chaosctl.experiment.scope import SERVICES
from chaosctl.faults.control import Control
from chaosctl.faults.fault import Fault, Occurrence
from chaosctl.faults.targets import is_leader_missing, resolve, resolve_groups
from chaosctl.network.network import Effect

# Which links are cut for each shape of a partition: pure functions from nodes to pairs (from, to).
#
# Every link not listed is whole. Shapes as Jepsen's nemeses have them (jepsen/nemesis.clj: complete-grudge, bridge,
# majorities-ring), and star and chain, the two on which pre-vote and check-quorum differ.


Cut = tuple[str, str]


def between(groups: Sequence[Sequence[str]]) -> list[Cut]:
    """Cut every link between two nodes that no group has both of; a node in two groups bridges them."""
    nodes = list(dict.fromkeys(node for group in groups for node in group))
    together = {(one, other) for group in groups for one in group for other in group}
    return [(one, other) for one in nodes for other in nodes if (one, other) not in together]


def one_way(sources: Iterable[str], dests: Iterable[str]) -> list[Cut]:
    """Cut what these say to those; the way back stays whole."""
    heard = list(dests)
    return [(source, dest) for source in sources for dest in heard if source != dest]


def bridge(centre: str, others: Sequence[str]) -> list[Cut]:
    """Cut the others into two halves that only the centre hears both of."""
    half = len(others) // 2
    return between([[centre, *others[:half]], [centre, *others[half:]]])


def majorities_ring(ring: Sequence[str]) -> list[Cut]:
    """Let every node hear a majority in which it is the middle of its neighbours, no two the same majority."""
    total, seen = len(ring), len(ring) // 2 + 1
    cuts = []
    for place, node in enumerate(ring):
        heard = {ring[(place + step - seen // 2) % total] for step in range(seen)}
        cuts += [(other, node) for other in ring if other not in heard]
    return cuts


def star(centre: str, others: Sequence[str]) -> list[Cut]:
    """Cut every link that does not end at the centre."""
    return between([[centre, other] for other in others])


def chain(nodes: Sequence[str]) -> list[Cut]:
    """Cut every link but those between neighbours."""
    return between(list(pairwise(nodes)))


class Partition(Fault):
    """Separates nodes: `groups = [["leader", "random"], ["rest"]]`, or a `shape`.

    Clients are on the side of the node that they talk to. Nodes that no group names form one more group. A node in two
    groups connects both: `groups = [["n1", "n2"], ["n2", "n3"]]`. Services such as `lin-kv` are on the side of the
    largest group, unless the fault names them.

    - `isolate`: each `target` is alone.
    - `one-way`: messages from `from` to `to` are lost. The other direction works.
    - `bridge`: two halves. Only `target` reaches both.
    - `star`: each node reaches only `target`.
    - `chain`: each node reaches only its neighbours. `target` is the first node.
    - `ring`: each node reaches a majority, but no two nodes reach the same one.

    Without `target`, chaosctl chooses a random node.
    """

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, populate_by_name=True)

    kind: Literal["partition"] = "partition"
    groups: list[list[str]] | None = Field(None, min_length=1)
    """Nodes that still reach each other."""
    shape: Literal["one-way", "isolate", "bridge", "ring", "star", "chain"] | None = None
    """`one-way`, `isolate`, `bridge`, `ring`, `star` or `chain`."""
    source: str | list[str] | None = Field(None, alias="from")
    """With `one-way`: senders whose messages are lost."""
    dest: str | list[str] | None = Field(None, alias="to")
    """With `one-way`: receivers that miss them."""

    @model_validator(mode="after")
    def _check_one_shape(self) -> Self:
        if (self.groups is None) == (self.shape is None):
            raise ValueError('a partition needs either `groups` or a `shape`, such as "isolate".')
        ends = self.source is not None or self.dest is not None
        if ends != (self.shape == "one-way"):
            raise ValueError('shape = "one-way" needs `from`, `to` or both. Other partitions have neither.')
        if self.target is not None and (self.groups is not None or self.shape in ("one-way", "ring")):
            form = f'shape = "{self.shape}"' if self.shape else "`groups`"
            raise ValueError(f"a partition with {form} has no `target`. Remove this key.")
        return self

    def may_affect(self) -> tuple[str, ...]:
        """Links between nodes, and to services."""
        return ("node", "service")

    def aim(self, occurrence: Occurrence, control: Control) -> str:
        """Choose the links that are cut."""
        words = [word for group in self.groups or [] for word in group]
        if any(is_leader_missing(target, control) for target in (words, self.target, self.source, self.dest)):
            return "no node was leader"
        if self.groups is not None:
            self._split(occurrence, resolve_groups(self.groups, control), control)
        elif self.shape == "one-way":
            self._block_one_way(occurrence, control)
        elif self.shape == "ring":
            occurrence.cuts = _rows(majorities_ring(_shuffled(list(control.nodes), control)))
        else:
            self._shape_around_target(occurrence, control)
        cuts = frozenset((source, dest) for source, dest in occurrence.cuts)
        without_services = _cut_off_from_services(occurrence)
        home = control.home

        def concerns(source: str, dest: str, _message_type: str) -> bool:
            return (home(source) or source, home(dest) or dest) in cuts or (
                source in without_services and dest in SERVICES
            )

        occurrence.details = {"shape": self.shape or "groups"}
        occurrence.effect = Effect(concerns, cut=True)
        return "" if cuts else "it had no link to block"

    def _split(self, occurrence: Occurrence, groups: list[list[str]], control: Control) -> None:
        occurrence.groups, occurrence.cuts = _sides(groups, control), _rows(between(groups))

    def _block_one_way(self, occurrence: Occurrence, control: Control) -> None:
        """Cut one direction; the end that is not given is everybody else."""
        sources = resolve(self.source, control) if self.source is not None else None
        dests = resolve(self.dest if self.dest is not None else "rest", control, sources or ())
        occurrence.targets = sources = resolve("rest", control, dests) if sources is None else sources
        occurrence.cuts = _rows(one_way(sources, dests))

    def _shape_around_target(self, occurrence: Occurrence, control: Control) -> None:
        occurrence.targets = targets = resolve(self.target if self.target is not None else "random", control)
        if not targets:
            return
        others = _shuffled([node for node in control.nodes if node not in targets], control)
        match self.shape:
            case "isolate":
                self._split(occurrence, resolve_groups([[node] for node in targets], control), control)
            case "chain":
                occurrence.cuts = _rows(chain([*targets, *others]))
            case "bridge":
                occurrence.cuts = _rows(bridge(targets[0], [*targets[1:], *others]))
            case "star":
                occurrence.cuts = _rows(star(targets[0], [*targets[1:], *others]))


def _sides(groups: list[list[str]], control: Control) -> list[list[str]]:
    """Return the nodes of each group where the groups are clean, none in two, and two or more; else there are none."""
    sides = [side for group in groups if (side := [name for name in group if name in control.nodes])]
    are_clean = sum(len(side) for side in sides) == len(control.nodes)
    return sides if are_clean and len(sides) > 1 else []


def _cut_off_from_services(occurrence: Occurrence) -> frozenset[str]:
    """Return the nodes whose requests to services are lost: all but the largest group, unless a service is named.

    Answers still arrive. So a node that asks again after a timeout never does the same thing twice.
    """
    if not occurrence.groups or any(end in SERVICES for cut in occurrence.cuts for end in cut):
        return frozenset()
    largest = max(reversed(occurrence.groups), key=len)
    return frozenset(node for side in occurrence.groups if side is not largest for node in side)


def _shuffled(nodes: list[str], control: Control) -> list[str]:
    return control.random.sample(nodes, len(nodes))


def _rows(cuts: list[Cut]) -> list[list[Any]]:
    return [[source, dest] for source, dest in cuts]
