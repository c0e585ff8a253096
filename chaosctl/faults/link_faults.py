"""Network faults: delay, loss, duplicate, reorder, reset, half-open, status and bandwidth.

Each time that a fault is injected, `LinkFault.choose_target` builds an `Effect` that selects its messages
(link_selection.py). The kind's `impose` then sets the fields that say what happens to them.

In a built-in pattern, the key `message` names a type of message. A user's own services exchange bytes over TCP, so
there it names a *label* that chaosctl reads from the traffic, such as "COMMIT (INSERT orders)". Only delay, reset,
half-open and status can pick such a message out of its stream (`can_hit_one_message`).

Such a message passes the network model twice, so the filter of an effect can be called in two ways:

    effect.matches("api", "db", "COMMIT")    for the labelled message, only if the effect `selects_by_label`
    effect.matches("api", "db", TCP_DATA)    for the bytes that carry it
"""

import sys
from collections.abc import Collection, Iterator
from typing import Any, ClassVar, Literal, Self

from pydantic import ConfigDict, Field, field_validator

from chaosctl.experiment.fault_table import (
    AwaitedLeadership,
    Contradiction,
    FaultNeed,
    Match,
    Requirement,
    TargetKind,
    When,
)
from chaosctl.experiment.latency import ConstantSampler, sampler
from chaosctl.experiment.model import DISTRIBUTIONS, Constant, Exponential, Latency, Lognormal, Uniform, means_clients
from chaosctl.experiment.targets import TargetField, target_names
from chaosctl.experiment.toml.positions import KeyPath
from chaosctl.experiment.validation.faults import check_end, check_message_filter, check_when
from chaosctl.experiment.validation.scope import Scope
from chaosctl.experiment.values import Duration, DurationRange, Range, Share
from chaosctl.faults.control import Control
from chaosctl.faults.fault import Fault, chosen_nodes
from chaosctl.faults.hit import Hit
from chaosctl.faults.link_selection import (
    LinkFilter,
    counts_per_link,
    select_by_from_and_to,
    select_by_match,
    select_by_target,
)
from chaosctl.faults.network.effect import Effect, MessageFilter
from chaosctl.faults.network.labelled import SMTP_MESSAGE, LabelledMessage, smtp_code
from chaosctl.faults.network.network import TCP_DATA
from chaosctl.faults.occurrence import Occurrence
from chaosctl.faults.targets import is_leader_missing, sort_nodes
from chaosctl.faults.wording import Names, name_nodes
from chaosctl.support.units import NS_PER_S, duration_words, to_ns

MAX_BURST_NS = 10 * NS_PER_S
"""The longest time that a burst of resets (`Reset.burst`) lasts, even if it has resets left.

A program whose connection pool is empty sends no more messages, so the burst might otherwise never end.
"""

MAX_SINGLE_MESSAGES = 10
"""The highest count with which a fault hits single messages: more attempts than common retry policies make.

With a higher count, it blocks its link for as long as the traffic takes to use the count up, like a fault with a
duration. Only the size of the count separates the two, so the limit is fixed, and a file shows on which side it is.
"""


