"""Faults of nodes and backends: crash, pause, stall, clock, disk, disconnect and operator.

A target may be a node or a backend, such as `n2-db`. `Fault` explains `aim`, `apply` and `undo`.

chaosctl can crash or pause any program from outside. Most other kinds need the node's cooperation: it gets a control
message, and then makes its own clock wrong or its own disk slow. Only the built-in patterns understand these messages.
For any other system, validation rejects such a fault, and shows the error at the key that `pattern_only_key` returns.
A service can have a slow disk too, because its adapter takes that message.

Faults act through `Nodes`, which combines those that overlap on one node.
"""

from typing import Annotated, Any, Literal, Self

from pydantic import BeforeValidator, Field, PlainSerializer, WithJsonSchema, field_validator, model_validator

from chaosctl.experiment.values import Duration, DurationRange, Range, Share, duration_text, parse_duration
from chaosctl.faults.control import Control, DiskAfterCrash
from chaosctl.faults.fault import Fault
from chaosctl.faults.network.effect import Effect
from chaosctl.faults.nodes import Nodes
from chaosctl.faults.occurrence import Occurrence
from chaosctl.faults.targets import is_leader_missing, resolve_target
from chaosctl.node import messages
from chaosctl.node.host import MAX_LOST_SYNCS
from chaosctl.node.pattern import node_of
from chaosctl.support.units import to_ns


class NodeFault(Fault):
    """A fault of the nodes in `target`. Default: the node that set off the trigger."""

    @model_validator(mode="after")
    def _check_target(self) -> Self:
        if self.target is None and self.when is None:
            raise ValueError("needs a `target`, or a `when` that names a node.")
        return self

    def aim(self, occurrence: Occurrence, control: Control) -> str | None:
        if self.target is None and occurrence.fired_by not in control.nodes:
            return "its trigger did not come from a node"
        if is_leader_missing(self.target, control):
            return "no node was leader"

        target = self.target or occurrence.fired_by or ""
        occurrence.targets = resolve_target(target, control)
        occurrence.details = self.details()

        # A role as the target normally means all its replicas. But suppose that `target = "worker"`, and that a message
        # to or from one worker fired the trigger. Then the fault hits only that worker, and the others keep running.
        is_role = isinstance(self.target, str) and self.target in control.placement
        involved_replicas = _targets_involved_in_trigger(occurrence)
        if is_role and involved_replicas:
            occurrence.targets = involved_replicas[:1]
        return None if occurrence.targets else "its target matched no node"

    def details(self) -> dict[str, Any]:
        """Return the fault's parameters for faults.jsonl."""
        return {}


class Crash(NodeFault):
    """Kills nodes and starts them again after `restart_after`."""

    at_point = "crash"

    kind: Literal["crash"] = "crash"
    restart_after: DurationRange | None = None
    """How long the node stays down. Default: until the fault ends."""
    until: Literal["takeover"] | None = None
    """Keeps the node down until another one takes over. It works in a `stepwise` run with `target = "leader"`. The
    node stays down for `duration` after the takeover."""
    disk: DiskAfterCrash = "keep"
    """What the node's disk loses: unsynced writes (`lose-unsynced`), also the last synced ones (`lose-tail`), or
    everything (`wipe`). With `keep`, only a pattern loses its unsynced writes."""
    lost: int = Field(1, ge=1, le=MAX_LOST_SYNCS)
    """With `lose-tail`: how many syncs are lost."""
    signal: Literal["KILL", "TERM"] = "KILL"
    """`TERM` asks a service to stop, as a deployment does. The service keeps getting requests until it exits, and
    restarts only then."""
    kill_after: Duration = Field(10.0, gt=0)
    """With `TERM`: how long the service may take to exit before chaosctl kills it."""

    @field_validator("disk", mode="before")
    @classmethod
    def _refuse_torn_tail(cls, disk: Any) -> Any:
        if disk == "torn-tail":
            raise ValueError("torn-tail is not supported: a sync is kept or lost as a whole. Use lose-tail.")
        return disk

    @model_validator(mode="after")
    def _check_signal(self) -> Self:
        if self.signal == "TERM" and self.disk == "lose-unsynced":
            raise ValueError("a power cut sends no signal. Remove `signal` or `disk`.")
        return self

    def target_kinds(self) -> tuple[str, ...]:
        """Allow databases and brokers as targets only if the disk is kept."""
        return ("node", "server") if self.disk == "keep" else ("node",)

    def pattern_only_key(self) -> str:
        return "disk" if self.disk == "lose-tail" else ""

    def ends_after(self) -> Range | None:
        return self.restart_after

    def aim(self, occurrence: Occurrence, control: Control) -> str | None:
        """Choose the targets, and drop the message that fired the trigger if its sender or receiver gets killed.

        That message has not been delivered yet. Dropping it makes sure that the crash comes first, however long the
        kill takes.
        """
        why_no_target = super().aim(occurrence, control)
        kills_sender_or_receiver = any(node in control.live() for node in _targets_involved_in_trigger(occurrence))
        if occurrence.message and self.signal == "KILL" and kills_sender_or_receiver:
            occurrence.effect = Effect.on_message(occurrence.message, reset=1.0)
        return why_no_target

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        grace_s = self.kill_after if self.signal == "TERM" else 0.0
        lost_syncs = self.lost if self.disk == "lose-tail" else 0
        for node in occurrence.targets:
            nodes.crash(node, occurrence, self.disk, lost_syncs, grace_s)

    def undo(self, occurrence: Occurrence, nodes: Nodes) -> None:
        for node in occurrence.targets:
            nodes.restart(node, occurrence)

    def details(self) -> dict[str, Any]:
        details: dict[str, Any] = {"disk": self.disk}
        if self.signal == "TERM":
            details["signal"] = self.signal
        if self.disk == "lose-tail":
            details["lost"] = self.lost
        return details


