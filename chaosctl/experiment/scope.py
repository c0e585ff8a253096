"""What the names in one experiment may refer to: nodes, clients, roles, the leader, messages, operations, checks.

Where the file is already wrong about one of these (`nodes = "three"`), names of that sort are not judged: the user
would be told twice.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.experiment.catalogue import Catalogue
from chaosctl.experiment.diagnostics import Diagnostics
from chaosctl.experiment.model import Experiment, Service, is_client, means_clients
from chaosctl.experiment.suggestions import misspelling, nearest, unknown
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.node.messages import RUNNER
from chaosctl.node.pattern import MESSAGE_BROKER, Pattern, server_of
from chaosctl.node.vocabulary import disk_points, event_names, message_types

SERVICES = ("lin-kv", "seq-kv", "lww-kv", "lin-tso")
"""Ids of Maelstrom's services (doc/services.md); no node may have such a name."""

CHOICES = ("random", "minority", "majority", "all")
"""Targets that every system has, resolved when the fault starts."""

LEADERS = ("leader", "leaders")

RESERVED = (RUNNER, *SERVICES, *CHOICES, *LEADERS, "rest", "clients")


class Named(msgspec.Struct, frozen=True):
    """The pattern and the workload that a file names, read before its tables are: nothing waits for a right file.

    A misspelt name counts as the nearest right one, so that what it takes is checked as well.
    """

    pattern: Pattern | None
    workload: str | None
    options: Mapping[str, type[Any]]

    @classmethod
    def of(cls, data: Mapping[str, Any], catalogue: Catalogue) -> "Named":
        """Load the pattern, and the options of both."""
        name = _name(data, "system", "pattern", catalogue.patterns)
        pattern = catalogue.pattern(name) if name else None
        kind = _name(data, "workload", "kind", catalogue.workloads)
        kind = kind or (pattern.workloads[0] if pattern else None)
        options: dict[str, type[Any]] = {"system": pattern.options} if pattern else {}
        if kind:
            options["workload"] = catalogue.workload_options(kind)
        return cls(pattern, kind, options)