class LinkFault(Fault):
    """A network fault on messages to and from `target`, or sent by `from` to `to`. `match` selects single messages.

    It ends after `duration`, or at the trigger `until`.
    """

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True, populate_by_name=True)

    needs_connections: ClassVar[bool] = False
    """Whether it acts on TCP connections, which only services have."""
    needs_packets: ClassVar[bool] = False
    """Whether, between the nodes of a service, it affects single IP packets. A TCP proxy cannot apply such a fault."""

    source: TargetField | None = Field(None, alias="from")
    """The senders: nodes, a region with its clients, `clients`, or one client such as `c1`. Default: every sender."""
    dest: TargetField | None = Field(None, alias="to")
    """The receivers, written like `from`. If either end is random, chaosctl picks two different nodes. Default: every
    receiver."""
    message: str | None = None
    """Affects only the messages of this type. Default: every type."""
    match: Match | None = None
    """Affects only certain messages, such as the third one of a type."""
    port: int | None = Field(None, ge=1, le=65535)
    """Affects only the TCP connections between nodes to this port of a service, such as 7001 for `{peers:7001}`.
    Default: every port, and the requests of clients."""
    until: When | Literal["one-leader"] | None = None
    """Ends the fault at a message, an event or a point in the code. With `one-leader`, a step of a service outlasts its
    `duration` while there are two leaders."""

    @field_validator("match")
    @classmethod
    def _default_count(cls, match: Match | None) -> Match | None:
        """Make `nth` without `count` select that one message."""
        if match is not None and match.count is None and "nth" in match.model_fields_set:
            return match.model_copy(update={"count": 1})
        return match

    @property
    def message_type(self) -> str | None:
        """The type or the label of the messages that it selects, in `message` or in `match`."""
        return self.match.message if self.match else self.message

    @property
    def selects_messages(self) -> bool:
        """Whether the fault affects only certain messages on its links, and not all of them."""
        return self.message is not None or self.match is not None

    @property
    def names_only_clients(self) -> bool:
        """Whether `from` or `to` names only clients, so that the fault spares the traffic between nodes."""
        for end in (self.source, self.dest):
            if end is not None and all(means_clients(name) for name in target_names(end)):
                return True
        return False

    def selected_port(self) -> int | None:
        return self.port

    # Validation when a file is loaded.

    def contradictions(self) -> Iterator[Contradiction]:
        yield from super().contradictions()
        has_from_or_to = self.source is not None or self.dest is not None
        selectors = [self.target is not None, has_from_or_to, self.match is not None]
        if selectors.count(True) > 1:
            yield Contradiction("", "choose messages either by `target`, by `from` and `to`, or by `match`.")
        if self.match is not None and self.message is not None:
            yield Contradiction("", "write the message type inside `match`: match = { message = ... }.")
        if self.port and self.selects_messages:
            yield Contradiction("port", "selects whole connections, so it cannot have a `message` or a `match`.")
        if self.port and self.names_only_clients:
            yield Contradiction("port", "selects only connections between nodes. Remove it to affect clients.")

    def requirements(self) -> Iterator[Requirement]:
        yield from super().requirements()
        if self.needs_connections:
            yield Requirement("kind", FaultNeed.CONNECTIONS)

    def check_names(self, scope: Scope, path: KeyPath) -> None:
        check_end(scope, self.source, (*path, "from"), may_be_clients=True)
        check_end(scope, self.dest, (*path, "to"), may_be_clients=True)
        if self.message is not None:
            scope.check_message(self.message, (*path, "message"), may_be_label=self.can_hit_one_message)
        if self.match is not None:
            check_message_filter(scope, self.match, (*path, "match"), may_be_label=self.can_hit_one_message)
        if isinstance(self.until, When):
            check_when(scope, self.until, (*path, "until"))

    def holds_messages(self) -> bool:
        """Return whether it holds the messages on its links until it ends."""
        return False

    def target_kinds(self) -> tuple[TargetKind, ...]:
        return ("node", "maelstrom-service")

    def awaited_leadership(self) -> AwaitedLeadership | None:
        return None if isinstance(self.until, When) else self.until

    # What it does.

    def ends_at(self) -> When | None:
        return self.until if isinstance(self.until, When) else None

    def has_hit_single_messages(self, hit: Hit, touched: int) -> bool:
        count = self.declared_count(hit)
        if count is None or count > MAX_SINGLE_MESSAGES or self.holds_messages():
            return False
        # With some of its count left, it has stopped every message that it selects until its time was up.
        has_blocked_until_end = touched < count and self.share() == 1
        return not has_blocked_until_end

    def declared_count(self, hit: Hit) -> int | None:
        """Return how many messages an occurrence may affect on one link, or None if only its end limits that."""
        return 1 if hit.label else self.message_limit()

    def selects_only_its_trigger(self) -> bool:
        """Return whether the fault affects only the message that fires its trigger.

        For example, a reset with nothing but `when = { message = "COMMIT" }` affects that one commit. If the fault also
        selects messages or has a duration, the trigger merely starts it.
        """
        if not self.can_hit_one_message or self.when is None or not self.when.message:
            return False
        selectors = (self.target, self.source, self.dest, self.message, self.match, self.port)
        timing = (self.duration, self.ends_at(), self.every)
        return all(value is None for value in (*selectors, *timing))

    def choose_target(self, occurrence: Occurrence, control: Control) -> str | None:
        if occurrence.message is not None and self.selects_only_its_trigger():
            self._hit_trigger_message(occurrence.message, occurrence, control)
            return None
        if any(is_leader_missing(end, control) for end in (self.target, self.source, self.dest)):
            return "no node was leader"

        is_on_link: LinkFilter | None
        if self.match is not None:
            is_on_link = select_by_match(self.match, occurrence, control)
        elif self.target is not None:
            is_on_link = select_by_target(self.target, occurrence, control)
        else:
            is_on_link = select_by_from_and_to(self.source, self.dest, occurrence, control)
        if is_on_link is None:
            return "its target was empty"
        wanted_type = self.message_type

        def matches(source: str, dest: str, message_type: str) -> bool:
            return wanted_type in (None, message_type) and is_on_link(source, dest)

        effect = Effect(matches, port=self.port)
        if control.has_labels and self.can_hit_one_message:
            occurrence.wanted_label = wanted_type
            effect.selects_by_label = wanted_type is not None
        if self.match is not None:
            effect.skip = self.match.nth - 1
            effect.limit = self.match.count
            effect.per_link = counts_per_link(self.match, control)
        self.impose(effect)
        occurrence.effect = effect
        return None

    def _hit_trigger_message(self, message: LabelledMessage, occurrence: Occurrence, control: Control) -> None:
        """Apply the fault to a single message. The occurrence lasts as long as its delay, or else ends at once."""
        occurrence.targets = sort_nodes((message.source, message.dest), control)
        occurrence.sources = [message.source]
        occurrence.dests = [message.dest]
        occurrence.label = message.label

        effect = Effect.on_message(message)
        self.impose(effect)
        occurrence.effect = effect
        occurrence.length_ns = 0
        if effect.delay is not None:  # Draw the delay now, because the occurrence must last exactly as long.
            delay_s = effect.delay(control.random)
            effect.delay = ConstantSampler(delay_s)
            occurrence.length_ns = to_ns(delay_s)

    def impose(self, effect: Effect) -> None:
        """Set the fields of `effect` for this kind of fault. Subclasses must implement it."""
        raise NotImplementedError

    def fixed_to(self, hit: Hit, length: Range, regions: Collection[str]) -> Self:
        source = chosen_nodes(self.source, hit.sources, regions)
        dest = chosen_nodes(self.dest, hit.dests, regions)
        return super().fixed_to(hit, length, regions).model_copy(update={"source": source, "dest": dest})

    # What reports say.

    def clause(self, hit: Hit, names: Names) -> str:
        """Return which messages it affects, and how.

        The clause has three parts:

            30 % of the "vote" messages    from n1 to the leader    are delayed by 50 ms
            _messages_phrase               link_phrase              effect_phrase
        """
        phrase = self.effect_phrase()
        are = names.be(self.message_limit())
        if not phrase:
            return ""
        return f"{self._messages_phrase(hit)}{self.link_phrase(hit, names)} {are} {phrase}"

    def effect_phrase(self) -> str:
        """Return what becomes of a message, such as "lost". A kind that returns "" is described by its name."""
        return ""

    def share(self) -> float:
        """Return the fraction of the selected messages that it affects."""
        return 1.0

    def link_phrase(self, hit: Hit, names: Names) -> str:
        return self._ends_phrase(hit, names) + self.port_phrase()

    def _ends_phrase(self, hit: Hit, names: Names) -> str:
        if hit.sources and set(hit.sources) == set(hit.dests):
            is_everywhere = set(hit.sources) == set(names.all_nodes)
            return " between nodes" if is_everywhere else f" between {name_nodes(hit.sources)}"
        if direction := self._direction_phrase(hit, names):
            return direction
        ends = [*hit.regions, *hit.targets]
        return f" from and to {names.of(ends)}" if ends else ""

    def _direction_phrase(self, hit: Hit, names: Names) -> str:
        """Return " from n1 to n2", without an end that the fault leaves open."""
        match = self.match or Match()
        # What a node sends to itself does not pass the network.
        sources = [node for node in hit.sources if [node] != list(hit.dests)]
        dests = [node for node in hit.dests if [node] != list(hit.sources)]
        source = name_nodes(sources) or _name_in_match(match.source, names)
        dest = name_nodes(dests) or _name_in_match(match.dest, names)
        from_source = f" from {source}" if source else ""
        to_dest = f" to {dest}" if dest else ""
        return from_source + to_dest

    def targets_certain_messages(self, hit: Hit) -> bool:
        return self.selects_messages or bool(hit.label)

    def match_table(self) -> Match | None:
        return self.match

    def advice_for_effect(self) -> str:
        if self.share() < 1:
            return "Raise its probability"
        return "Change its `match`, or start it earlier" if self.match else super().advice_for_effect()

    def _messages_phrase(self, hit: Hit) -> str:
        """Return "messages", "one message" or '30 % of the "vote" messages'."""
        message_type = hit.label or self.message_type
        noun = f'"{message_type}" message' if message_type else "message"
        count = self.message_limit()
        if not count:
            messages = f"{noun}s"
        elif count == 1:
            messages = f"one {noun}"
        else:
            messages = f"{count} {noun}s"
        return f"{self.share() * 100:g} % of the {messages}" if self.share() < 1 else messages


