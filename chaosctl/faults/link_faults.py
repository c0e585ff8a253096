"""Faults of messages: delay, loss, duplicate, reorder, reset and bandwidth, and which messages they affect."""

from typing import Any, Literal, Self

from pydantic import ConfigDict, Field, field_validator, model_validator

from chaosctl.experiment.dump import as_written
from chaosctl.experiment.latency import sampler
from chaosctl.experiment.model import Latency, Match, When
from chaosctl.experiment.values import Duration, Moment, Range
from chaosctl.faults.control import Control
from chaosctl.faults.fault import Fault, Occurrence
from chaosctl.faults.targets import (
    Target,
    in_order,
    is_among,
    is_leader_missing,
    is_one,
    recognizer,
    resolve,
    resolve_ends,
    words_of,
)
from chaosctl.network.network import OPAQUE, Concerns, Effect


class LinkFault(Fault):
    """A fault of messages: to and from `target`, or sent by `from` to `to`. `match` selects single messages.

    It ends after `duration`, or at the trigger `until`.
    """

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, populate_by_name=True)

    source: str | list[str] | None = Field(None, alias="from")
    """Sender or senders: nodes, `clients`, or one client, such as `c1`."""
    dest: str | list[str] | None = Field(None, alias="to")
    """Receiver or receivers, like `from`."""
    message: str | None = None
    """Only messages of this type."""
    match: Match | None = None
    """Only some of these messages, such as the third one."""
    until: When | None = None
    """Ends at a message, event or point."""

    @field_validator("match")
    @classmethod
    def _nth_alone_is_one(cls, match: Match | None) -> Match | None:
        if match is not None and match.count is None and "nth" in match.model_fields_set:
            return match.model_copy(update={"count": 1})
        return match

    @model_validator(mode="after")
    def _check_one_way_to_choose(self) -> Self:
        ends = self.source is not None or self.dest is not None
        if (self.target is not None) + ends + (self.match is not None) > 1:
            raise ValueError("choose messages either by `target`, by `from` and `to`, or by `match`.")
        if self.match is not None and self.message is not None:
            raise ValueError("write the message type inside `match`: match = { message = ... }.")
        return self

    def may_affect(self) -> tuple[str, ...]:
        """Messages of nodes and of services."""
        return ("node", "service")

    def ends_at(self) -> When | None:
        """Return `until`."""
        return self.until

    def aim(self, occurrence: Occurrence, control: Control) -> str:
        """Choose the messages that are meant now, and what becomes of them."""
        if any(is_leader_missing(end, control) for end in (self.target, self.source, self.dest)):
            return "no node was leader"
        occurrence.details = self.details()
        concerns: Concerns | None
        if self.match is not None:
            concerns = self._matching(self.match, occurrence, control)
        elif self.target is not None:
            concerns = self._of_nodes(self.target, occurrence, control)
        else:
            concerns = self._between_ends(occurrence, control)
        if concerns is None:
            return "its target was empty"
        occurrence.effect = effect = Effect(concerns)
        if self.match is not None:
            effect.skip, effect.limit = self.match.nth - 1, self.match.count
            ends = (self.match.source, self.match.dest)
            effect.per_link = None not in ends and not all(is_one(end or "", control) for end in ends)
        self.impose(effect)
        return ""

    def impose(self, effect: Effect) -> None:
        """Set what happens to the messages; each kind says it."""
        raise NotImplementedError

    def details(self) -> dict[str, Any]:
        """Return what faults.jsonl says of the fault besides its targets: what it does, as the file says it."""
        schedule = {*Fault.model_fields, "until"}
        return {key: value for key, value in as_written(self).items() if key not in schedule}

    def _of_nodes(self, target: Target, occurrence: Occurrence, control: Control) -> Concerns | None:
        occurrence.targets = resolve(target, control)
        nodes, message = frozenset(occurrence.targets), self.message

        def concerns(source: str, dest: str, message_type: str) -> bool:
            return (source in nodes or dest in nodes) and message in (None, message_type)

        return concerns if nodes else None

    def _between_ends(self, occurrence: Occurrence, control: Control) -> Concerns | None:
        sources = resolve_ends(self.source, control) if self.source is not None else None
        dests = resolve_ends(self.dest, control) if self.dest is not None else None
        message = self.message

        def concerns(source: str, dest: str, message_type: str) -> bool:
            return (
                (sources is None or is_among(source, sources))
                and (dests is None or is_among(dest, dests))
                and message in (None, message_type)
            )

        resolved = {key: names for key, names in (("from", sources), ("to", dests)) if names is not None}
        occurrence.details |= {key: sorted(names) for key, names in resolved.items()}
        occurrence.targets = in_order({*(sources or ()), *(dests or ())}, control)
        return concerns if all(resolved.values()) else None

    def _matching(self, match: Match, occurrence: Occurrence, control: Control) -> Concerns:
        is_source, is_dest = recognizer(match.source, control), recognizer(match.dest, control)

        def concerns(source: str, dest: str, message_type: str) -> bool:
            return match.message in (None, message_type) and is_source(source) and is_dest(dest)

        occurrence.targets = in_order(words_of(match.source) + words_of(match.dest), control)
        return concerns


