"""The faults that the page offers, and which of them a command of the player starts or ends.

The functions here get the player's earlier faults in two lists. A crash of n1 "at the next vote" is among the `armed`
until that vote comes, and then among the `active` until the player ends it. Its `state` is "down" in both lists.
"""

from collections.abc import Iterator, Sequence
from itertools import product
from typing import Any, Literal, NamedTuple

from chaosctl.experiment.values import TomlTable, duration_text
from chaosctl.faults.wording import Names, name_nodes
from chaosctl.play.moves import Action, MoveRefused, PlayerCommand, PlayerFault
from chaosctl.recording.recording import RunInfo
from chaosctl.recording.records import MessageRow
from chaosctl.runner.plan import Plan
from chaosctl.services.experiment.model import ServiceSystem
from chaosctl.support.text import safe_name

SLOW_S = 0.1
"""The delay that the move "slow" adds to each message. On a slow network, it grows with the timeouts."""

DROP_LEAD_NS = 1
"""A fault that drops a message in flight starts this long before it was sent, so that nothing earlier changes."""

BLOCKING_STATES: dict[str, tuple[str, ...]] = {
    "crash": ("down",),
    "arm": ("down",),
    "pause": ("down", "paused"),
    "slow": ("down", "slow"),
}
"""For each action on nodes, the states of a node in which the action would change nothing."""


class OperatorChoice(NamedTuple):
    """A command of an operator that the page offers, with its keys for `[[faults]]` and the nodes that know it."""

    fault_keys: TomlTable
    hosts: Sequence[str]