class Delay(LinkFault):
    """Delays messages, in addition to the latency of the link.

    With `amount = "100ms"`, a message that normally takes 5 ms takes 105 ms.

    If you set neither `amount` nor `latency`, the fault holds the messages back until it ends, and then delivers them
    all in order. Such a fault needs `duration` or `until`.
    """

    can_hit_one_message = True
    may_meet_no_traffic = True
    noun = "delay"
    example = 'amount = "50ms", jitter = "10ms", at = "1s", duration = "1s"'

    kind: Literal["delay"] = "delay"
    amount: DurationRange | None = None
    """The latency added to each message."""
    jitter: Duration | None = None
    """Each message takes up to this much more or less than `amount`, as in netem. It stands for a uniform `latency`."""
    latency: Latency | None = None
    """Draws the added latency from a distribution, in place of `amount`."""

    def written_out(self, node_count: int) -> Self:
        fault = super().written_out(node_count)
        if self.jitter is None or self.amount is None or self.latency is not None:
            return fault
        is_fixed = self.amount.low == self.amount.high
        if not is_fixed or self.jitter > self.amount.low:
            return fault
        low, high = round(self.amount.low - self.jitter, 9), round(self.amount.low + self.jitter, 9)
        latency = Uniform.model_construct(min=low, max=high)
        return fault.model_copy(update={"amount": None, "jitter": None, "latency": latency})

    def contradictions(self) -> Iterator[Contradiction]:
        yield from super().contradictions()
        if self.jitter is not None:  # `written_out` has already replaced a valid `jitter` by a `latency`.
            yield Contradiction("jitter", "needs a fixed `amount` that is at least as long, and no `latency`.")
        if self.amount is not None and self.latency is not None:
            yield Contradiction("", "a delay has an `amount` or a `latency`, not both.")
        match self.amount or self.latency:
            case Range(high=0) | Uniform(max=0) | Constant(mean=0) | Exponential(mean=0) | Lognormal(median=0):
                yield Contradiction("amount" if self.amount else "latency", "delays nothing. It must be more than 0.")
        if self.holds_messages() and self.duration is None and self.until is None:
            yield Contradiction(
                "",
                'needs `amount`, such as "100ms", or `latency`. '
                "To hold messages back until the fault ends, give `duration` or `until` instead.",
            )

    @field_validator("latency", mode="before")
    @classmethod
    def _read_distribution(cls, latency: Any) -> Any:
        """Build the right subclass of `Latency` when a fault is read from a recording.

        For an experiment file, the loader has already done that, with better error messages.
        """
        if isinstance(latency, dict) and (model := DISTRIBUTIONS.get(str(latency.get("distribution")))):
            return model.model_validate(latency)
        return latency

    def holds_messages(self) -> bool:
        return self.amount is None and self.latency is None

    def added_latency_s(self) -> float:
        match self.amount or self.latency:
            case Range(low, high) | Uniform(min=low, max=high):
                return (low + high) / 2
            case Constant(mean=typical) | Exponential(mean=typical) | Lognormal(median=typical):
                return typical
        return super().added_latency_s()

    def impose(self, effect: Effect) -> None:
        if self.amount is not None:
            effect.delay = self.amount.draw
        elif self.latency is not None:
            effect.delay = sampler(self.latency)
        else:
            effect.held = True

    def effect_phrase(self) -> str:
        match self.amount, self.latency:
            case Range(low, high), _:
                delay = duration_words(low) if low == high else f"{duration_words(low)} to {duration_words(high)}"
            case _, Uniform(min=low, max=high):
                delay = f"{duration_words(low)} to {duration_words(high)}"
            case _, Constant(mean=mean):
                delay = duration_words(mean)
            case _, Exponential(mean=mean):
                delay = f"{duration_words(mean)} on average"
            case _, Lognormal(median=median):
                delay = f"a median of {duration_words(median)}"
            case _:
                return "held back"
        return f"delayed by {delay}"

    def remark(self, hit: Hit, label: str) -> str:
        return "held" if self.holds_messages() else "delayed"