class Pause(NodeFault):
    """Freezes nodes for `duration`, like a long garbage collection. Their clocks go on, and messages wait for them."""

    kind: Literal["pause"] = "pause"
    until: Literal["takeover"] | None = None
    """Keeps the node paused until another one takes over. This needs `stepwise` with `target = "leader"`, where
    `duration` then counts from the takeover."""
    head_start: Duration = 0.0
    """Also isolates the nodes, and resumes them this long before the isolation ends. An old leader then serves its
    clients before it can hear of the new leader."""

    @model_validator(mode="after")
    def _check_head_start(self) -> Self:
        if self.head_start and self.paused_s <= 0:
            raise ValueError("`head_start` needs a `duration` that is longer.")
        return self

    @property
    def paused_s(self) -> float:
        """How long the nodes stay paused at least; 0 without a `duration`."""
        return self.duration.low - self.head_start if self.duration else 0

    def target_kinds(self) -> tuple[str, ...]:
        return ("node", "server")

    def aim(self, occurrence: Occurrence, control: Control) -> str | None:
        def is_cut(source: str, dest: str, _message_type: str) -> bool:
            is_between_nodes = source in control.nodes and dest in control.nodes
            return is_between_nodes and (source in occurrence.targets) != (dest in occurrence.targets)

        if self.head_start:
            occurrence.effect = Effect(is_cut, cut=True)
        return super().aim(occurrence, control)

    def details(self) -> dict[str, Any]:
        return {"head_start": self.head_start, "paused_ns": to_ns(self.paused_s)} if self.head_start else {}

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        for node in occurrence.targets:
            nodes.pause(node, occurrence)
        if self.head_start:
            nodes.control.call_at(nodes.control.now_ns() + to_ns(self.paused_s), lambda: self.undo(occurrence, nodes))

    def undo(self, occurrence: Occurrence, nodes: Nodes) -> None:
        for node in occurrence.targets:
            nodes.resume(node, occurrence)


class Stall(NodeFault):
    """Holds the task that reaches the point in `when` for `duration`, like a slow thread.

    Other tasks of the node continue.
    """

    at_point = "stall"

    kind: Literal["stall"] = "stall"

    def pattern_only_key(self) -> str:
        return "kind"

    @model_validator(mode="after")
    def _check_point(self) -> Self:
        if self.when is None or self.when.point is None or self.duration is None:
            raise ValueError('a stall needs `when = { point = "..." }` and a `duration`.')
        return self

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """Only record the nodes: each has already stalled by itself at its armed point."""
        occurrence.affected.update(set(occurrence.targets) & set(nodes.control.live()))


def _parse_offset(value: Any) -> float:
    """Return a signed duration such as "5s" or "-250ms" in seconds. Raises ValueError if it is invalid."""
    if isinstance(value, str) and value.startswith("-"):
        return -parse_duration(value[1:])
    return parse_duration(value)


def _format_offset(seconds: float) -> str:
    """Return a signed duration as an experiment writes it."""
    sign = "-" if seconds < 0 else ""
    return sign + duration_text(abs(seconds))


Offset = Annotated[
    float,
    BeforeValidator(_parse_offset),
    PlainSerializer(_format_offset),
    WithJsonSchema({"type": "string", "examples": ["5s", "-250ms"]}),
]
"""A duration in seconds that may be negative."""