class FaultMenu:
    """The faults that are possible in one system. Its methods raise MoveRefused if a fault would change nothing."""

    def __init__(self, plan: Plan, info: RunInfo) -> None:
        self.steps = _steps(plan, info)
        """The `when` of each step for which an armed fault can wait, by its label on the page."""
        self.commands = _commands(plan)
        """Each command of an operator by its label on the page."""
        self._plan = plan
        self._nodes = info.nodes

    def faults_to_start(
        self, command: PlayerCommand, active: list[PlayerFault], armed: list[PlayerFault]
    ) -> list[PlayerFault]:
        if command.action == "drop-next":
            return [self._drop_next(command.name, command.nodes)]
        if command.action == "operate":
            return [self._operate(command.name, command.nodes, active)]
        if not command.nodes:
            raise MoveRefused("First click a node to select it.")
        if command.action in ("isolate", "cut", "split"):
            return [self._partition(command.action, command.nodes, active)]
        return self._node_faults(command, active, armed)

    def _drop_next(self, name: str, nodes: list[str]) -> PlayerFault:
        if "message" not in self.steps.get(name, {}):
            raise MoveRefused("First choose a kind of message. An event cannot be dropped.")
        if len(nodes) > 1:
            raise MoveRefused("Choose the one node that sends the message, or none.")
        message = dict(self.steps[name])
        words = f"the next {name} will be dropped"
        if nodes:
            message["from"] = nodes[0]
            words = f"the next {name} of {nodes[0]} will be dropped"
        # The message that starts the loss is also the only one that it hits.
        table = {"kind": "loss", "when": message, "match": message | {"count": 1}}
        return PlayerFault(f"drop-{safe_name(message['message'])}", "", table, armed_words=words, is_instant=True)

    def _operate(self, label: str, nodes: list[str], active: list[PlayerFault]) -> PlayerFault:
        """Return a command for the chosen nodes, or else for all running nodes that know it."""
        if label not in self.commands:
            raise MoveRefused("First choose a command.")
        keys, hosts = self.commands[label]
        running_hosts = set(hosts) - _nodes_in("down", active)
        chosen = nodes or hosts
        targets = [node for node in chosen if node in running_hosts]
        if not targets:
            raise MoveRefused(f'"{label}" needs a running node among {", ".join(hosts)}.')
        table = {"kind": "operator", **keys, "target": _target(targets)}
        return PlayerFault(safe_name(keys["command"]), "", table, is_instant=True)

    def _partition(self, action: Action, nodes: list[str], active: list[PlayerFault]) -> PlayerFault:
        others = [node for node in self._nodes if node not in nodes]
        table: TomlTable = {"kind": "partition"}
        if action == "cut":
            if len(nodes) != 2:
                raise MoveRefused("A link has two ends. Choose two nodes, or click on the link.")
            words = f"the link {' - '.join(nodes)} is cut"
            pairs = [nodes]
            table |= {"shape": "link", "from": nodes[0], "to": nodes[1]}
        elif action == "split":
            words = f"{' '.join(nodes)} | {' '.join(others)}"
            pairs = [[one, other] for one, other in product(nodes, others)]
            table |= {"groups": [nodes, others]}
        else:
            words = f"{_nodes_are(nodes)} isolated"
            pairs = [[one, other] for one, other in product(nodes, self._nodes) if other != one]
            table |= {"shape": "isolate", "target": _target(nodes)}
        if not pairs:
            raise MoveRefused("No other node is left. Choose only the nodes of one side.")
        cuts = frozenset(map(frozenset, pairs))
        if cuts <= {cut for fault in active for cut in fault.cuts}:
            raise MoveRefused("These links are already cut.")
        if _nodes_in("down", active).issuperset(nodes):
            raise MoveRefused(f"{_nodes_are(nodes)} down, so no message would be lost.")
        return PlayerFault(_name(action, nodes), words, table, cuts=cuts)

    def _node_faults(
        self, command: PlayerCommand, active: list[PlayerFault], armed: list[PlayerFault]
    ) -> list[PlayerFault]:
        """Return the faults for "pause", "slow", "crash" or "arm". Each stopped node has its own, to restart alone."""
        action, nodes = command.action, command.nodes
        for state in BLOCKING_STATES[action]:
            if affected := [node for node in nodes if node in _nodes_in(state, active)]:
                raise MoveRefused(f"{_nodes_are(affected)} {state} already.")
        if action == "pause":
            return [_stop("pause", node, "paused") for node in nodes]
        if action == "slow":
            amount = duration_text(round(SLOW_S * self._plan.subject.timeouts.factor, 3))
            table = {"kind": "delay", "target": _target(nodes), "amount": amount}
            words = f"{_nodes_are(nodes)} slow by {amount}"
            return [PlayerFault(_name(action, nodes), words, table, "slow", frozenset(nodes))]
        if affected := [node for node in nodes if node in _nodes_in("down", armed)]:
            raise MoveRefused(f"A crash of {name_nodes(affected)} is already armed.")
        return [self._crash(command, node) for node in nodes]

    def _crash(self, command: PlayerCommand, node: str) -> PlayerFault:
        """Return a crash that strikes at once, or for "arm", at the next step that the command names."""
        crash = _stop("crash", node, "down")
        if command.action == "crash":
            return crash
        if command.name not in self.steps:
            raise MoveRefused("First choose a step of the protocol.")
        words = f"{node} will crash at the next {command.name}"
        return crash._replace(table=crash.table | {"when": self.steps[command.name]}, armed_words=words)


def fault_to_drop(message_id: Any, now_ns: int, messages: Sequence[MessageRow]) -> PlayerFault:
    """Return a fault that drops a message which is under way.

    The fault selects the message by type, sender and receiver, and by its position among the like messages that were
    sent at the same instant.
    """
    rows = [row for row in messages if row.id == message_id and row.time <= now_ns]
    # A second row means that the message has arrived, or is lost. And no fault can start before time 0.
    if len(rows) != 1 or rows[0].time <= 0:
        raise MoveRefused("This message is not in flight. Step back to drop it.")
    [sent] = rows
    alike = [
        row.id
        for row in messages
        if (row.time, row.status, row.src, row.dest, row.type) == (sent.time, "sent", sent.src, sent.dest, sent.type)
    ]
    match = {"message": sent.type, "from": sent.src, "to": sent.dest, "nth": alike.index(sent.id) + 1}
    table = {"kind": "loss", "match": match, "at": f"{sent.time - DROP_LEAD_NS}ns"}
    return PlayerFault(f"drop-{safe_name(sent.type)}", "", table, is_instant=True)


