"""`Hit`: the nodes, links and messages that one occurrence of a fault has chosen.

A fault says "the leader", and its hit says "n2". Together they are all that checks and reports know of an occurrence.
"""

from typing import Annotated

import msgspec

from chaosctl.support.units import END_OF_TIME


class Hit(msgspec.Struct, kw_only=True, omit_defaults=True):
    """What `Fault.choose_target` has resolved."""

    targets: list[str] = []
    """The nodes, servers or Maelstrom services that the fault's target stands for this time."""
    regions: list[str] = []
    """The regions that the fault's target names. A region stands for its clients as well as its nodes."""
    sources: list[str] = []
    """The senders that the fault's `from` stands for."""
    dests: list[str] = []
    """The receivers that the fault's `to` stands for."""
    groups: list[list[str]] = []
    """The sides of a partition, if they do not overlap."""
    cuts: list[Annotated[list[str], msgspec.Meta(min_length=2, max_length=2)]] = []
    """The links that a partition blocks, as [sender, receiver]."""
    port_cuts: list[Annotated[list[str], msgspec.Meta(min_length=2, max_length=2)]] = []
    """The links on which a partition blocks one port. The nodes stay connected, so it has no `cuts` or `groups`."""
    label: str = ""
    """The label of the message that fired the trigger, such as "COMMIT", if the fault hits only that message."""
    point: str = ""
    """The point that fired the trigger, such as "n1/voter.vote:pre", or ""."""
    is_upgrade: bool = False
    """Whether the fault is an operator's action that stops its targets, and starts them with another command."""
    resume_ns: int = END_OF_TIME
    """When the nodes of a pause with `head_start` resume, unless the fault is healed first."""
    fired_by: str | None = None
    """The node or client that fired the trigger, if any."""

    @property
    def partitioned_links(self) -> list[list[str]]:
        """The links that a partition has chosen, whether it blocks all their ports or one."""
        return self.cuts or self.port_cuts