class Loss(LinkFault):
    """Drops some or all messages."""

    needs_packets = True
    noun = "loss"
    example = 'probability = "10%", at = "1s", duration = "1s"'

    kind: Literal["loss"] = "loss"
    probability: Share = Field(1.0, gt=0, le=1)
    """Fraction of messages that are lost."""

    def impose(self, effect: Effect) -> None:
        effect.loss = self.probability

    def may_worsen_with_time(self) -> bool:
        return self.probability < 1  # The longer it lasts, the longer its worst streak of losses.

    def share(self) -> float:
        return self.probability

    def effect_phrase(self) -> str:
        return "lost"

    def remark(self, hit: Hit, label: str) -> str:
        return "lost"


class Duplicate(LinkFault):
    """Delivers some or all messages twice.

    A `delay` that began earlier holds back only the original, so the two together give a prompt and a late copy.
    """

    needs_packets = True
    example = 'probability = "10%", at = "1s", duration = "1s"'

    kind: Literal["duplicate"] = "duplicate"
    probability: Share = Field(1.0, gt=0, le=1)
    """Fraction of messages that arrive twice."""

    def impose(self, effect: Effect) -> None:
        effect.duplicate = self.probability

    def share(self) -> float:
        return self.probability

    def effect_phrase(self) -> str:
        return "delivered twice"


