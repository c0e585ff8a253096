"""The moves of a player, and the experiment file that they make.

A move starts a fault on named nodes, ends faults, or sends an operation. A click on "Crash" at 1.2 s and one on
"Restart" at 2 s become:

    [[faults]]
    name = "crash-n2"
    kind = "crash"
    target = "n2"
    at = "1.2s"
    duration = "800ms"

The rest of the file is the original experiment, without its faults and its expected verdict. Every move is validated by
the ordinary loader, so a game can do only what a file can do.

A fault is *armed* if it does not start at once, but waits for a *step* of the protocol: the next message or event of
some type. For example, the player can arm a crash of n1 at the next "vote".

Operations come from either a *load*, which the workload generates at some rate, or a *script*, which lists them one by
one. A file cannot have both. So the player's first operation turns the load off: the operations that the load has sent
so far become the start of the script, and the player's operations follow them.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy, deepcopy
from itertools import count, product
from pathlib import Path
from random import Random
from typing import Any, Literal, NamedTuple

import msgspec

from chaosctl.analysis.history.files.recorder import Rows
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.history.records import MessageRow, Operation
from chaosctl.experiment import library
from chaosctl.experiment.load import load
from chaosctl.experiment.toml.diagnostics import Diagnostics
from chaosctl.experiment.toml.dump import dump_tables
from chaosctl.experiment.toml.overrides import apply_overrides, parse_path
from chaosctl.experiment.toml.parsing import decode, parse, read_experiment_file
from chaosctl.experiment.values import TomlTable, duration_text
from chaosctl.faults.row import FaultRow
from chaosctl.faults.wording import is_or_are, name_nodes
from chaosctl.node.pattern import Options
from chaosctl.patterns import PATTERNS
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.plan import Plan
from chaosctl.runner.planning import plan_of
from chaosctl.runner.subjects import subject_of
from chaosctl.runner.subjects.pattern import PatternSubject
from chaosctl.runner.workloads.workload import Invocation, Workload
from chaosctl.search.shrink.single_messages import script_of
from chaosctl.services.experiment.application_model import ApplicationExperiment
from chaosctl.services.experiment.model import ServiceSystem
from chaosctl.support import masking, progress
from chaosctl.support.error_messages import converting_errors
from chaosctl.support.errors import BadInput
from chaosctl.support.text import as_sentence, safe_name, shell_argument, space_units
from chaosctl.support.units import NS_PER_MS, NS_PER_S, to_ns
from chaosctl.support.user_code import is_user_file

RATE = 10
"""Operations per second. At this rate, the eye can follow them, and a simulation soon catches up after a move."""

LATENCY = "10ms"
"""The latency of a simulated link. At the usual 1 ms, an election is over before anybody has seen it."""

SYNC = "5ms"
"""The time that a simulated disk takes to sync. At the usual 0 ms, nobody would see data that is not on disk yet."""

MAX_OPTION_VALUES = {"accounts": 6, "keys": 3}
"""Upper limits for these options in a built-in experiment, so that all of its data fits on the page."""

SLOW_S = 0.1
"""The delay that the move "slow" adds to each message. On a slow network, it grows with the timeouts."""

PLAY_ON_NS = NS_PER_S
"""A game lasts at least this long after its last fault has started, so that the fault has an effect."""

MAX_MOVES = 200
EXAMPLE_DRAWS = 2 * MAX_MOVES
"""How many operations are drawn from the workload, as suggestions for what the player can send."""

KEYS_OF_MOVES = ("name", "description", "duration", "faults", "stepwise")
"""The top-level keys that the game writes itself."""

DROPPED_KEYS = {
    "": ("swarm", "verify", "generated"),
    "workload": ("script", "stages", "partition_writes"),
    "expect": ("verdict", "violates"),
}
"""The keys that depend on the faults and times of the original file, by table. "" is the top level."""

KEYS_OF_LOAD = ("arrivals", "retries", "backoff", "burst", "regions")
"""The keys of `[workload]` that a file with a script cannot have."""

BLOCKING_STATES: dict[str, tuple[str, ...]] = {
    "crash": ("down",),
    "arm": ("down",),
    "pause": ("down", "paused"),
    "slow": ("down", "slow"),
}
"""For each action on nodes, the states of a node in which the action would change nothing."""

Action = Literal[
    "crash", "pause", "isolate", "slow", "cut", "split", "arm", "drop-next", "drop", "operate",
    "restart", "heal", "end", "send", "load-off",
]  # fmt: skip


class MoveRefused(Exception):
    """A move would have no effect, or is not possible. The text tells the player why."""


class PlayerCommand(msgspec.Struct, forbid_unknown_fields=True):
    """What the player asks for.

    The meaning of `name` and `value` depends on the action:

        arm, drop-next   `name` is the label of a step, as in `Game.steps`
        operate          `name` is the label of an operator's command, as in `Game.commands`
        end              `name` is the fault to end
        send             `name` is the operation, and `value` is its value
        drop             `value` is the ID of the message
    """

    action: Action
    nodes: list[str] = []
    name: str = ""
    value: Any = None


class PlayerFault(NamedTuple):
    """A fault of the player, with its table for `[[faults]]` but without times."""

    name: str
    words: str
    """What it does while it lasts, such as "n2 is down". It is empty if the fault `is_instant`."""
    table: TomlTable
    state: Literal["down", "paused", "slow", ""] = ""
    nodes: frozenset[str] = frozenset()
    """The nodes that the fault puts into `state`."""
    cuts: frozenset[frozenset[str]] = frozenset()
    """The links that the fault cuts, each as the set of its two nodes."""
    armed_words: str = ""
    """What the page says while the fault is armed, such as "n2 will crash at the next message vote"."""
    is_instant: bool = False
    """Whether it ends by itself as soon as it has started."""

    @property
    def is_armed(self) -> bool:
        """Whether it starts at a step of the protocol, and not at once."""
        return "when" in self.table


class Move(NamedTuple):
    """Starts a fault, ends others, or adds to the script. Each move has a millisecond of its own."""

    time_ns: int
    start: PlayerFault | None
    ends: tuple[str, ...] = ()
    script: tuple[TomlTable, ...] | None = None
    """The operations that the move adds to the script. Any value but None turns the load off, even an empty tuple."""


class MoveTables(NamedTuple):
    """What moves put into the file. `script` is None while the load is on."""

    faults: list[TomlTable]
    script: list[TomlTable] | None = None


class OperatorChoice(NamedTuple):
    """A command of an operator that the page offers, with its keys for `[[faults]]` and the nodes that know it."""

    fault_keys: TomlTable
    hosts: Sequence[str]


class Game:
    """An experiment with the moves so far. Raises BadInput if it cannot be played.

    Several methods take the rows of faults.jsonl, because only those tell when an armed crash has happened.
    """

    def __init__(self, experiment: str, overrides: Sequence[str], *, on_processes: bool) -> None:
        self.moves: list[Move] = []
        """The moves so far. Each change makes a new list, so that another thread can detect a change with `is`."""
        source, text, self._stem = _find(experiment)
        original = load(text, catalogue(), file=str(source), overrides=overrides)
        if isinstance(original, ApplicationExperiment):
            raise BadInput(
                f"{source}: an application cannot be played, because its bugs need a fault at one exact message. "
                f"To try them all, use: chaosctl explore {shell_argument(source)}"
            )
        subject = subject_of(original)
        self.is_simulated = not (on_processes or subject.why_not_simulated(source))
        is_built_in = bool(library.built_in_name(source))
        # If the player has named only a pattern, and no experiment, use the settings that the pattern declares for
        # games.
        names_pattern = is_user_file(experiment) or (is_built_in and experiment in PATTERNS)
        if names_pattern and subject.pattern and subject.pattern.game:
            text = self._text_of_pattern(original.system.subject, subject.pattern.game)
            original = load(text, catalogue(), file=str(source), overrides=overrides)
        first_plan = plan_of(original, source, seed=None, simulate=self.is_simulated)

        self._folder = _folder_for_saving(source)
        self.file = next(file for file in self._file_names() if not file.exists())
        tables: dict[str, Any] = parse(text, Diagnostics(str(source), text))
        if is_built_in:
            _fit_to_page(tables)
        self.data = self._fixed_tables(tables, overrides, first_plan)
        """The tables of the file that do not depend on the moves."""

        self.plan = self.plan_until(10 * NS_PER_S, MoveTables([]))
        """A plan without moves and with an arbitrary duration, for what all plans of this game have in common."""
        # The game drops `expect.violates`, but the checks that it names must still run.
        if missing := [name for name in original.expect.violates if name not in self.plan.subject.check_names]:
            self.data.setdefault("expect", {})["checks"] = [*original.expect.checks, *missing]
        self.info = self.plan.describe_run(0, 0, is_simulated=self.is_simulated)
        self.steps = self._steps()
        """The `when` of each step for which a crash can wait, by its label on the page."""
        self.commands = dict(self._commands())
        """Each command of an operator by its label on the page."""
        self._examples = _examples_of(self.plan.workload) if self.is_simulated else []

    def conditions(self) -> str:
        """Return the runtime, the load and the network, such as "simulation, 10 operations/s, links of 10 ms"."""
        rate = self.data.get("workload", {}).get("rate")
        latency = self.data.get("network", {}).get("latency")
        parts = ["simulation" if self.is_simulated else "real processes"]
        if rate and self.has_load(self.moves) and self.info.load.has_clients:
            parts.append(f"{rate:g} operations/s")
        if isinstance(latency, str):
            parts.append(f"links of {space_units(latency)}")
        return ", ".join(parts)

    @property
    def has_thresholds(self) -> bool:
        return bool(self.data.get("expect", {}).get("thresholds"))

    # Moves.

    def has_load(self, moves: list[Move]) -> bool:
        return self.data.get("workload", {}).get("rate") != 0 and all(move.script is None for move in moves)

    def turn_load_on(self) -> None:
        """Keep the faults, and replace all operations of the player with a load from time 0."""
        workload = self.data.setdefault("workload", {})
        workload["rate"] = workload.get("rate") or RATE
        self.moves = [move for move in self.moves if move.script is None]

    def make_move(self, command: PlayerCommand, now_ns: int, rows: Rows) -> Move:
        """Add a move in the next millisecond. If the player has rewound, the moves after `now_ns` are dropped.

        Raises MoveRefused if the move is not possible. The game is then unchanged.
        """
        if unknown := [node for node in command.nodes if node not in self.info.nodes]:
            raise MoveRefused(f"There is no node {unknown[0]}.")
        earlier = [move for move in self.moves if move.time_ns <= now_ns]
        if len(earlier) >= MAX_MOVES:
            raise MoveRefused(f"A game has at most {MAX_MOVES} moves.")

        if command.action in ("send", "load-off", "drop", "drop-next") and not self.is_simulated:
            raise MoveRefused("Only a simulation has this move.")
        nodes = [node for node in self.info.nodes if node in command.nodes]
        move = self._move_for(msgspec.structs.replace(command, nodes=nodes), earlier, now_ns, rows)
        faults = [move.start.table] if move.start else []
        script = list(move.script) if move.script else None
        # We load a file with only this move, to learn whether the loader accepts it.
        try:
            self.plan_until(move.time_ns + NS_PER_S, MoveTables(faults, script))
        except BadInput as error:
            raise MoveRefused(first_error(error)) from error
        self.moves = [*earlier, move]
        return move

    def _move_for(self, command: PlayerCommand, earlier: list[Move], now_ns: int, rows: Rows) -> Move:
        time_ns = _next_millisecond_ns(now_ns)
        active, armed = self.faults_at(now_ns, rows.faults)
        match command.action:
            case "restart" | "heal" | "end":
                return Move(time_ns, None, ends=tuple(fault.name for fault in _to_end(command, active, armed)))
            case "load-off":
                if not self.has_load(earlier):
                    raise MoveRefused("The load is off already.")
                return Move(time_ns, None, script=self._load_as_script(earlier, time_ns, rows))
            case "send":
                entry = self._script_entry_for(command, time_ns)
                return Move(time_ns, None, script=(*self._load_as_script(earlier, time_ns, rows), entry))
            case "drop":
                fault = _drop(command.value, now_ns, rows.messages)
            case "drop-next":
                fault = self._drop_next(command.name, command.nodes)
            case "operate":
                fault = self._operate(command.name, command.nodes, active)
            case _:
                fault = self._to_start(command, command.nodes, active, armed)

        pauses = []
        # A crash ends the pauses of its nodes. Otherwise a node would be paused again after its restart.
        if command.action == "crash":
            pauses = [each.name for each in active if each.state == "paused" and each.nodes <= fault.nodes]
        return Move(time_ns, fault._replace(name=_unused_name(fault.name, earlier)), ends=tuple(pauses))

    def faults_at(self, time_ns: int, rows: Sequence[FaultRow]) -> tuple[list[PlayerFault], list[PlayerFault]]:
        """Return the faults that are active at a time, and those that are armed and still wait for their step."""
        moves = [move for move in self.moves if move.time_ns <= time_ns]
        ended = _ends_ns(moves)
        started = times_of("applied", rows, time_ns)
        active, armed = [], []
        for move in moves:
            fault = move.start
            if fault is None or fault.name in ended:
                continue
            if fault.is_armed and fault.name not in started:
                armed.append(fault)
            elif not fault.is_instant:
                active.append(fault)
        return active, armed

    def _load_as_script(self, earlier: list[Move], time_ns: int, rows: Rows) -> tuple[TomlTable, ...]:
        """Return the operations of the load until this time, if it is still on."""
        if not self.has_load(earlier):
            return ()
        recording = Recording(self.info, [row for row in rows.operations if row.time < time_ns])
        script = script_of(self.plan, recording, time_ns / NS_PER_S)
        return tuple(_script_entry(to_ns(entry.at or 0), entry.node, entry.f, entry.value) for entry in script)

    def _script_entry_for(self, command: PlayerCommand, time_ns: int) -> TomlTable:
        """Return the entry of the script that sends an operation. Raises MoveRefused."""
        examples = [each for each in self._examples if each.f == command.name]
        if not examples:
            raise MoveRefused("First choose an operation.")
        # An operation usually goes to a serving node. But the workload may address it to other nodes: an audit goes to
        # the nodes that hold accounts.
        named = {each.node for each in examples if each.node}
        serving = self.plan.subject.serving_nodes
        takers = serving if named.issubset(serving) else sorted(named)
        node, *others = command.nodes or takers
        if others:
            raise MoveRefused("First choose the one node that gets the operation, with a click on it.")
        if node not in takers:
            raise MoveRefused(f"{node} takes no {command.name}. Send it to {' or '.join(takers)}.")
        try:
            self.plan.workload.scripted(command.name, command.value)
        except ValueError as error:
            raise MoveRefused(as_sentence(str(error))) from error
        return _script_entry(time_ns, node, command.name, command.value)

    def next_examples(self, history: Sequence[Operation], now_ns: int) -> dict[str, Any]:
        """Return the value that the page suggests for each type of operation, in the form that a script takes.

        For a write, prefer a value that no client has sent yet. Idempotent operations, and operations with named
        fields, such as transfers, may repeat a value.
        """
        workload = self.plan.workload

        def written(value: Any) -> str:
            # Of `[key, value]`, compare only the value, because the player may choose another key.
            return repr(value[-1:] if isinstance(value, list) else value)

        sent = set()
        for row in history:
            is_repeatable = row.f in workload.idempotent or isinstance(row.value, dict)
            if row.time <= now_ns and not is_repeatable:
                sent.add(written(row.value))
        examples: dict[str, Any] = {}
        unsent_first = sorted(self._examples, key=lambda each: written(each.value) in sent)
        for example in unsent_first:
            examples.setdefault(example.f, workload.script_value(example.f, example.value))
        return {example.f: examples[example.f] for example in self._examples}  # In their original order.

    def _drop_next(self, name: str, nodes: list[str]) -> PlayerFault:
        if "message" not in self.steps.get(name, {}):
            raise MoveRefused("First choose a kind of message. An event cannot be dropped.")
        if len(nodes) > 1:
            raise MoveRefused("Choose the one node that sends the message, or none.")
        message = dict(self.steps[name])
        words = f"the next {name} will be lost"
        if nodes:
            message["from"] = nodes[0]
            words = f"the next {name} of {nodes[0]} will be lost"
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
        table = {"kind": "operator", **keys, "target": targets[0] if len(targets) == 1 else targets}
        return PlayerFault(safe_name(keys["command"]), "", table, is_instant=True)

    def _to_start(
        self, command: PlayerCommand, nodes: list[str], active: list[PlayerFault], armed: list[PlayerFault]
    ) -> PlayerFault:
        """Return the fault that a command starts. Raises MoveRefused if that would change nothing."""
        if not nodes:
            raise MoveRefused("First choose a node, with a click on it.")
        action = command.action
        names = name_nodes(nodes)
        name = f"{action}-{'-'.join(nodes)}"
        subject = f"{names} {is_or_are(nodes)}"
        target = nodes[0] if len(nodes) == 1 else nodes
        if action in ("isolate", "cut", "split"):
            fault = self._partition(action, nodes, name, target)
            if fault.cuts <= {cut for each in active for cut in each.cuts}:
                raise MoveRefused("These links are cut already.")
            if _nodes_in("down", active).issuperset(nodes):
                raise MoveRefused(f"{subject} down, so no message would be lost.")
            return fault

        for state in BLOCKING_STATES[action]:
            if affected := [node for node in nodes if node in _nodes_in(state, active)]:
                raise MoveRefused(f"{name_nodes(affected)} {is_or_are(affected)} {state} already.")
        if action == "pause":
            return PlayerFault(
                name, f"{subject} paused", {"kind": "pause", "target": target}, "paused", frozenset(nodes)
            )
        if action == "slow":
            amount = duration_text(round(SLOW_S * self.plan.subject.timeouts.factor, 3))
            table = {"kind": "delay", "target": target, "amount": amount}
            return PlayerFault(name, f"{subject} slow by {amount}", table, "slow", frozenset(nodes))

        # Only "crash" and "arm" are left.
        if affected := [node for node in nodes if node in _nodes_in("down", armed)]:
            raise MoveRefused(f"A crash of {name_nodes(affected)} is armed already.")
        table = {"kind": "crash", "target": target}
        crash = PlayerFault(f"crash-{'-'.join(nodes)}", f"{subject} down", table, "down", frozenset(nodes))
        if action == "crash":
            return crash
        if command.name not in self.steps:
            raise MoveRefused("First choose a step of the protocol.")
        words = f"{names} will crash at the next {command.name}"
        return crash._replace(table=crash.table | {"when": self.steps[command.name]}, armed_words=words)

    def _partition(self, action: Action, nodes: list[str], name: str, target: str | list[str]) -> PlayerFault:
        others = [node for node in self.info.nodes if node not in nodes]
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
            words = f"{name_nodes(nodes)} {is_or_are(nodes)} isolated"
            pairs = [[one, other] for one, other in product(nodes, self.info.nodes) if other != one]
            table |= {"shape": "isolate", "target": target}
        if not pairs:
            raise MoveRefused("No other node is left. Choose only the nodes of one side.")
        return PlayerFault(name, words, table, cuts=frozenset(map(frozenset, pairs)))

    def _steps(self) -> dict[str, dict[str, str]]:
        """Return the `when` of each step, with the key messages of the pattern first."""
        info = self.info
        messages = [name for name in self.plan.subject.message_types() if name not in info.vocabulary.periodic_messages]
        order = [*info.vocabulary.key_messages, *messages]
        messages.sort(key=order.index)
        steps = {f"message {name}": {"message": name} for name in messages}
        return steps | {f"event {name}": {"event": name} for name in info.vocabulary.key_events}

    def _commands(self) -> Iterator[tuple[str, OperatorChoice]]:
        """Yield the commands of a pattern with each choice of their arguments, or the actions of a service."""
        subject = self.plan.subject
        system = self.plan.experiment.system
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

    # The file.

    def end_ns(self, now_ns: int, rows: Sequence[FaultRow]) -> int:
        """Return the `duration` of a game that the player ends now."""
        moves = [move for move in self.moves if (move.start or move.script) and move.time_ns <= now_ns]
        starts_ns = [0, *(move.time_ns for move in moves), *times_of("applied", rows, now_ns).values()]
        return _next_millisecond_ns(max(now_ns, max(starts_ns) + PLAY_ON_NS))

    def tables(self, moves: list[Move], rows: Sequence[FaultRow], until_ns: int | None = None) -> MoveTables:
        """Return the faults and the script that these moves put into the file.

        With `until_ns`, the game ends at that time, and later moves are left out. An armed fault is left out too if its
        step has not come before the fault or the game ends, because a fault without an effect would make the verdict
        unknown.
        """
        if until_ns is not None:
            moves = [move for move in moves if move.time_ns <= until_ns]
        ends_ns = _ends_ns(moves)
        tables: list[TomlTable] = []
        script: list[TomlTable] = []
        for move in moves:
            script += move.script or ()
            if (fault := move.start) is None:
                continue
            start_ns = move.time_ns
            end_ns = ends_ns.get(fault.name)
            # The `duration` of an armed fault counts from its step, and only the rows tell when that step came. A crash
            # that is armed at 1 s, strikes at 1.5 s and is ended at 2 s gets `at = "1s"` and `duration = "500ms"`.
            deadline_ns = end_ns or until_ns  # None if the step may still come.
            if fault.is_armed and deadline_ns:
                struck_ns = times_of("applied", rows, deadline_ns - 1).get(fault.name)
                if not struck_ns:
                    continue
                start_ns = struck_ns
            # Only a fault of `_drop` has its own `at`, because it must start before its message was sent.
            table = {"name": fault.name, **fault.table, "at": fault.table.get("at") or time_text(move.time_ns)}
            if end_ns is not None:
                table["duration"] = time_text(end_ns - start_ns)
            tables.append(table)
        return MoveTables(tables, None if self.has_load(moves) else script)

    def plan_until(self, end_ns: int, tables: MoveTables) -> Plan:
        """Return the plan of the file with this `duration` and these tables."""
        return self._load(self._text(end_ns, tables))

    def save(self, end_ns: int, tables: MoveTables) -> None:
        """Write the experiment file under an unused name, and set `self.file` to it. Raises RunError on failure."""
        with converting_errors(folder=self._folder):
            for self.file in self._file_names():  # noqa: B020 - the text names its file.
                with suppress(FileExistsError), self.file.open("x", encoding="utf-8") as output:
                    output.write(self._text(end_ns, tables))
                    return

    def copy(self) -> "Game":
        """Return a game whose `data` may be changed."""
        game = copy(self)
        game.data = deepcopy(self.data)
        return game

    def text_without_moves(self) -> str:
        return self._text(round(self.plan.experiment.duration * NS_PER_S), MoveTables([]))

    def _text(self, end_ns: int, tables: MoveTables) -> str:
        """Return the text of the experiment file.

        Thresholds that cannot be measured with these moves are left out, and the file's `description` names them.
        """
        head = {"name": safe_name(self.file.stem), "description": "Played by hand.", "duration": time_text(end_ns)}
        data: dict[str, Any] = head | self.data | {"faults": tables.faults}
        if tables.script is not None:
            workload = {key: value for key, value in data.get("workload", {}).items() if key not in KEYS_OF_LOAD}
            data["workload"] = workload | {"rate": 0}
        if tables.script:
            data["workload"]["script"] = tables.script
        if unmeasurable := self._unmeasurable_thresholds(data):
            kept = [threshold for threshold in data["expect"]["thresholds"] if threshold not in unmeasurable]
            names = dict.fromkeys(each if isinstance(each, str) else each["metric"] for each in unmeasurable)
            data["expect"] = data["expect"] | {"thresholds": kept}
            data["description"] += f" The moves cannot measure a threshold on {', '.join(names)}."
        return dump_tables(data)

    def _unmeasurable_thresholds(self, data: dict[str, Any]) -> list[Any]:
        """Return the thresholds in `data` that the loader rejects.

        The loader accepted them in the original file, so they must depend on a fault that the player has not made.
        """
        refused = []
        try:
            if self.has_thresholds:
                load(dump_tables(data), catalogue(), file=str(self.file))
        except BadInput as error:
            for diagnostic in error.diagnostics:
                match parse_path(diagnostic.path):
                    case ("expect", "thresholds", int() as number, *_):
                        refused.append(data["expect"]["thresholds"][number])
        return refused

    def _text_of_pattern(self, pattern: str, settings: Sequence[str]) -> str:
        """Return the file of a game that names only its pattern."""
        if not self.is_simulated:  # The player cannot be the client, so the load must be on.
            settings = [setting for setting in settings if setting != "workload.rate=0"]
        tables = {"system": {"pattern": pattern}, "seed": 1}
        apply_overrides(tables, settings)
        return dump_tables(tables)

    def _load(self, text: str) -> Plan:
        return plan_of(load(text, catalogue(), file=str(self.file)), self.file, seed=None, simulate=self.is_simulated)

    def _file_names(self) -> Iterator[Path]:
        stem = re.sub(r"-played(-\d+)?$", "", self._stem)
        yield self._folder / f"{stem}-played.toml"
        for number in count(2):
            yield self._folder / f"{stem}-played-{number}.toml"

    def _fixed_tables(self, data: dict[str, Any], overrides: Sequence[str], plan: Plan) -> TomlTable:
        """Return the tables of the file that do not depend on the moves.

        The load and the network are slowed down so that the player can watch them, unless `--set` says otherwise.
        """
        for name, keys in DROPPED_KEYS.items():
            table = data.get(name, {}) if name else data
            for key in keys:
                table.pop(key, None)
        data = {key: value for key, value in data.items() if key not in KEYS_OF_MOVES and value != {}}

        if rate := self._rate_to_set(plan):
            data.setdefault("workload", {})["rate"] = rate
        apply_overrides(data, masking.mask(list(overrides)))
        if taken := [key for key in KEYS_OF_MOVES if key in data]:
            raise BadInput(f"--set {taken[0]}: a game sets that itself. Change it in the file that the game saves.")
        data["seed"] = plan.seed
        if self.is_simulated and not plan.experiment.network.regions:
            return self._with_slow_links(data)
        return data

    def _rate_to_set(self, plan: Plan) -> float | None:
        """Return the operations per second of the game, or None if the load of the file stays as it is.

        The rate is usually RATE. But a file that sends no operations stays without them, a file that sets a rate keeps
        it on real processes, and a stepwise experiment keeps the rate that it would have had.
        """
        experiment = plan.experiment
        if experiment.workload.peak_rate == 0 and not experiment.workload.script:
            return None
        if experiment.workload.rate and not self.is_simulated:
            return None
        if experiment.rate and not experiment.is_timed:
            return experiment.rate
        return RATE

    def _with_slow_links(self, data: dict[str, Any]) -> TomlTable:
        """Return the tables with LATENCY and SYNC as defaults, so that the player can watch messages and syncs.

        If the file's timeouts are too short for these delays, return the tables unchanged, because the delays alone
        could then decide the verdict.
        """
        slower = data | {"network": {"latency": LATENCY} | data.get("network", {})}
        if "cpu" not in data:  # A file with processors measures capacity, which depends on the disk.
            slower["disk"] = {"sync": SYNC} | data.get("disk", {})
        with progress.warnings_to(lambda _text: None):
            info = self._load(dump_tables(slower | {"expect": {}})).describe_run(0, 0, is_simulated=True)
        if info.timing.short_timeouts or info.timing.timeout_warning:
            return data
        return slower


def _folder_for_saving(source: Path) -> Path:
    """Return where the game of this experiment is saved. Raises BadInput if chaosctl cannot write there."""
    # Save beside the original, because an experiment names its programs by relative paths.
    folder = source.parent
    if library.built_in_name(source) or source.is_fifo():
        folder = Path()
    if not os.access(folder, os.W_OK):
        raise BadInput(
            f"{folder.resolve()}: chaosctl would save the game in this folder, but cannot write there. "
            "Make it writable, or copy the experiment to another folder and play there."
        )
    return folder


def _fit_to_page(tables: dict[str, Any]) -> None:
    """Shrink the data of a built-in experiment, and remove its thresholds, which only illustrate its own faults."""
    tables.get("expect", {}).pop("thresholds", None)
    for name in ("system", "workload"):
        options = tables.get(name, {}).get("options", {})
        for key in MAX_OPTION_VALUES.keys() & options.keys():
            options[key] = min(options[key], MAX_OPTION_VALUES[key])


def _find(name: str) -> tuple[Path, str, str]:
    """Return an experiment's path, its text, and a stem for the name of the saved file.

    If `name` is a Python file with a user's pattern, there is no experiment yet, so make up a minimal experiment.
    """
    if is_user_file(name):
        file = Path(name)
        return file.with_name(f"{file.stem}-played.toml"), dump_tables({"system": {"pattern": file.name}}), file.stem
    file = library.find_experiment(name)
    stem = file.parent.name if library.built_in_name(file) else file.stem
    return file, decode(read_experiment_file(file), str(file)), stem


def opening_ns(plan: Plan) -> int:
    """Return the run time at which a simulated game opens: late enough for the cluster to be ready, with any remedy."""
    return NS_PER_S * plan.subject.timeouts.factor


def options_of(plan: Plan) -> Options:
    """Return the options of a plan's pattern, with their defaults."""
    assert isinstance(plan.subject, PatternSubject), "only a pattern has them"
    return plan.subject.pattern.options(**plan.subject.experiment.system.options)


