"""Resolves the names in an experiment: nodes, clients, roles, servers, messages, events and operations.

Every semantic check takes a `Scope`: the experiment, the names that it defines, and the place to report errors. For a
file with `pattern = "paxos"`, one of the protocols that chaosctl runs itself, and `nodes = 3`:

    scope.check_target("acceptor", path)    # Accepted: Paxos declares this role.
    scope.check_target("n7", path)          # Reports an unknown target.
    scope.check_target("leader", path)      # Reports that paxos has no leader.

If the definition of some names is invalid, as in `nodes = "three"`, references to them are not checked. This avoids
follow-up errors.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from chaosctl.experiment.application import ports_of
from chaosctl.experiment.catalogue import Catalogue, SystemClass
from chaosctl.experiment.model import Experiment, SystemTable, is_client, means_clients
from chaosctl.experiment.placement import find_serving_nodes, place_roles
from chaosctl.experiment.selection import Selection
from chaosctl.experiment.suggestions import nearest_name, unknown_name_text
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.node.messages import RUNNER
from chaosctl.node.pattern import MESSAGE_BROKER, Pattern, server_of
from chaosctl.node.vocabulary import disk_points, event_names, message_types
from chaosctl.support.user_code import is_user_file

MAELSTROM_SERVICES = ("lin-kv", "seq-kv", "lww-kv", "lin-tso")
"""The key-value stores and the timestamp oracle that nodes can send messages to, as in Jepsen's Maelstrom."""

GENERIC_TARGETS = ("random", "minority", "majority", "all")
"""Targets that every system has, resolved when the fault starts."""

LEADER_TARGETS = ("leader", "leaders")
"""Targets that are valid only if chaosctl can tell which node leads."""