class Reorder(LinkFault):
    """Delays some messages by up to `window`, so that later ones overtake them."""

    needs_packets = True
    reorders_links = True
    example = 'window = "20ms", at = "1s", duration = "1s"'

    kind: Literal["reorder"] = "reorder"
    probability: Share = Field(0.5, gt=0, le=1)
    """Fraction of messages that are delayed."""
    window: Duration = Field(0.01, gt=0)
    """The longest delay. Each delay is between half of this time and all of it."""

    def impose(self, effect: Effect) -> None:
        effect.reorder = self.probability
        effect.delay = Range(self.window / 2, self.window).draw

    def added_latency_s(self) -> float:
        return self.window

    def share(self) -> float:
        return self.probability

    def effect_phrase(self) -> str:
        return "reordered"


class Reset(LinkFault):
    """Resets TCP connections between nodes of a service: existing ones on their next use, and all new ones."""

    can_hit_one_message = True
    needs_connections = True
    may_meet_no_traffic = True
    noun = "reset"

    kind: Literal["reset"] = "reset"
    probability: Share = Field(1.0, gt=0, le=1)
    """The probability of a reset each time that a connection carries data. With less than 1, resets can also occur in
    the middle of a transaction."""
    burst: int | None = Field(None, ge=2)
    """Limits the fault to this many resets per link, within 10 s, at messages that belong to requests. New connections
    succeed in between, so a pool that leaks one connection per error is exhausted."""

    def requirements(self) -> Iterator[Requirement]:
        yield from super().requirements()
        if self.burst is not None:
            yield Requirement("burst", FaultNeed.LABELS)

    def extra_requests(self) -> int:
        return self.burst or 0

    def declared_count(self, hit: Hit) -> int | None:
        return self.burst or super().declared_count(hit)

    def choose_target(self, occurrence: Occurrence, control: Control) -> str | None:
        why_no_target = super().choose_target(occurrence, control)
        if self.burst is not None:
            occurrence.length_ns = MAX_BURST_NS
        return why_no_target

    def impose(self, effect: Effect) -> None:
        """Reset at labelled messages if the effect selects by label, and otherwise at any TCP data."""
        effect.reset = self.probability
        if self.burst is not None:
            _widen_to_burst(effect, self.burst)
        # A message is seen twice, as a label and as bytes. Only one of the two may reset its connection.
        effect.matches = _only_labels(effect.matches) if effect.selects_by_label else _only_bytes(effect.matches)

    def share(self) -> float:
        return self.probability

    def clause(self, hit: Hit, names: Names) -> str:
        phrase = "reset at random" if self.probability < 1 else "reset"
        return f"connections{self.link_phrase(hit, names)} {names.verb('are', 'were')} {phrase}"

    def remark(self, hit: Hit, label: str) -> str:
        return "connection reset"