class Known(msgspec.Struct, frozen=True):
    """The experiment as far as it could be read, and what its names may be; None where that is in doubt."""

    experiment: Experiment
    catalogue: Catalogue
    diagnostics: Diagnostics
    pattern: Pattern | None
    nodes: tuple[str, ...] | None
    roles: tuple[str, ...] | None
    messages: tuple[str, ...] | None
    workload: str | None
    operations: tuple[str, ...] | None
    has_leader: bool = False
    """Whether the description of a system tells who leads."""

    @classmethod
    def of(cls, experiment: Experiment, catalogue: Catalogue, diagnostics: Diagnostics, named: Named) -> "Known":
        """See what is in doubt."""
        system, pattern, kind = experiment.system, named.pattern, named.workload
        described = described_system(system.service.kind if system.service else None, catalogue)
        nodes_doubted = diagnostics.touches("system", "nodes")
        return cls(
            experiment=experiment,
            catalogue=catalogue,
            diagnostics=diagnostics,
            pattern=pattern,
            nodes=None if nodes_doubted else tuple(dict.fromkeys(name for name in system.node_names() if name)),
            roles=tuple(pattern.roles) if pattern else () if system.is_yours else None,
            messages=_messages(pattern, system.service),
            workload=kind,
            operations=catalogue.workload_operations(kind) if kind else None,
            has_leader=described.has_leader() if described else bool(system.service and system.service.leader),
        )

    def servers(self) -> tuple[str, ...]:
        """Return what this system's servers are called; they come with a backend or a broker that is not embedded."""
        system = self.experiment.system
        if self.diagnostics.touches("system", "options"):  # Nobody knows: any of them.
            return (*(server_of(node) for node in self.nodes or ()), MESSAGE_BROKER)
        if self.pattern is None or self.nodes is None or self.diagnostics.touches("system"):
            return ()
        placement = self.pattern.place(list(self.nodes), system.roles)
        databases = tuple(server_of(node) for node in self.pattern.servers(system.options, placement))
        return (*databases, MESSAGE_BROKER) if self.pattern.broker(system.options) else databases

    def check_target(
        self,
        word: str,
        path: KeyPath,
        *,
        may_be_rest: bool = False,
        may_be_server: bool = False,
        may_be_service: bool = False,
    ) -> None:
        """Note where a fault's target is no node, role, leader or choice."""
        if word in SERVICES:
            if not may_be_service:
                only = "Only partitions and message faults can affect it."
                self.diagnostics.add(path, f'"{word}" is a service. {only}')
            return
        if word in self.servers():
            if not may_be_server:
                only = "Only the faults crash, pause, disconnect and disk (full) can affect it."
                self.diagnostics.add(path, f'"{word}" is a server. {only} A crash needs disk = "keep".')
            return
        if word in CHOICES or (may_be_rest and word == "rest"):
            return
        if word in LEADERS and not (self.roles and word in self.roles):
            self._check_leader(word, path)
        elif word == "rest":
            self.diagnostics.add(path, '"rest" is only valid in `groups`.')
        elif means_clients(word):
            self.diagnostics.add(path, f'"{word}" is a client. Name the node that it is connected to.')
        else:
            self._check_among(word, path, "target", (*CHOICES, *(LEADERS if self.pattern else ())))

    def check_database(self, word: str, path: KeyPath) -> None:
        """Note where a fault's target is no node's database server."""
        databases = [name for name in self.servers() if name != MESSAGE_BROKER]
        none = f'"{word}" is not a database server. To use one, set backend in [system.options].'
        if word not in databases:
            self.diagnostics.add(path, unknown("database server", word, databases) if databases else none)

    def check_endpoint(self, word: str, path: KeyPath, *, leads: bool = True) -> None:
        """Note where a message's `from` or `to` is no node, client, role or (where it may be) the leader."""
        if word in SERVICES or (word == "all" if leads else word == "clients"):
            return
        if word in LEADERS and leads and not (self.roles and word in self.roles):
            self._check_leader(word, path)
        elif is_client(word):
            self._check_client(word, path)
        else:
            self._check_among(word, path, "node, client or role", (*LEADERS, "all") if leads else ())

    def check_node(self, word: str, path: KeyPath) -> None:
        """Note where this is no node's name."""
        if self.nodes is not None and word not in self.nodes:
            self.diagnostics.add(path, unknown("node", word, self.nodes))

    def check_message(self, word: str, path: KeyPath) -> None:
        """Note a message type that nothing in the pattern declares; a user's command may have any."""
        self._check_declared(word, path, "message", self.messages or ())

    def check_event(self, word: str, path: KeyPath) -> None:
        """Note an event that no role of the pattern reports."""
        if self.pattern is not None:
            self._check_declared(word, path, "event", event_names(self.pattern.all_role_classes()))

    def check_point(self, role: str, call: str, path: KeyPath) -> None:
        """Note a point that the role does not have: a write to its disk, or a message that is sent."""
        if self.pattern is None:
            return
        variants = [each for each in self.pattern.all_role_classes() if issubclass(each, self.pattern.roles[role])]
        names = (*disk_points(*variants), *(["acknowledge"] if self.pattern.broker_role else []))
        way, _, message = call.partition(".")
        if way in {"send", "reply", "rpc"} and message:
            self.check_message(message, path)
        elif names and call not in names:
            self.diagnostics.add(path, unknown("point", f"{role}.{call}", [f"{role}.{name}" for name in names]))

    def check_operation(self, word: str, path: KeyPath) -> None:
        """Note an operation (f) that the workload does not have."""
        if self.operations is not None and word not in self.operations:
            self.diagnostics.add(path, unknown("operation", word, self.operations))

    def _check_declared(self, word: str, path: KeyPath, what: str, names: Sequence[str]) -> None:
        if names and word not in names:
            near = nearest(word, names)
            hint = f'Did you mean "{near}"?' if near else f"Valid: {', '.join(names)}."
            owner = self.pattern.name if self.pattern else "chaosctl sees only the requests of clients to a service. It"
            self.diagnostics.add(path, f'{owner} has no {what} "{word}". {hint}')

    def _check_leader(self, word: str, path: KeyPath) -> None:
        if self.has_leader:
            return
        if self.roles == ():
            service = self.experiment.system.service
            advice = 'Name a node, or "random".'
            if service is not None:
                advice += " Or add `term_led`." if service.kind else " Or add a `leader` request to [system.service]."
            self.diagnostics.add(path, f'chaosctl does not know the "{word}" of your own nodes. {advice}')
        elif self.pattern is not None and self.pattern.leader_event is None:
            self.diagnostics.add(path, f'{self.pattern.name} has no leader. Name a node, or "random".')

    def _check_client(self, word: str, path: KeyPath) -> None:
        clients = self.experiment.workload.client_count(nodes=1)
        if not 1 <= int(word[1:]) <= clients and not self.diagnostics.touches("workload", "clients"):
            self.diagnostics.add(path, f"unknown client {word}. Valid: c1 to c{clients}.")

    def _check_among(self, word: str, path: KeyPath, what: str, more: Sequence[str]) -> None:
        if self.nodes is None or self.roles is None:
            return
        if word not in self.nodes and word not in self.roles:
            more = (*more, *SERVICES) if nearest(word, SERVICES) else more
            self.diagnostics.add(path, unknown(what, word, (*self.nodes, *self.roles, *more)))


def is_own_file(kind: Any) -> bool:
    """Return whether a system's kind is a description in a file of the user."""
    return isinstance(kind, str) and kind.endswith(".py")


def described_system(kind: Any, catalogue: Catalogue) -> Any:
    """Return the description of a system (systems/system.py); None where there is none of this name."""
    is_there = Path(kind).is_file() if is_own_file(kind) else kind in catalogue.systems
    return catalogue.system(kind) if is_there else None


def _messages(pattern: Pattern | None, service: Service | None) -> tuple[str, ...] | None:
    """Return the message types that a trigger can wait for; None where they are unknown, as with a user's command."""
    if pattern is not None:
        return message_types(tuple(pattern.roles.values()))
    if service is None or service.operations is None or service.kind is not None:
        return None
    operations = service.operations.given()
    return (*operations, *(f"{name}_ok" for name in operations), "error")


def _name(data: Mapping[str, Any], table: str, key: str, names: Sequence[str]) -> str | None:
    inside = data.get(misspelling(table, data) or table)
    if isinstance(inside, list) and inside:  # [[system]] for [system]: noted elsewhere, and read all the same.
        inside = inside[0]
    word = inside.get(misspelling(key, inside) or key) if isinstance(inside, dict) else None
    if not isinstance(word, str):
        return None
    return word if word in names else nearest(word, names)