def faults_to_end(command: PlayerCommand, active: list[PlayerFault], armed: list[PlayerFault]) -> list[PlayerFault]:
    """Return the faults that a command ends. Raises MoveRefused if there are none."""
    if command.action == "end":
        faults = [each for each in active + armed if each.name == command.name]
        why_none = "That fault has already ended."
    elif command.action == "heal":
        faults = active + armed
        why_none = "No fault is active."
    else:  # "restart", which also resumes a paused node.
        faults = [each for each in active if each.state in ("down", "paused")]
        why_none = "No node is down or paused."
        if command.nodes:
            faults = [each for each in faults if each.nodes.intersection(command.nodes)]
            why_none = "No chosen node is down or paused."
    if not faults:
        raise MoveRefused(why_none)
    return faults


def _steps(plan: Plan, info: RunInfo) -> dict[str, dict[str, str]]:
    """Return the `when` of each step, with the key messages of the pattern first."""
    messages = [name for name in plan.subject.message_types() if name not in info.vocabulary.periodic_messages]
    order = [*info.vocabulary.key_messages, *messages]
    messages.sort(key=order.index)
    steps = {f"message {name}": {"message": name} for name in messages}
    return steps | {f"event {name}": {"event": name} for name in info.vocabulary.key_events}


def _commands(plan: Plan) -> dict[str, OperatorChoice]:
    """Return each command by its label, with the nodes of all roles or services that know it."""
    commands: dict[str, OperatorChoice] = {}
    for label, (keys, hosts) in _declared_commands(plan):
        earlier_hosts = commands[label].hosts if label in commands else ()
        commands[label] = OperatorChoice(keys, list(dict.fromkeys([*earlier_hosts, *hosts])))
    return commands


def _declared_commands(plan: Plan) -> Iterator[tuple[str, OperatorChoice]]:
    """Yield the commands of a pattern with each choice of their arguments, or the actions of a service."""
    subject = plan.subject
    system = plan.experiment.system
    if isinstance(system, ServiceSystem):
        for service, nodes in system.replicas().items():
            for name in system.services[service].actions:
                yield name, OperatorChoice({"command": name}, nodes)
    if not subject.pattern:
        return
    for role_name, role in subject.pattern.roles.items():
        for name, arguments in role.operator_commands.items():
            # An argument without choices is a node.
            choices = [valid_values or subject.nodes for valid_values in arguments.values()]
            for values in product(*choices):
                keys: TomlTable = {"command": name}
                if values:
                    keys["arguments"] = dict(zip(arguments, values, strict=True))
                yield " ".join([name, *values]), OperatorChoice(keys, subject.placement[role_name])


def _stop(kind: Action, node: str, state: Literal["down", "paused"]) -> PlayerFault:
    return PlayerFault(
        _name(kind, [node]), f"{node} is {state}", {"kind": kind, "target": node}, state, frozenset([node])
    )


def _nodes_in(state: str, faults: list[PlayerFault]) -> set[str]:
    nodes: set[str] = set()
    for fault in faults:
        if fault.state == state:
            nodes |= fault.nodes
    return nodes


def _name(action: Action, nodes: list[str]) -> str:
    return "-".join([action, *nodes])


def _target(nodes: list[str]) -> str | list[str]:
    return nodes[0] if len(nodes) == 1 else nodes


def _nodes_are(nodes: list[str]) -> str:
    """Return the start of a sentence, such as "n1 is"."""
    return f"{name_nodes(nodes)} {Names(nodes).be(len(nodes))}"
