"""Resolves the names in an experiment: nodes, clients, roles, servers, messages, events and operations.

If the definition of some names is invalid, as in `nodes = "three"`, references to them are not checked. This avoids
follow-up errors.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.experiment.catalogue import Catalogue, SystemClass
from chaosctl.experiment.diagnostics import Diagnostics
from chaosctl.experiment.model import Experiment, System, is_client, means_clients
from chaosctl.experiment.suggestions import misspelling, nearest, unknown
from chaosctl.experiment.toml_positions import KeyPath
from chaosctl.node.messages import RUNNER
from chaosctl.node.pattern import MESSAGE_BROKER, Pattern, server_of
from chaosctl.node.vocabulary import disk_points, event_names, message_types
from chaosctl.registry import is_own_file

SERVICES = ("lin-kv", "seq-kv", "lww-kv", "lin-tso")
"""The names of Maelstrom's built-in services."""

CHOICES = ("random", "minority", "majority", "all")
"""Targets that every system has, resolved when the fault starts."""

LEADERS = ("leader", "leaders")

RESERVED = (RUNNER, *SERVICES, *CHOICES, *LEADERS, "rest", "clients")
"""Names that no node may have."""


class Selection(msgspec.Struct, frozen=True):
    """The pattern and workload that a file selects, read from the raw TOML so that other errors do not matter.

    A misspelt name counts as the closest valid one, so that its options are checked too.
    """

    pattern: Pattern | None
    workload: str | None
    options: Mapping[str, type[Any]]
    """The options struct for the tables "system" and "workload"."""

    @classmethod
    def of(cls, data: Mapping[str, Any], catalogue: Catalogue) -> "Selection":
        name = _selected_name(data, "system", "pattern", catalogue.patterns)
        pattern = catalogue.pattern(name) if name else None
        kind = _selected_name(data, "workload", "kind", catalogue.workloads)

        options: dict[str, type[Any]] = {}
        if pattern:
            options["system"] = pattern.options
            kind = kind or pattern.workloads[0]
        if kind:
            options["workload"] = catalogue.workload_options(kind)
        return cls(pattern, kind, options)


class Scope(msgspec.Struct, frozen=True):
    """An experiment under validation, and the names that it may refer to.

    A field is None if its names cannot be determined. The `check_*` methods report an invalid `word` to `diagnostics`
    at `path`. They do not raise.
    """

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
    """Whether the system is a service that can be asked for its leader."""

    @classmethod
    def of(
        cls, experiment: Experiment, catalogue: Catalogue, diagnostics: Diagnostics, selection: Selection
    ) -> "Scope":
        system = experiment.system
        pattern = selection.pattern
        kind = selection.workload
        system_class = find_system(system.service.kind if system.service else None, catalogue)
        return cls(
            experiment=experiment,
            catalogue=catalogue,
            diagnostics=diagnostics,
            pattern=pattern,
            nodes=_nodes(system, diagnostics),
            roles=_roles(pattern, experiment),
            messages=_messages(pattern, system),
            workload=kind,
            operations=_operations(system, kind, catalogue),
            has_leader=system_class.has_leader() if system_class else system.has_leader_request,
        )

    def servers(self) -> tuple[str, ...]:
        """Return the names of the pattern's external database servers and message broker."""
        system = self.experiment.system
        if self.diagnostics.has_error_at("system", "options"):  # The backend is unknown, so accept any server.
            return (*(server_of(node) for node in self.nodes or ()), MESSAGE_BROKER)
        if self.pattern is None or self.nodes is None or self.diagnostics.has_error_at("system"):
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
        """Accept a node, a role, the leader, one of CHOICES, and whatever the flags allow."""
        if word in SERVICES:
            if not may_be_service:
                hint = "Only partitions and message faults can affect it."
                self.diagnostics.add(path, f'"{word}" is a service. {hint}')
            return
        if word in self.servers():
            if not may_be_server:
                hint = "Only the faults crash, pause, disconnect and disk (full) can affect it."
                self.diagnostics.add(path, f'"{word}" is a server. {hint} A crash needs disk = "keep".')
            return
        if word in CHOICES or (may_be_rest and word == "rest"):
            return
        if self._means_leader(word):
            self._check_leader(word, path)
        elif word == "rest":
            self.diagnostics.add(path, '"rest" is only valid in `groups`.')
        elif means_clients(word):
            self.diagnostics.add(path, f'"{word}" is a client. Name the node that it is connected to.')
        else:
            keywords = (*CHOICES, *LEADERS) if self.pattern else CHOICES
            self._check_node_or_role(word, path, "target", keywords)

    def check_database(self, word: str, path: KeyPath) -> None:
        """Accept the database server of a node."""
        databases = [name for name in self.servers() if name != MESSAGE_BROKER]
        no_databases = f'"{word}" is not a database server. To use one, set backend in [system.options].'
        if word not in databases:
            self.diagnostics.add(path, unknown("database server", word, databases) if databases else no_databases)

    def check_endpoint(self, word: str, path: KeyPath, *, may_be_leader: bool = True) -> None:
        """Accept a sender or receiver of messages: a node, client, role or service, and optionally the leader."""
        if word in (*SERVICES, "clients") or (may_be_leader and word == "all"):
            return
        if may_be_leader and self._means_leader(word):
            self._check_leader(word, path)
        elif is_client(word):
            self._check_client(word, path)
        else:
            self._check_node_or_role(word, path, "node, client or role", (*LEADERS, "all") if may_be_leader else ())

    def check_node(self, word: str, path: KeyPath) -> None:
        if self.nodes is not None and word not in self.nodes:
            self.diagnostics.add(path, unknown("node", word, self.nodes))

    def check_message(self, word: str, path: KeyPath, *, may_be_label: bool = False) -> None:
        """Accept a declared message type. The user's own nodes may send any type, and an application any label."""
        if may_be_label and self.experiment.is_application:
            return
        self._check_declared(word, path, "message", self.messages or ())

    def check_event(self, word: str, path: KeyPath) -> None:
        """Accept an event that a role of the pattern emits."""
        if self.pattern is not None:
            self._check_declared(word, path, "event", event_names(self.pattern.all_role_classes()))

    def check_point(self, role: str, call: str, path: KeyPath) -> None:
        """Accept one of the role's disk writes, or the sending of a message."""
        if self.pattern is None:
            return
        role_class = self.pattern.roles[role]
        variants = [variant for variant in self.pattern.all_role_classes() if issubclass(variant, role_class)]
        names = list(disk_points(*variants))
        if self.pattern.broker_role:
            names.append("acknowledge")
        method, _, message = call.partition(".")
        if method in {"send", "reply", "rpc"} and message:
            self.check_message(message, path)
        elif names and call not in names:
            self.diagnostics.add(path, unknown("point", f"{role}.{call}", [f"{role}.{name}" for name in names]))

    def check_operation(self, word: str, path: KeyPath) -> None:
        """Accept an operation of the workload."""
        if self.operations is not None and word not in self.operations:
            self.diagnostics.add(path, unknown("operation", word, self.operations))

    def _means_leader(self, word: str) -> bool:
        """Return whether a word means the elected leader. A role of the same name takes precedence."""
        return word in LEADERS and word not in (self.roles or ())

    def _check_declared(self, word: str, path: KeyPath, noun: str, names: Sequence[str]) -> None:
        if names and word not in names:
            near = nearest(word, names)
            hint = f'Did you mean "{near}"?' if near else f"Valid: {', '.join(names)}."
            owner = self.pattern.name if self.pattern else "chaosctl sees only the requests of clients to a service. It"
            self.diagnostics.add(path, f'{owner} has no {noun} "{word}". {hint}')

    def _check_leader(self, word: str, path: KeyPath) -> None:
        """Report a reference to the leader if chaosctl cannot tell which node leads."""
        if self.has_leader:
            return
        if self.pattern is None and self.roles is not None:
            service = self.experiment.system.service
            advice = 'Name a node, or "random".'
            if service is not None:
                advice += " Or add `term_led`." if service.kind else " Or add a `leader` request to [system.service]."
            self.diagnostics.add(path, f'chaosctl does not know the "{word}" of your own nodes. {advice}')
        elif self.pattern is not None and self.pattern.leader_event is None:
            self.diagnostics.add(path, f'{self.pattern.name} has no leader. Name a node, or "random".')

    def _check_client(self, word: str, path: KeyPath) -> None:
        clients = self.experiment.workload.client_count(nodes=1)
        if not 1 <= int(word[1:]) <= clients and not self.diagnostics.has_error_at("workload", "clients"):
            self.diagnostics.add(path, f"unknown client {word}. Valid: c1 to c{clients}.")

    def _check_node_or_role(self, word: str, path: KeyPath, noun: str, keywords: Sequence[str]) -> None:
        """Accept a node or a role. The caller's other valid `keywords` only appear in the suggestion."""
        if self.nodes is None or self.roles is None:
            return
        if word not in self.nodes and word not in self.roles:
            candidates = list(dict.fromkeys([*self.nodes, *self.roles, *keywords]))
            if nearest(word, SERVICES):
                candidates += SERVICES
            self.diagnostics.add(path, unknown(noun, word, candidates))


