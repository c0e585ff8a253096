"""Faults of messages: delay, loss, duplicate, reorder, reset, half-open, status and bandwidth.

`LinkFault` selects the messages. Each kind then describes what happens to them by setting fields of an `Effect`.

In a built-in pattern, the key `message` names a type of message. A user's own services exchange bytes over TCP, so
there it names a *label* that chaosctl reads from the traffic, such as "COMMIT (INSERT orders)". Only delay, reset,
half-open and status can pick such a message out of its stream (`can_hit_one_message`).
"""

from collections.abc import Callable
from typing import Any, Literal, Self

from pydantic import ConfigDict, Field, field_validator, model_validator

from chaosctl.experiment.latency import ConstantSampler, sampler
from chaosctl.experiment.model import Latency, Match, When
from chaosctl.experiment.targets import Target, TargetField, target_names
from chaosctl.experiment.toml.dump import as_written
from chaosctl.experiment.values import Duration, DurationRange, Range, Share
from chaosctl.faults.control import Control
from chaosctl.faults.fault import Fault
from chaosctl.faults.network.effect import Effect
from chaosctl.faults.network.labelled import SMTP_MESSAGE, LabelledMessage, smtp_code
from chaosctl.faults.network.network import TCP_DATA
from chaosctl.faults.occurrence import Occurrence
from chaosctl.faults.targets import (
    is_among,
    is_leader_missing,
    is_single_name,
    name_matcher,
    named_regions,
    resolve_both_ends,
    resolve_ends,
    resolve_target,
    sort_nodes,
)
from chaosctl.support.units import NS_PER_S, to_ns

MAX_BURST_NS = 10 * NS_PER_S
"""A burst ends after this time even if it has resets left: a program whose pool is empty sends no more messages."""

_LinkFilter = Callable[[str, str], bool]