class Clock(NodeFault):
    """Makes the clocks of nodes wrong: `offset` moves them, `drift` makes them faster or slower.

    The two differ in what happens when the fault ends:

    - With `offset = "-5s"`, the clock jumps back 5 s at the start, and forward 5 s at the end.
    - With `drift = "10%"` for 10 s, the clock gradually gains 1 s, and stays 1 s ahead afterwards.

    If several faults overlap, their offsets add up and their speeds multiply.
    """

    kind: Literal["clock"] = "clock"
    offset: Offset = 0.0
    """How far the clock jumps ahead. A negative value sets it back."""
    drift: Share = Field(0.0, gt=-1)
    """How much faster the clock runs. With 0.1 it gains one second in ten, so the node's timeouts expire earlier
    too."""

    def pattern_only_key(self) -> str:
        return "kind"

    @model_validator(mode="after")
    def _check_offset_or_drift(self) -> Self:
        if not self.offset and not self.drift:
            raise ValueError("a clock fault needs `offset`, `drift` or both.")
        return self

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        for node in occurrence.targets:
            nodes.impair(node, occurrence, messages.Clock(offset=self.offset, rate=1.0 + self.drift))

    def undo(self, occurrence: Occurrence, nodes: Nodes) -> None:
        for node in occurrence.targets:
            nodes.repair_clock(node, occurrence)

    def details(self) -> dict[str, Any]:
        return {"offset": self.offset, "drift": self.drift}


class Disk(NodeFault):
    """Makes disks slow or full, or makes a sync fail.

    Choose one `mode`:

    - `slow`: each sync takes longer, by the time in `sync`. This works on patterns and services.
    - `fsync-error`: a sync fails and kills the node, which starts again when the fault ends. Only patterns have it.
    - `full`: the disk has no space left. Only patterns have it.

    `full` can also target the database server that a pattern runs for a node, such as `n2-db`. That needs root.
    """

    kind: Literal["disk"] = "disk"
    mode: Literal["slow", "fsync-error", "full"]
    """What is wrong with the disk: `slow`, `fsync-error` or `full`."""
    sync: Duration | None = None
    """With `slow`: the extra time that each sync takes."""

    def pattern_only_key(self) -> str:
        return "kind"

    @field_validator("mode", mode="before")
    @classmethod
    def _refuse_crash_modes(cls, mode: Any) -> Any:
        if mode in ("lose-tail", "torn-tail", "wipe"):
            raise ValueError(
                f'{mode} has an effect only after a crash. Use kind = "crash" with disk = "lose-tail" or "wipe".'
            )
        return mode

    @model_validator(mode="after")
    def _check_sync(self) -> Self:
        if (self.mode == "slow") != (self.sync is not None):
            raise ValueError('mode = "slow" needs `sync`, the extra time per sync. Other modes do not have it.')
        return self

    def target_kinds(self) -> tuple[str, ...]:
        """Allow servers as targets only for `full`, because they use a real disk."""
        return ("node", "server") if self.mode == "full" else ("node",)

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        message_by_mode = {
            "slow": messages.Disk(slow=self.sync),
            "fsync-error": messages.Disk(fsync_error=True),
            "full": messages.Disk(full=True),
        }
        for node in occurrence.targets:
            if node in nodes.control.servers:
                nodes.fill(node, occurrence)
            else:
                nodes.impair(node, occurrence, message_by_mode[self.mode])

    def undo(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """Repair the disks, and start the nodes that exited because of them."""
        for node in occurrence.targets:
            if node in nodes.control.servers:
                nodes.free(node, occurrence)
            else:
                nodes.repair(node, occurrence, messages.Disk(heal=True))
                nodes.revive(node)

    def details(self) -> dict[str, Any]:
        if self.sync is None:
            return {"mode": self.mode}
        return {"mode": self.mode, "sync": self.sync}


class Disconnect(NodeFault):
    """Separates nodes from their database servers. `target` names the servers, such as `n2-db`.

    Open connections break, and no new ones are possible. The server may have completed what was in progress.
    """

    kind: Literal["disconnect"] = "disconnect"

    def target_kinds(self) -> tuple[str, ...]:
        return ("server",)

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        for server in occurrence.targets:
            nodes.impair(node_of(server), occurrence, messages.Disconnect())

    def undo(self, occurrence: Occurrence, nodes: Nodes) -> None:
        for server in occurrence.targets:
            nodes.repair(node_of(server), occurrence, messages.Disconnect(heal=True))


class Operator(NodeFault):
    """Sends an administrator command to nodes, such as `promote` for a standby."""

    is_instant = True

    kind: Literal["operator"] = "operator"
    command: str
    """The command, which the pattern must know."""
    arguments: dict[str, str] = Field(default_factory=dict)
    """The arguments of the command, by name."""

    def pattern_only_key(self) -> str:
        return "kind"

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        message = messages.Operator(command=self.command, arguments=self.arguments)
        for node in occurrence.targets:
            if node in nodes.control.live():
                occurrence.affected.add(node)
                nodes.control.send_control(node, message)

    def details(self) -> dict[str, Any]:
        return {"command": self.command, "arguments": self.arguments}


def _targets_involved_in_trigger(occurrence: Occurrence) -> list[str]:
    """Return the targets that send or receive the message which fired the trigger, the sender first.

    An occurrence keeps that message only if it went between a user's services. Otherwise the list is empty.
    """
    message = occurrence.message
    if message is None:
        return []
    return [node for node in (message.source, message.dest) if node in occurrence.targets]