def find_system(kind: Any, catalogue: Catalogue) -> SystemClass | None:
    """Return the `System` subclass for `system.service.kind`, or None if there is none."""
    exists = Path(kind).is_file() if is_own_file(kind) else kind in catalogue.systems
    return catalogue.system(kind) if exists else None


def _nodes(system: System, diagnostics: Diagnostics) -> tuple[str, ...] | None:
    """Return the distinct names of the nodes, or None if their definition has an error."""
    if diagnostics.has_error_at("system", "nodes") or diagnostics.has_error_at("system", "services"):
        return None
    return tuple(dict.fromkeys(name for name in system.node_names() if name))


def _operations(system: System, workload: str | None, catalogue: Catalogue) -> tuple[str, ...] | None:
    """Return the operations that the services define, or else those of the workload, if it is known."""
    if operations := system.operations():
        return tuple(operations)
    return catalogue.workload_operations(workload) if workload else None


def _roles(pattern: Pattern | None, experiment: Experiment) -> tuple[str, ...] | None:
    """Return the roles of a pattern or the services of an application, if any. None if the system is invalid."""
    if pattern is not None:
        return tuple(pattern.roles)
    if experiment.is_application:
        return tuple(experiment.system.replicas())
    return () if experiment.system.is_yours else None


def _messages(pattern: Pattern | None, system: System) -> tuple[str, ...] | None:
    """Return the message types that a trigger can wait for, or None if they are unknown."""
    if pattern is not None:
        return message_types(tuple(pattern.roles.values()))
    operations = system.operations()
    if not operations:
        return None
    return (*operations, *(f"{name}_ok" for name in operations), "error")


def _selected_name(data: Mapping[str, Any], table: str, key: str, names: Sequence[str]) -> str | None:
    """Return the one of `names` at `table.key`, tolerating misspellings of the table, key and value."""
    content = data.get(misspelling(table, data) or table)
    if isinstance(content, list) and content:  # [[system]] instead of [system], which tables.py reports.
        content = content[0]
    if not isinstance(content, dict):
        return None
    word = content.get(misspelling(key, content) or key)
    if not isinstance(word, str):
        return None
    return word if word in names else nearest(word, names)
