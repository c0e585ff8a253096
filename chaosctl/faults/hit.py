"""`Hit`: the nodes, links and messages that one occurrence of a fault has chosen.

A fault says "the leader", and its hit says "n2". Together they are all that checks and reports know of an occurrence.
"""

from typing import Annotated

import msgspec


class Hit(msgspec.Struct, kw_only=True, omit_defaults=True):
    """What `Fault.choose_target` has resolved."""

    targets: list[str] = []
    """The nodes, servers or Maelstrom services that the fault's target stands for this time."""
    regions: list[str] = []
    """The regions that its target names. They mean more than their nodes, because clients are there too."""
    sources: list[str] = []
    """What its `from` stands for."""
    dests: list[str] = []
    """What its `to` stands for."""
    groups: list[list[str]] = []
    """The sides of a partition, if they do not overlap."""
    cuts: list[Annotated[list[str], msgspec.Meta(min_length=2, max_length=2)]] = []
    """The links that a partition blocks, as [sender, receiver]."""
    label: str = ""
    """If it hits only the message that fired its trigger: the label of that, such as "COMMIT (INSERT orders)"."""
    point: str = ""
    """If a node starts the fault by itself: where, such as "n1/voter.vote:pre#2"."""
    is_upgrade: bool = False
    """Whether it is an operator's action that stops its targets, and starts them with another command."""
    fired_by: str | None = None
    """The node or client that fired the trigger, if any."""