RESERVED_NODE_NAMES = (RUNNER, *MAELSTROM_SERVICES, *GENERIC_TARGETS, *LEADER_TARGETS, "rest", "clients")
"""Names that no node may have."""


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
    """The roles of a pattern, or the services of an application. Empty for the user's other systems."""
    messages: tuple[str, ...] | None
    """The types of messages that the file may name. None for the user's own nodes, which may send any type."""
    workload: str | None
    operations: tuple[str, ...] | None
    can_ask_service_for_leader: bool

    @classmethod
    def of(
        cls, experiment: Experiment, catalogue: Catalogue, diagnostics: Diagnostics, selection: Selection
    ) -> "Scope":
        system = experiment.system
        pattern = selection.pattern
        system_class = find_system(system.tested_server and system.tested_server.kind, catalogue)
        return cls(
            experiment=experiment,
            catalogue=catalogue,
            diagnostics=diagnostics,
            pattern=pattern,
            nodes=_node_names(system, diagnostics),
            roles=_role_names(pattern, experiment),
            messages=_message_types(pattern, system),
            workload=selection.workload,
            operations=_operation_names(system, selection.workload, catalogue),
            can_ask_service_for_leader=system_class.has_leader() if system_class else system.has_leader_request,
        )

    @property
    def lacks_roles(self) -> bool:
        """Whether the system is known to have no roles, like the user's own nodes."""
        return self.roles == ()

    def service_placeholders(self) -> tuple[str, ...]:
        """Return the placeholders for the addresses of named services, such as "db:5432"."""
        system = self.experiment.system
        addresses = []
        for name in system.replicas() if system.has_named_services else ():
            service = system.services[name]
            if not service.kind or find_system(service.kind, self.catalogue):
                addresses += [f"{name}:{port}" for port in ports_of(service, system, self.catalogue.load_system)]
        return tuple(addresses)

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
        may_be_maelstrom_service: bool = False,
    ) -> None:
        """Accept a node, a role, the leader, or one of GENERIC_TARGETS. "rest" means the nodes that are not named."""
        if word in MAELSTROM_SERVICES:
            if not may_be_maelstrom_service:
                hint = "Only partitions and message faults can affect it."
                self.diagnostics.add(path, f'"{word}" is a service. {hint}')
            return
        if word in self.servers():
            if not may_be_server:
                hint = "Only the faults crash, pause, disconnect and disk (full) can affect it."
                self.diagnostics.add(path, f'"{word}" is a server. {hint} A crash needs disk = "keep".')
            return
        if word in GENERIC_TARGETS or (may_be_rest and word == "rest"):
            return
        if self._means_leader(word):
            self._check_leader(word, path)
        elif word == "rest":
            self.diagnostics.add(path, '"rest" is only valid in `groups`.')
        elif means_clients(word):
            self.diagnostics.add(path, f'"{word}" is a client. Name the node that it is connected to.')
        else:
            keywords = (*GENERIC_TARGETS, *LEADER_TARGETS) if self.pattern else GENERIC_TARGETS
            self._check_node_or_role(word, path, "target", keywords)

    def check_database(self, word: str, path: KeyPath) -> None:
        """Accept the database server of a node."""
        databases = [name for name in self.servers() if name != MESSAGE_BROKER]
        if not databases:
            self.diagnostics.add(
                path, f'"{word}" is not a database server. To use one, set backend in [system.options].'
            )
        elif word not in databases:
            self.diagnostics.add(path, unknown_name_text("database server", word, databases))

    def check_endpoint(self, word: str, path: KeyPath, *, may_be_leader_or_all: bool = True) -> None:
        """Accept a sender or receiver of messages: a node, a client, a role or one of MAELSTROM_SERVICES."""
        if word in (*MAELSTROM_SERVICES, "clients") or (may_be_leader_or_all and word == "all"):
            return
        if may_be_leader_or_all and self._means_leader(word):
            self._check_leader(word, path)
        elif is_client(word):
            self._check_client(word, path)
        else:
            keywords = (*LEADER_TARGETS, "all") if may_be_leader_or_all else ()
            self._check_node_or_role(word, path, "node, client or role", keywords)

    def check_node(self, word: str, path: KeyPath) -> None:
        """Accept only the name of a node."""
        if self.nodes is not None and word not in self.nodes:
            self.diagnostics.add(path, unknown_name_text("node", word, self.nodes))

    def check_message(self, word: str, path: KeyPath, *, may_be_label: bool = False) -> None:
        """Accept a declared message type. The user's own nodes may send any type.

        In an application, `may_be_label` allows any text. It then describes a message, such as "INSERT payments".
        """
        if may_be_label and self.experiment.is_application:
            return
        self._check_declared(word, path, "message", self.messages or ())

    def check_event(self, word: str, path: KeyPath) -> None:
        """Accept an event that a role of the pattern emits."""
        if self.pattern is not None:
            self._check_declared(word, path, "event", event_names(self.pattern.all_role_classes()))

    def check_point(self, role: str, call: str, path: KeyPath) -> None:
        """Accept a point, which is a place in a role's code at which a fault can start.

        In the point `acceptor.accept:pre`, the role is "acceptor" and the call is "accept". A call is either one of the
        role's disk writes, or the sending of a message, such as "send.prepare".
        """
        if self.pattern is None:
            return
        role_class = self.pattern.roles[role]
        variants = [variant for variant in self.pattern.all_role_classes() if issubclass(variant, role_class)]
        valid_calls = list(disk_points(*variants))  # A broken variant of the role may have writes of its own.
        if self.pattern.broker_role:  # The acknowledgement of a message in the broker is a point too.
            valid_calls.append("acknowledge")

        method, _, message = call.partition(".")
        if method in {"send", "reply", "rpc"} and message:
            self.check_message(message, path)
        elif valid_calls and call not in valid_calls:
            points = [f"{role}.{name}" for name in valid_calls]
            self.diagnostics.add(path, unknown_name_text("point", f"{role}.{call}", points))

    def check_operation(self, word: str, path: KeyPath) -> None:
        """Accept an operation of the workload."""
        if self.operations is not None and word not in self.operations:
            self.diagnostics.add(path, unknown_name_text("operation", word, self.operations))

    def _means_leader(self, word: str) -> bool:
        """Return whether a word means the elected leader. A role of the same name takes precedence."""
        return word in LEADER_TARGETS and word not in (self.roles or ())

    def _check_declared(self, word: str, path: KeyPath, noun: str, names: Sequence[str]) -> None:
        """Accept one of `names`, or any word if the system declares none."""
        if not names or word in names:
            return
        closest = nearest_name(word, names)
        hint = f'Did you mean "{closest}"?' if closest else f"Valid: {', '.join(names)}."
        if self.pattern:
            problem = f'{self.pattern.name} has no {noun} "{word}".'
        else:
            problem = f'chaosctl sees only the requests of clients to a service. It has no {noun} "{word}".'
        self.diagnostics.add(path, f"{problem} {hint}")

    def _check_leader(self, word: str, path: KeyPath) -> None:
        """Report a reference to the leader if chaosctl cannot tell which node leads."""
        if self.can_ask_service_for_leader:
            return
        is_users_system = self.pattern is None and self.roles is not None  # And not merely an unknown pattern.
        if is_users_system:
            system = self.experiment.system
            advice = 'Name a node, or "random".'
            if system.services:
                advice += " Or add `term_led`." if system.tested_server else " Or add a `leader` request."
            self.diagnostics.add(path, f'chaosctl does not know the "{word}" of your own nodes. {advice}')
        elif self.pattern is not None and self.pattern.leader_event is None:
            self.diagnostics.add(path, f'{self.pattern.name} has no leader. Name a node, or "random".')

    def _check_client(self, word: str, path: KeyPath) -> None:
        if self.nodes is None or self.diagnostics.has_error_at("system"):
            return
        # The default number of clients depends on the number of nodes that clients talk to.
        node_count = len(find_serving_nodes(self.experiment, self.pattern))
        client_count = max(self.experiment.workload.client_count(node_count or 1), node_count)
        number = int(word.removeprefix("c"))
        if not 1 <= number <= client_count and not self.diagnostics.has_error_at("workload", "clients"):
            self.diagnostics.add(path, f"unknown client {word}. Valid: c1 to c{client_count}.")

    def _check_node_or_role(self, word: str, path: KeyPath, noun: str, keywords: Sequence[str]) -> None:
        """Accept a node or a role. The caller's other valid `keywords` only appear in the suggestion."""
        if self.nodes is None or self.roles is None:
            return
        if word not in self.nodes and word not in self.roles:
            candidates = list(dict.fromkeys([*self.nodes, *self.roles, *keywords]))
            if nearest_name(word, MAELSTROM_SERVICES):  # Otherwise they would only clutter the list of valid names.
                candidates += MAELSTROM_SERVICES
            self.diagnostics.add(path, unknown_name_text(noun, word, candidates))