class HalfOpen(LinkFault):
    """Makes `to` silently forget the connections that `from` has opened, as a firewall or a failover does.

    The caller gets a reset only for its next bytes or keep-alive probe. Without a timeout, it waits forever.
    """

    can_hit_one_message = True
    needs_connections = True
    may_meet_no_traffic = True

    kind: Literal["half-open"] = "half-open"

    def requirements(self) -> Iterator[Requirement]:
        yield from super().requirements()
        yield Requirement("kind", FaultNeed.STREAMS, "Use a partition with a power cut.")

    @classmethod
    def why_not_on_this_machine(cls) -> str:
        return "" if sys.platform == "linux" else "only Linux tells whether a program uses keep-alive"

    def impose(self, effect: Effect) -> None:
        effect.is_half_open = True
        if effect.selects_by_label:
            effect.reset = 1.0  # The connection of that message is lost, and `is_half_open` makes that silent.

    def clause(self, hit: Hit, names: Names) -> str:
        return f"connections{self.link_phrase(hit, names)} {names.verb('are', 'were')} half-open"


class Status(LinkFault):
    """Rejects HTTP or SMTP requests with an error status, and closes their connection. The service never sees them."""

    can_hit_one_message = True
    needs_connections = True
    example = 'from = "api", to = "payments", status = 503, at = "1s", duration = "1s"'

    kind: Literal["status"] = "status"
    status: int = Field(503, ge=400, le=599)
    """The HTTP status to respond with. For an email, 408, 429 and 5xx become the SMTP code 451, and other statuses
    become 554. An SMTP code such as 550 is used as it is."""

    def requirements(self) -> Iterator[Requirement]:
        yield from super().requirements()
        yield Requirement("kind", FaultNeed.LABELS)

    def impose(self, effect: Effect) -> None:
        effect.status = self.status
        effect.selects_by_label = True
        effect.matches = _only_labels(effect.matches)

    def clause(self, hit: Hit, names: Names) -> str:
        label = hit.label or self.message_type or ""
        # Without a label, only the traffic shows whether the link carries requests or mails.
        for_mail = "" if label else f" (emails with {smtp_code(self.status)})"
        fail = names.verb("fail", "failed")
        return f"calls{self.link_phrase(hit, names)} {fail} with status {self._code_for(label)}{for_mail}"

    def remark(self, hit: Hit, label: str) -> str:
        return f"rejected with {self._code_for(label)}"

    def _code_for(self, label: str) -> int:
        return smtp_code(self.status) if label == SMTP_MESSAGE else self.status


class Bandwidth(LinkFault):
    """Limits each link to `bytes_per_second`, so that messages queue up behind each other."""

    example = 'bytes_per_second = 10000, at = "1s", duration = "1s"'

    kind: Literal["bandwidth"] = "bandwidth"
    bytes_per_second: int = Field(ge=1, le=10**12)
    """How many bytes each link can carry per second."""

    def impose(self, effect: Effect) -> None:
        effect.bandwidth = float(self.bytes_per_second)

    def may_worsen_with_time(self) -> bool:
        return True

    def effect_phrase(self) -> str:
        return f"limited to {self.bytes_per_second} bytes per second per link"


def _name_in_match(name: str | None, names: Names) -> str:
    """Name an end of `match`. A role is not replaced by a node, because the node that has it can change meanwhile."""
    if name is None:
        return ""
    if name in names.all_nodes:
        return name
    return "the leader" if name == "leader" else f"{name} nodes"


def _only_labels(matches: MessageFilter) -> MessageFilter:
    return lambda source, dest, message_type: message_type != TCP_DATA and matches(source, dest, message_type)


def _only_bytes(matches: MessageFilter) -> MessageFilter:
    return lambda source, dest, message_type: message_type == TCP_DATA and matches(source, dest, message_type)


def _widen_to_burst(effect: Effect, resets: int) -> None:
    """Turn an effect into a burst, which resets the connection at each of the next `resets` labelled messages."""
    if effect.selects_by_label:
        effect.message_id = None  # Not only the message that fired the trigger, but all that are like it.
    else:  # The fault names no label. So any message of a client's request counts, and each link has its own burst.
        effect.selects_by_label = effect.needs_id = effect.per_link = True
    effect.limit = resets
