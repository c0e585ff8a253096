"""Fits a design of one node into a review that was written for several.

The first rule is not to distribute, so one node must be able to stand beside any design. But the review's regions,
options and faults name things that it lacks. The node is its own leader, and holds all data. It has no follower, no
coordinator and no second node, so a fault for those does not touch it:

    target = "leader"               n1 crashes
    target = "stock"                n1 crashes, because it holds the stock too
    target = "follower"             nothing happens
    from = "east", to = "west"      the clients in the west are cut off from n1, if there are any

An unknown name is left out only if a design of several nodes validates it, so a typo is still an error.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Self

from pydantic import ValidationError

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.model import means_clients
from chaosctl.experiment.review_keys import OPERATOR_DELAY
from chaosctl.experiment.validation.faults import POINT_SYNTAX
from chaosctl.experiment.validation.scope import FOLLOWER, LEADER_TARGETS, STANDBY, selected_name
from chaosctl.experiment.values import TomlTable, children
from chaosctl.node.pattern import STANDBY_WORDS, Pattern
from chaosctl.node.vocabulary import message_types

WORDS_FOR_THE_NODE = (*LEADER_TARGETS, "random", "majority", "all")
WORDS_FOR_NO_NODE = (FOLLOWER, STANDBY, "minority", "rest")

ENDS = ("from", "to")


@dataclass(frozen=True)
class OneNode:
    """A design of one node, as raw TOML, among the other designs of its review."""

    node: str
    pattern: Pattern
    data: TomlTable
    peers: Sequence[Pattern]
    """The patterns of the designs with several nodes."""
    catalogue: Catalogue

    @classmethod
    def of(cls, data: TomlTable, all_designs: Sequence[TomlTable], catalogue: Catalogue) -> Self | None:
        """Return None if the design in `data` has several nodes, or no valid pattern."""
        node, pattern = _only_node(data), _pattern_of(data, catalogue)
        if node is None or pattern is None:
            return None
        patterns = [_pattern_of(each, catalogue) for each in all_designs if _only_node(each) is None]
        return cls(node, pattern, data, list(filter(None, patterns)), catalogue)

    def fit(self, own_keys: TomlTable) -> dict[str, TomlTable | None]:
        """Rewrite `data`, and return each fault by name and without its duration, or None if it touches nothing."""
        if self.peers:
            self._drop_keys_of_peers(own_keys)
        keys_by_name: dict[str, TomlTable | None] = {}
        for number, table in enumerate(self.data["faults"]):
            keys = self._fault_keys(table)
            keys_by_name[table["name"]] = keys and _without(keys, "duration")
            # The loader still needs a fault of this name at this place, for its errors and for thresholds.
            stand_in = {"name": table["name"], "kind": "crash", "target": self.node, "duration": table["duration"]}
            self.data["faults"][number] = keys or stand_in
        return keys_by_name

    # The keys that it inherits from the top of the file.

    def _drop_keys_of_peers(self, own_keys: TomlTable) -> None:
        """Remove what only the peers can use. `own_keys` stay, so that the loader reports their errors."""
        system, own_system = self.data["system"], _table(own_keys, "system")
        if OPERATOR_DELAY not in own_system:
            system.pop(OPERATOR_DELAY, None)
        for key, usable in (("options", self.pattern.options.__struct_fields__), ("roles", ())):
            inherited = _table(system, key).keys() - _table(own_system, key).keys()
            for name in inherited.difference(usable):
                del system[key][name]

        network, own_network = _table(self.data, "network"), _table(own_keys, "network")
        self._empty_inherited_regions(_table(network, "regions"), _table(own_network, "regions"))
        if isinstance(network.get("links"), list) and "links" not in own_network:
            network["links"] = list(filter(None, map(self._link_rule, network["links"])))

    def _empty_inherited_regions(self, regions: TomlTable, own_regions: TomlTable) -> None:
        """Remove the other nodes from each region, which stays for its clients."""
        is_placed = any(self.node in _as_list(nodes) for nodes in own_regions.values())
        for region in regions.keys() - own_regions.keys():
            has_node = self.node in _as_list(regions[region]) and not is_placed
            regions[region] = [self.node] if has_node else []

    def _link_rule(self, rule: Any) -> Any:
        """Return a rule of `network.links` in this design's names, or None if it has no such link or message."""
        if not isinstance(rule, dict):
            return rule
        ends = {key: self._names(rule[key], with_clients=True) for key in ENDS if key in rule}
        return rule | ends if all(ends.values()) and self._has_message(rule) else None

    # Faults.

    def _fault_keys(self, table: TomlTable) -> TomlTable | None:
        """Return a fault in this design's names, or None if it does not touch the node or its clients.

        A table that is invalid in itself stays as it is, for the loader to report.
        """
        if not self._is_well_formed(table):
            return table
        kind = self.catalogue.load_fault(table["kind"])
        is_partition, is_on_links = "groups" in kind.model_fields, "match" in kind.model_fields
        keys = dict(table)
        if self._has_foreign_trigger(keys):
            when = keys.pop("when")
            if not is_partition and not is_on_links:  # Without a target, it would have hit the node of its trigger.
                keys.setdefault("target", when.get("node") or when.get("from") or self.node)
            if not self._is_well_formed(keys):  # It can strike only at that step, as a stall does.
                return None
        if is_partition:
            return self._partition(keys)
        if is_on_links:
            return self._link_fault(keys)
        return self._with_target(keys, with_clients=False)

    def _is_well_formed(self, table: TomlTable) -> bool:
        if table.get("kind") not in self.catalogue.faults:
            return False
        try:
            fault = self.catalogue.load_fault(table["kind"]).model_validate(table)
        except ValidationError:
            return False
        return not any(fault.contradictions())

    def _has_foreign_trigger(self, keys: TomlTable) -> bool:
        """Return whether `when` waits for a step of the peers. A failpoint in one of this design's roles is its own."""
        if "when" not in keys or not self.peers:
            return False
        point = POINT_SYNTAX.fullmatch(keys["when"].get("failpoint", ""))
        return point is None or point["role"] not in (None, *self.pattern.roles)

    def _with_target(self, keys: TomlTable, *, with_clients: bool) -> TomlTable | None:
        if "target" not in keys:
            return keys
        names = self._names(keys["target"], with_clients=with_clients)
        return keys | {"target": names} if names else None

    def _link_fault(self, keys: TomlTable) -> TomlTable | None:
        """All messages are between the node and its clients, so one end must have the node, and the other clients."""
        selector = keys.get("match", keys)
        ends = {key: self._names(selector[key], with_clients=True) for key in ENDS if key in selector}
        senders, receivers = (ends.get(key, [self.node, "clients"]) for key in ENDS)
        selects_requests = self._has_clients(senders) and self._has_node(receivers)
        selects_responses = self._has_node(senders) and self._has_clients(receivers)
        if self._has_unknown_name(senders + receivers):
            return keys
        if not (selects_requests or selects_responses) or not self._has_message(selector):
            return None
        if "match" in keys:  # Each of its ends is one name.
            return keys | {"match": selector | {key: names[0] for key, names in ends.items()}}
        return self._with_target(keys | ends, with_clients=True)

    def _partition(self, keys: TomlTable) -> TomlTable | None:
        """Clients stay with the node of their region, so a partition can only cut off those of other regions."""
        if keys.get("shape") in ("link", "one-way"):
            return self._cut_link(keys)
        if keys.get("shape") == "isolate":
            groups = [[name] for name in _as_list(keys.get("target", self.node))]
        else:  # The other shapes need several nodes, and have no `groups`.
            groups = keys.get("groups", [])

        sides = [self._names(group, with_clients=True) for group in groups]
        if any(map(self._has_unknown_name, sides)):
            return keys
        rest = next((number for number, group in enumerate(groups) if "rest" in group), len(groups))
        sides_of_node = [number for number, side in enumerate(sides) if self._has_node(side)] or [rest]
        cut_off = []
        for region in self._remote_regions:
            side_of_region = next((number for number, side in enumerate(sides) if region in side), rest)
            if side_of_region not in sides_of_node:
                cut_off.append(region)
        if not cut_off:
            return None
        return _without(keys, "shape", "target") | {"groups": [cut_off]}

    def _cut_link(self, keys: TomlTable) -> TomlTable | None:
        default = "rest" if keys["shape"] == "one-way" else "random"
        written = [_as_list(keys.get(key, default)) for key in ENDS]
        one, other = (self._names(end, with_clients=True) for end in written)
        if self._has_unknown_name(one + other):
            return keys
        for end, names, other_names in zip(written, (one, other), (other, one), strict=True):
            if "rest" in end or "all" in end:
                places = [*self._remote_regions, *([] if self._has_node(other_names) else [self.node])]
                names += [place for place in places if place not in (*names, *other_names)]
        for near, far in ((one, other), (other, one)):
            if self._has_node(near) and set(far).intersection(self._remote_regions):
                return keys | {"from": one, "to": other}
        return None

    # Names.

    def _names(self, target: Any, *, with_clients: bool) -> list[str]:
        """Return what a target stands for here. A region without the node counts only `with_clients`."""
        names = []
        for entry in _as_list(target):
            if isinstance(entry, dict):  # It draws a node, and there is only one to draw.
                drawn = self._names(entry.get("random", []), with_clients=False)
                names += [self.node if name == self._home else name for name in drawn]
            elif name := self._name_for(str(entry), with_clients=with_clients):
                names.append(name)
        return list(dict.fromkeys(names))

    def _name_for(self, word: str, *, with_clients: bool) -> str | None:
        if word in (self.node, self._home) or means_clients(word):
            return word
        if word in self._regions:
            return word if with_clients and word in self._remote_regions else None
        patterns = (self.pattern, *self.peers)
        for words in (STANDBY_WORDS, *(pattern.target_words for pattern in patterns)):
            word = words.get(word, word)
        if word in (*WORDS_FOR_THE_NODE, *self.pattern.roles) or any(_holds_data(word, each) for each in patterns):
            return self.node
        return None if word in WORDS_FOR_NO_NODE or self.peers else word

    def _has_unknown_name(self, names: Sequence[str]) -> bool:
        return any(name not in (self.node, *self._regions) and not means_clients(name) for name in names)

    def _has_node(self, names: Sequence[str]) -> bool:
        return self.node in names or self._home in names

    def _has_clients(self, names: Sequence[str]) -> bool:
        return any(means_clients(name) or name in self._client_regions for name in names)

    def _has_message(self, selector: TomlTable) -> bool:
        if "message" not in selector or not self.peers:
            return True
        return selector["message"] in message_types(tuple(self.pattern.roles.values()))

    @property
    def _regions(self) -> TomlTable:
        return _table(_table(self.data, "network"), "regions")

    @property
    def _home(self) -> str | None:
        """The region of the node."""
        return next((region for region, nodes in self._regions.items() if self.node in _as_list(nodes)), None)

    @property
    def _client_regions(self) -> list[Any]:
        return _as_list(_table(self.data, "workload").get("regions") or self._home)

    @property
    def _remote_regions(self) -> list[str]:
        """The regions that have clients, but not the node."""
        return [region for region in self._regions if region in self._client_regions and region != self._home]


def _holds_data(role: str, pattern: Pattern) -> bool:
    """Return whether a role of this pattern has data, unlike a coordinator or a broker beside the databases."""
    if pattern.data_roles and role in pattern.data_roles.names:
        return True
    return role in pattern.roles and pattern.database_role in (None, role)


def _only_node(data: TomlTable) -> str | None:
    nodes = _table(data, "system").get("nodes")
    if isinstance(nodes, list):
        return str(nodes[0]) if len(nodes) == 1 else None
    return "n1" if nodes == 1 else None


def _pattern_of(data: TomlTable, catalogue: Catalogue) -> Pattern | None:
    name = selected_name(data, "system", "pattern", catalogue.patterns)
    return catalogue.load_pattern(name) if name else None


def _table(parent: TomlTable, key: str) -> TomlTable:
    """Return the table at `key`, or an empty one. The loader reports a value that is no table."""
    value = dict(children(parent)).get(key)
    return value if isinstance(value, dict) else {}


def _without(table: TomlTable, *unwanted: str) -> TomlTable:
    return {key: value for key, value in table.items() if key not in unwanted}


def _as_list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]