def find_system(kind: Any, catalogue: Catalogue) -> SystemClass | None:
    """Return the `System` subclass for a service's `kind`, or None if there is none."""
    exists = Path(kind).is_file() if is_user_file(kind) else kind in catalogue.systems
    return catalogue.load_system(kind) if exists else None


def _node_names(system: SystemTable, diagnostics: Diagnostics) -> tuple[str, ...] | None:
    """Return the distinct names of the nodes, or None if their definition has an error."""
    if diagnostics.has_error_at("system", "nodes") or diagnostics.has_error_at("system", "services"):
        return None
    return tuple(dict.fromkeys(name for name in system.node_names() if name))


def _operation_names(system: SystemTable, workload: str | None, catalogue: Catalogue) -> tuple[str, ...] | None:
    """Return the operations that the services define, or else those of the workload, if it is known."""
    if operations := system.operations():
        return tuple(operations)
    return catalogue.workload_operations(workload) if workload else None


def _role_names(pattern: Pattern | None, experiment: Experiment) -> tuple[str, ...] | None:
    """Return the roles of a pattern or the services of an application, if any. None if the system is invalid."""
    if pattern is not None:
        return tuple(pattern.roles)
    return tuple(place_roles(experiment, None)) if experiment.system.is_external else None


def _message_types(pattern: Pattern | None, system: SystemTable) -> tuple[str, ...] | None:
    """Return the message types that a trigger can wait for, or None if they are unknown."""
    if pattern is not None:
        return message_types(tuple(pattern.roles.values()))
    operations = system.operations()  # Of a service, chaosctl sees only these requests and their answers.
    if not operations:
        return None
    return (*operations, *(f"{name}_ok" for name in operations), "error")