# Delay: messages take longer, or wait until something happens.


class Delay(LinkFault):
    """Delays messages, in addition to the latency of the link.

    Without `amount` and `latency`, it holds messages back `until` something happens.
    """

    kind: Literal["delay"] = "delay"
    amount: Moment | None = None
    """Delay, or a range such as `{ random = ["10ms", "50ms"] }`."""
    latency: Latency | None = None
    """Distribution of the delay, in place of `amount`."""

    @model_validator(mode="after")
    def _check_how_long(self) -> Self:
        if self.amount is not None and self.latency is not None:
            raise ValueError("a delay has an `amount` or a `latency`, not both.")
        if self.amount is None and self.latency is None and self.until is None:
            raise ValueError('needs `amount`, such as "100ms". Or use `latency` or `until`.')
        return self

    def impose(self, effect: Effect) -> None:
        """Delay, or hold."""
        if self.amount is not None:
            effect.delay = self.amount.draw
        elif self.latency is not None:
            effect.delay = sampler(self.latency)
        else:
            effect.held = True


# Loss: messages vanish.


class Loss(LinkFault):
    """Loses some or all messages."""

    kind: Literal["loss"] = "loss"
    probability: float = Field(1.0, gt=0, le=1)
    """Share of messages that are lost."""

    def impose(self, effect: Effect) -> None:
        """Lose."""
        effect.loss = self.probability


# Duplicate: messages arrive twice, each copy after a time of its own.


class Duplicate(LinkFault):
    """Delivers some or all messages twice."""

    kind: Literal["duplicate"] = "duplicate"
    probability: float = Field(1.0, gt=0, le=1)
    """Share of messages that arrive twice."""

    def impose(self, effect: Effect) -> None:
        """Double."""
        effect.duplicate = self.probability


# Reorder: some messages are held back, so that later ones of the same link overtake them.


class Reorder(LinkFault):
    """Delays some messages by up to `window`, so that later ones overtake them."""

    kind: Literal["reorder"] = "reorder"
    probability: float = Field(0.5, gt=0, le=1)
    """Share of messages that are delayed."""
    window: Duration = 0.01
    """Longest delay. The shortest is half of it."""

    def impose(self, effect: Effect) -> None:
        """Hold some back."""
        effect.reorder = self.probability
        effect.delay = Range(self.window / 2, self.window).draw


# Reset: connections break.


class Reset(LinkFault):
    """Resets TCP connections between nodes of a service: each one that is used, and each new one."""

    kind: Literal["reset"] = "reset"

    def impose(self, effect: Effect) -> None:
        """Break connections. What clients ask is no connection, but single messages."""
        concerns = effect.concerns
        effect.concerns = lambda source, dest, message_type: message_type == OPAQUE and concerns(source, dest, OPAQUE)
        effect.reset = True


# Bandwidth: a link carries only so many bytes a second, one message after the other.


class Bandwidth(LinkFault):
    """Limits each link to `bytes_per_second`. Messages queue."""

    kind: Literal["bandwidth"] = "bandwidth"
    bytes_per_second: int = Field(ge=1)
    """Limit of each link."""

    def impose(self, effect: Effect) -> None:
        """Narrow."""
        effect.bandwidth = float(self.bytes_per_second)