def first_error(error: BadInput) -> str:
    return as_sentence(error.diagnostics[0].what if error.diagnostics else str(error))


def _examples_of(workload: Workload) -> list[Invocation]:
    """Return operations that the player might send: the workload's few conflicting operations, then random ones."""
    chance = Random(0)
    drawn = [*workload.small_script(), *(workload.next(client, chance) for client in range(EXAMPLE_DRAWS))]
    return [each for each in drawn if each]


def _script_entry(time_ns: int, node: str, f: str, value: Any) -> TomlTable:
    """Return a table for `workload.script`. An operation of the load keeps its exact time, down to the nanosecond."""
    at = f"{time_ns}ns" if time_ns % NS_PER_MS else time_text(time_ns)
    entry: TomlTable = {"at": at, "node": node, "f": f}
    if value is not None:
        entry["value"] = value
    return entry


def _drop(message_id: Any, now_ns: int, messages: Sequence[MessageRow]) -> PlayerFault:
    """Return a fault that drops a message which is under way.

    The fault starts 1 ns before the message was sent, so that nothing earlier changes. It selects the message by type,
    sender and receiver, and by its position among the like messages that were sent at the same instant.
    """
    rows = [row for row in messages if row.id == message_id and row.time <= now_ns]
    # A second row means that the message has arrived, or is lost. And no fault can start before time 0.
    if len(rows) != 1 or rows[0].time <= 0:
        raise MoveRefused("This message is not under way. Rewind to drop it.")
    [sent] = rows
    alike = [
        row.id
        for row in messages
        if (row.time, row.status, row.src, row.dest, row.type) == (sent.time, "sent", sent.src, sent.dest, sent.type)
    ]
    match = {"message": sent.type, "from": sent.src, "to": sent.dest, "nth": alike.index(sent.id) + 1}
    table = {"kind": "loss", "match": match, "at": f"{sent.time - 1}ns"}
    return PlayerFault(f"drop-{safe_name(sent.type)}", "", table, is_instant=True)


