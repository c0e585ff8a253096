"""`Fault`, the base class of every `kind` in a `[[faults]]` table.

A kind is one class. It has the keys of its table, and says what it needs from the system, what it does, what checks may
conclude from it, and how reports describe it. No other code knows the kind's name. To write one, start from `NodeFault`
or `LinkFault`, which already resolve the target.
"""

from collections.abc import Collection, Iterator
from math import inf
from typing import ClassVar, Literal, Self

from chaosctl.experiment.fault_table import Contradiction, FaultTable, Match, When
from chaosctl.experiment.targets import Target, target_entries
from chaosctl.experiment.values import Range
from chaosctl.faults.control import Control
from chaosctl.faults.hit import Hit
from chaosctl.faults.nodes import Nodes
from chaosctl.faults.occurrence import Occurrence
from chaosctl.faults.wording import LifelineNotes, Names

BESIDE_FAILOVER = 'cannot be combined with until = "failover". Remove this key.'


class Fault(FaultTable):
    """A `[[faults]]` table together with its behaviour. Each kind is a subclass whose fields are the table's keys.

    A fault may happen several times in a run, and each time is an `Occurrence`. For each one, the schedule calls
    `choose_target`, logs the chosen target, calls `apply`, and later calls `undo`.

    A network fault needs only `choose_target`. There it sets `occurrence.effect`, which says what happens to which
    messages. The schedule adds that effect to the network, and removes it at the end.
    """

    holds_one_task: ClassVar[bool] = False
    """Whether it blocks only the task at its trigger's point. It can then affect other tasks while it is active."""
    stops_node_as: ClassVar[Literal["", "down", "paused"]] = ""
    """The state of the targets while the fault is active, if it stops them completely. Otherwise ""."""
    hinders_node: ClassVar[bool] = False
    """Whether the fault impairs the target nodes themselves, and not their network. They then need not respond."""
    silences_node: ClassVar[bool] = False
    """Whether it can keep a node from reaching the others, so that they would replace a leader."""
    runs_commands: ClassVar[bool] = False
    """Whether `apply` and `undo` only launch programs, whose progress they pass to `Occurrence.on_commands`."""
    may_meet_no_traffic: ClassVar[bool] = False
    """Whether it is acceptable that no message crosses the fault's links.

    A fault without an effect usually makes the verdict `unknown`. But default plans put some kinds of fault on links
    before they know which links are used. The report then lists such a fault as not tried.
    """

    noun: ClassVar[str] = ""
    """What a sentence calls it, as in "the delay ends". Default: its kind, followed by "fault"."""
    end_verb: ClassVar[str] = "ends"
    is_shown_as_event: ClassVar[bool] = False
    """Whether reports describe it as an instant, such as "n2 crashes", and not as an ongoing state."""
    lifeline_notes: ClassVar[LifelineNotes | None] = None
    """What a sequence diagram notes on a target's lifeline when the fault starts and ends."""

    # What it does.

    def ends_at(self) -> When | None:
        """Return the trigger that ends the fault, if it has one."""
        return None

    def added_latency_s(self) -> float:
        """Return the typical delay of a message or an fsync. It is infinite unless the fault only slows them down."""
        return inf

    def time_shift_s(self) -> float:
        """Return by how much it moves events against the timers of the nodes, as a delay or a clock's offset does."""
        latency_s = self.added_latency_s()
        return 0.0 if latency_s == inf else latency_s

    def may_worsen_with_time(self) -> bool:
        """Return whether hours of it may do harm of which seconds show no sign, as when a queue slowly fills."""
        return False

    def has_hit_single_messages(self, hit: Hit, touched: int) -> bool:
        """Return whether an occurrence has hit a few messages that it declares, in place of lasting for some time.

        `touched` is how many it has affected. No request can wait for the end of such a fault: it can only try again.
        """
        return False

    def awaited_messages(self) -> set[str]:
        """Return the types of the messages that start or end the fault."""
        return {when.message for when in (self.when, self.ends_at()) if when and when.message is not None}

    def choose_target(self, occurrence: Occurrence, control: Control) -> str | None:
        """Resolve the target and store it in `occurrence`, without changing the system.

        Returns None on success. Otherwise it returns why there is no target, such as "no node was leader". The schedule
        then calls it again after each event of a node, for as long as the fault is due.
        """
        raise NotImplementedError

    def apply(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """Start the fault. The nodes that it changes must end up in `occurrence.affected`."""

    def undo(self, occurrence: Occurrence, nodes: Nodes) -> None:
        """End the fault."""

    def fixed_to(self, hit: Hit, length: Range, regions: Collection[str]) -> Self:
        """Return a copy that reproduces one occurrence exactly, with its nodes and its length. Shrinking uses this."""
        target = chosen_nodes(self.target, hit.targets, regions)
        return self.model_copy(update={"target": target, "duration": length if self.duration else None})

    # What reports say.

    def clause(self, hit: Hit, names: Names) -> str:
        """Return what an occurrence does, such as "n2 is paused", without times or a capital letter.

        A kind that returns "" is described by its name.
        """
        return ""

    def noun_phrase(self, name: str | None = None) -> str:
        """Return how a sentence refers to the fault, given its name in the run: "the delay" or 'delay "slow-disk"'."""
        noun = self.noun or f"{self.kind} fault"
        return f"the {noun}" if name in (None, self.kind) else f'{noun} "{name}"'

    def link_phrase(self, hit: Hit, names: Names) -> str:
        """Return which links it affects, with a leading space: " between n1 and n2", " from n1 to the leader"."""
        return f" between {names.of(hit.targets)}{self.port_phrase()}"

    def remark(self, hit: Hit, label: str) -> str:
        """Return what a diagram notes beside a message with this label that the fault has affected."""
        return self.kind

    def targets_certain_messages(self, hit: Hit) -> bool:
        """Return whether it affects only certain messages, which the user therefore expects to be sent."""
        return False

    def match_table(self) -> Match | None:
        """Return the fault's `match` table, which selects single messages, or None if it has none."""
        return None

    def message_limit(self) -> int | None:
        """Return how many messages it should affect, or None if it has no such limit."""
        match = self.match_table()
        return match.count if match else None

    def advice_for_effect(self) -> str:
        """Return advice for the user if the fault has affected nothing: a sentence without a full stop, or ""."""
        if port := self.selected_port():
            return f"Check that these nodes reach each other at port {port}, because `port` spares clients"
        return ""

    def port_phrase(self) -> str:
        """Return " on port 7001", or "" if the fault selects no port."""
        port = self.selected_port()
        return f" on port {port}" if port else ""


def chosen_nodes(written: Target | None, nodes: list[str], regions: Collection[str]) -> Target | None:
    """Return the target with which to reproduce an occurrence: usually the `nodes` that it has chosen.

    Some targets stay as the file has `written` them. "leader" and "all" stay, because they still fit after shrinking
    has removed earlier faults. A region stays, because it stands for its clients as well as its nodes.
    """
    if not nodes or written in (None, "leader", "all"):
        return written
    return written if any(entry in regions for entry in target_entries(written)) else list(nodes)


def failover_contradictions(fault: Fault, *, silences_target: bool = True) -> Iterator[Contradiction]:
    """Yield the keys that conflict with `until = "failover"`.

    Such a fault lasts until another node becomes leader. So it must silence the leader, and it cannot have a trigger.
    """
    if not fault.is_failover():
        return
    if fault.target != "leader" or not silences_target:
        yield Contradiction("until", 'needs a crash, a pause or an isolation with target = "leader".')
    if fault.when is not None:
        yield Contradiction("when", BESIDE_FAILOVER)