class LinkFault(Fault):
    """A fault of messages: to and from `target`, or sent by `from` to `to`. `match` selects single messages.

    It ends after `duration`, or at the trigger `until`.
    """

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, populate_by_name=True)

    source: TargetField | None = Field(None, alias="from")
    """The senders: nodes, a region with its clients, `clients`, or one client such as `c1`. Default: every sender."""
    dest: TargetField | None = Field(None, alias="to")
    """The receivers, written like `from`. If either end is random, chaosctl picks two different nodes. Default: every
    receiver."""
    message: str | None = None
    """Affects only the messages of this type. Default: every type."""
    match: Match | None = None
    """Affects only certain messages, such as the third one of a type."""
    until: When | None = None
    """Ends the fault at a message, an event or a point in the code."""

    @field_validator("match")
    @classmethod
    def _default_count(cls, match: Match | None) -> Match | None:
        """Make `nth` without `count` select that one message."""
        if match is not None and match.count is None and "nth" in match.model_fields_set:
            return match.model_copy(update={"count": 1})
        return match

    @model_validator(mode="after")
    def _check_one_selector(self) -> Self:
        has_from_or_to = self.source is not None or self.dest is not None
        selectors = [self.target is not None, has_from_or_to, self.match is not None]
        if selectors.count(True) > 1:
            raise ValueError("choose messages either by `target`, by `from` and `to`, or by `match`.")
        if self.match is not None and self.message is not None:
            raise ValueError("write the message type inside `match`: match = { message = ... }.")
        return self

    def target_kinds(self) -> tuple[str, ...]:
        return ("node", "service")

    def ends_at(self) -> When | None:
        return self.until if isinstance(self.until, When) else None

    def selects_only_its_trigger(self) -> bool:
        """Return whether the fault affects only the message that fires its trigger.

        For example, a reset with nothing but `when = { message = "COMMIT" }` hits that one commit. If the fault also
        selects messages or has a duration, the trigger merely starts it.
        """
        if not self.can_hit_one_message or self.when is None or not self.when.message:
            return False
        selectors = (self.target, self.source, self.dest, self.message, self.match)
        timing = (self.duration, self.ends_at(), self.every)
        return all(value is None for value in (*selectors, *timing))

    def aim(self, occurrence: Occurrence, control: Control) -> str | None:
        if occurrence.message is not None and self.selects_only_its_trigger():
            self._aim_at_message(occurrence.message, occurrence, control)
            return None
        if any(is_leader_missing(end, control) for end in (self.target, self.source, self.dest)):
            return "no node was leader"

        occurrence.details = self.details()
        is_on_link: _LinkFilter | None
        if self.match is not None:
            is_on_link = self._aim_by_match(self.match, occurrence, control)
        elif self.target is not None:
            is_on_link = self._aim_by_target(self.target, occurrence, control)
        else:
            is_on_link = self._aim_by_from_and_to(occurrence, control)
        if is_on_link is None:
            return "its target was empty"
        wanted_type = self.match.message if self.match else self.message

        def matches(source: str, dest: str, message_type: str) -> bool:
            return wanted_type in (None, message_type) and is_on_link(source, dest)

        effect = Effect(matches)
        if control.has_labels and self.can_hit_one_message:
            occurrence.label = wanted_type
            effect.selects_by_label = wanted_type is not None
        if self.match is not None:
            effect.skip = self.match.nth - 1
            effect.limit = self.match.count
            effect.per_link = _counts_per_link(self.match, control)
        self.impose(effect)
        occurrence.effect = effect
        return None

    def impose(self, effect: Effect) -> None:
        """Set the fields of `effect` for this kind of fault. Subclasses must implement it."""
        raise NotImplementedError

    def details(self) -> dict[str, Any]:
        """Return the fault's own keys as the experiment wrote them, for faults.jsonl."""
        common_keys = {*Fault.model_fields, "until"} if self.ends_at() else Fault.model_fields
        return {key: value for key, value in as_written(self).items() if key not in common_keys}

    def _aim_at_message(self, message: LabelledMessage, occurrence: Occurrence, control: Control) -> None:
        """Aim the fault at a single message. The occurrence ends at once, or for a delay when that is over."""
        occurrence.targets = sort_nodes((message.source, message.dest), control)
        occurrence.details = self.details() | {
            "from": [message.source],
            "to": [message.dest],
            "message": message.label,
        }

        effect = Effect.on_message(message)
        self.impose(effect)
        occurrence.effect = effect
        occurrence.length_ns = 0
        if effect.delay is not None:  # Draw the delay now, because the occurrence must last exactly as long.
            delay_s = effect.delay(control.random)
            effect.delay = ConstantSampler(delay_s)
            occurrence.length_ns = to_ns(delay_s)

    # Each of these stores the targets in `occurrence`, and returns a filter for their links, or None without any.

    def _aim_by_target(self, target: Target, occurrence: Occurrence, control: Control) -> _LinkFilter | None:
        occurrence.targets = resolve_target(target, control)
        regions = named_regions(target, control)
        if regions:
            occurrence.details["regions"] = regions
        ends = frozenset(occurrence.targets + regions)
        return (lambda source, dest: is_among(source, ends, control) or is_among(dest, ends, control)) if ends else None

    def _aim_by_from_and_to(self, occurrence: Occurrence, control: Control) -> _LinkFilter | None:
        """Select by `from` and `to`. A key that is left out matches every sender or receiver."""
        sources: frozenset[str] | None = None
        dests: frozenset[str] | None = None
        if self.source is not None and self.dest is not None:
            sources, dests = resolve_both_ends(self.source, self.dest, control)
        elif self.source is not None:
            sources = resolve_ends(self.source, control)
        elif self.dest is not None:
            dests = resolve_ends(self.dest, control)
        occurrence.targets = sort_nodes({*(sources or ()), *(dests or ())}, control)
        if sources is not None:
            occurrence.details["from"] = _names_of(sources, control)
        if dests is not None:
            occurrence.details["to"] = _names_of(dests, control)

        def is_on_link(source: str, dest: str) -> bool:
            is_sender = sources is None or is_among(source, sources, control)
            return is_sender and (dests is None or is_among(dest, dests, control))

        matches_nobody = sources == frozenset() or dests == frozenset()
        return None if matches_nobody else is_on_link

    def _aim_by_match(self, match: Match, occurrence: Occurrence, control: Control) -> _LinkFilter:
        is_source = name_matcher(match.source, control)
        is_dest = name_matcher(match.dest, control)
        occurrence.targets = sort_nodes(target_names(match.source) + target_names(match.dest), control)
        return lambda source, dest: is_source(source) and is_dest(dest)


class Delay(LinkFault):
    """Delays messages, in addition to the latency of the link.

    With `amount = "100ms"`, a message that normally takes 5 ms takes 105 ms.

    If you set neither `amount` nor `latency`, the fault holds the messages back until it ends, and then delivers them
    all in order. Such a fault needs `duration` or `until`.
    """

    can_hit_one_message = True

    kind: Literal["delay"] = "delay"
    amount: DurationRange | None = None
    """The extra time that each message takes."""
    latency: Latency | None = None
    """Draws the extra time from a distribution, in place of `amount`."""

    @model_validator(mode="after")
    def _check_amount(self) -> Self:
        if self.amount is not None and self.latency is not None:
            raise ValueError("a delay has an `amount` or a `latency`, not both.")
        if self.holds_messages() and self.duration is None and self.until is None:
            raise ValueError('needs `amount`, such as "100ms", or `latency`. A hold needs `duration` or `until`.')
        return self

    def holds_messages(self) -> bool:
        return self.amount is None and self.latency is None

    def impose(self, effect: Effect) -> None:
        if self.holds_messages():
            effect.held = True
        elif self.amount is not None:
            effect.delay = self.amount.draw
        elif self.latency is not None:
            effect.delay = sampler(self.latency)


class Loss(LinkFault):
    """Loses some or all messages."""

    kind: Literal["loss"] = "loss"
    probability: Share = Field(1.0, gt=0, le=1)
    """Share of messages that are lost."""

    def impose(self, effect: Effect) -> None:
        effect.loss = self.probability


class Duplicate(LinkFault):
    """Delivers some or all messages twice."""

    kind: Literal["duplicate"] = "duplicate"
    probability: Share = Field(1.0, gt=0, le=1)
    """Share of messages that arrive twice."""

    def impose(self, effect: Effect) -> None:
        effect.duplicate = self.probability