def _to_end(command: PlayerCommand, active: list[PlayerFault], armed: list[PlayerFault]) -> list[PlayerFault]:
    """Return the faults that a command ends. Raises MoveRefused if there are none."""
    if command.action == "end":
        faults = [each for each in active + armed if each.name == command.name]
        why_none = "That fault has already ended."
    elif command.action == "heal":
        faults = active + armed
        why_none = "No fault is active."
    else:
        faults = [each for each in active if each.state in ("down", "paused")]
        why_none = "No node is down or paused."
        if command.nodes:
            faults = [each for each in faults if each.nodes.intersection(command.nodes)]
            why_none = "No chosen node is down or paused."
    if not faults:
        raise MoveRefused(why_none)
    return faults


def _ends_ns(moves: list[Move]) -> dict[str, int]:
    """Return when the player has ended each fault, by its name."""
    ends_ns: dict[str, int] = {}
    for move in moves:
        ends_ns |= dict.fromkeys(move.ends, move.time_ns)
    return ends_ns


def _unused_name(stem: str, moves: list[Move]) -> str:
    taken = {move.start.name for move in moves if move.start}
    name = stem
    number = 1
    while name in taken:
        number += 1
        name = f"{stem}-{number}"
    return name


def _nodes_in(state: str, faults: list[PlayerFault]) -> set[str]:
    nodes: set[str] = set()
    for fault in faults:
        if fault.state == state:
            nodes |= fault.nodes
    return nodes


def times_of(phase: str, rows: Sequence[FaultRow], until_ns: int) -> Mapping[str, int]:
    """Return when each fault last reached this phase, up to `until_ns`, by the name of the fault."""
    return {row.name: row.time for row in rows if row.phase == phase and row.time <= until_ns}


def _next_millisecond_ns(time_ns: int) -> int:
    return (time_ns // NS_PER_MS + 1) * NS_PER_MS


def time_text(time_ns: int) -> str:
    """Return a time, rounded up to a whole millisecond."""
    milliseconds = (time_ns + NS_PER_MS - 1) // NS_PER_MS
    return duration_text(milliseconds / 1000)