class Reorder(LinkFault):
    """Delays some messages by up to `window`, so that later ones overtake them."""

    kind: Literal["reorder"] = "reorder"
    probability: Share = Field(0.5, gt=0, le=1)
    """Share of messages that are delayed."""
    window: Duration = 0.01
    """The longest delay. Each delay is between half of this time and all of it."""

    def impose(self, effect: Effect) -> None:
        effect.reorder = self.probability
        effect.delay = Range(self.window / 2, self.window).draw


class Reset(LinkFault):
    """Resets TCP connections between nodes of a service: each one that is used, and each new one."""

    can_hit_one_message = True
    needs_connections = True

    kind: Literal["reset"] = "reset"
    probability: Share = Field(1.0, gt=0, le=1)
    """The chance of a reset each time that a connection carries data. With less than 1, resets can also hit the middle
    of a transaction."""
    burst: int | None = Field(None, ge=2)
    """Limits the fault to this many resets per link, within 10 s, at messages that belong to requests. New connections
    succeed in between, so a pool that leaks one connection per error runs empty."""

    def extra_requests(self) -> int:
        return self.burst or 0

    def aim(self, occurrence: Occurrence, control: Control) -> str | None:
        why_no_target = super().aim(occurrence, control)
        if self.burst is not None:
            occurrence.length_ns = MAX_BURST_NS
        return why_no_target

    def impose(self, effect: Effect) -> None:
        """Affect the TCP traffic between nodes, or else the labelled messages in it."""
        effect.reset = self.probability
        if self.burst is not None:
            _widen_to_burst(effect, self.burst)
        matches_link = effect.matches

        def matches(source: str, dest: str, message_type: str) -> bool:
            is_label = message_type != TCP_DATA
            return is_label == effect.selects_by_label and matches_link(source, dest, message_type)

        effect.matches = matches


class HalfOpen(LinkFault):
    """Makes `to` silently forget the connections that `from` has opened, as a firewall or a failover does.

    The caller gets a reset only for its next bytes or keep-alive probe. Without a timeout, it waits for ever.
    """

    can_hit_one_message = True
    needs_connections = True

    kind: Literal["half-open"] = "half-open"

    def impose(self, effect: Effect) -> None:
        effect.forgets = True
        if effect.selects_by_label:
            effect.reset = 1.0  # The connection of that message is lost. `forgets` makes the loss silent.


class Status(LinkFault):
    """Answers HTTP requests or mails with an error, and closes their connection. The service does not get them."""

    can_hit_one_message = True
    needs_connections = True

    kind: Literal["status"] = "status"
    status: int = Field(503, ge=400, le=599)
    """The HTTP status to respond with. For a mail, 408, 429 and 5xx become the SMTP code 451, and other statuses become
    554. An SMTP code such as 550 is used as it is."""

    def aim(self, occurrence: Occurrence, control: Control) -> str | None:
        why_no_target = super().aim(occurrence, control)
        label = occurrence.details.get("message") or occurrence.label
        occurrence.details["status"] = smtp_code(self.status) if label == SMTP_MESSAGE else self.status
        if label is None:  # Only the traffic will show whether the link carries requests or mails.
            occurrence.details["mail_status"] = smtp_code(self.status)
        return why_no_target

    def impose(self, effect: Effect) -> None:
        effect.status = self.status
        effect.selects_by_label = True
        matches_link = effect.matches
        effect.matches = lambda source, dest, label: label != TCP_DATA and matches_link(source, dest, label)


class Bandwidth(LinkFault):
    """Limits each link to `bytes_per_second`, so that messages queue up behind each other."""

    kind: Literal["bandwidth"] = "bandwidth"
    bytes_per_second: int = Field(ge=1)
    """How many bytes each link can carry per second."""

    def impose(self, effect: Effect) -> None:
        effect.bandwidth = float(self.bytes_per_second)


def _widen_to_burst(effect: Effect, resets: int) -> None:
    """Make an effect hit this many labelled messages."""
    if effect.selects_by_label:
        effect.message_id = None  # Not only the message that fired the trigger, but all that are like it.
    else:  # The fault names no label. So any message of a client's request counts, and each link has its own burst.
        effect.selects_by_label = effect.needs_id = effect.per_link = True
    effect.limit = resets


def _counts_per_link(match: Match, control: Control) -> bool:
    """Return whether `nth` and `count` apply to each link by itself, as in "the third message to each follower".

    That needs both `from` and `to`, and one of them must stand for several nodes. In an application, all links share
    one count, because chance decides which replica gets a request.
    """
    if control.has_labels or match.source is None or match.dest is None:
        return False
    is_one_link = is_single_name(match.source, control) and is_single_name(match.dest, control)
    return not is_one_link


def _names_of(ends: frozenset[str], control: Control) -> list[str]:
    """Return the ends for faults.jsonl. A region is listed without its nodes."""
    in_regions = {node for end in ends for node in control.regions.get(end, ())}
    return sorted(ends - in_regions)
