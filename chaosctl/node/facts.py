"""`Facts`: what the options of a pattern or a workload mean for the checks and metrics.

The name of an option is only a label, so an option that checks must know of is stated in `facts`:

    class ShopOptions(Options, frozen=True):
        cache_for: Duration = 0.3

        def facts(self) -> Facts:
            return Facts(staleness_bound_s=self.cache_for)

A fact that is left out has its default, such as "no limit". But a class with options that has never defined `facts`
may only have forgotten it. A check whose result depends on such a default is then unknown: see `explains_all_options`.
"""

from typing import Literal

import msgspec

BrokerKind = Literal["embedded", "redis"]
"""How messages get from producer to consumer: directly, or through Redis Streams."""

BrokerSync = Literal["default", "everysec", "always"]
"""When Redis persists messages: at its next snapshot, with an fsync per second, or before each acknowledgement."""

FactSource = Literal["pattern", "workload"]


class Facts(msgspec.Struct, frozen=True, kw_only=True):
    """What a pattern or a workload states about the system. If both state a fact, that of the pattern counts."""

    # Money and goods.
    opening_balances: dict[str, int] = {}
    """The balance of each account at the start, for the data types `bank` and `order`."""
    opening_balance: int | None = None
    """The balance at the start, for the data type `account`, which has only one."""
    max_balance: int | None = None
    """The balance above which the system rightly rejects a credit; None if there is no limit."""
    units_per_item: int | None = None
    """The stock of each item at the start, for the data type `shop`."""
    reserves_nothing: bool = False
    """Whether a Try takes the money at once, so that there are no reservations to check."""

    # Leaders and quorums.
    is_failover_manual: bool | None = None
    """Whether only an operator may promote a standby; None if that is not stated."""
    tie_breaker: str = ""
    """The node whose side has the quorum if the members are split exactly in half."""
    nodes_behind: tuple[str, ...] = ()
    """In an election without a log, the nodes that lack an entry which all others have."""
    acknowledges_alone: bool = False
    """Whether a leader may acknowledge an entry of an account that no other node has persisted."""

    # Replicas and messages.
    staleness_bound_s: float | None = None
    """The age that the data in a response may have."""
    handoff_interval_s: float = 0.0
    """The pause between two rounds in which a node tries to deliver its hinted writes."""
    handoff_timeout_s: float = 0.0
    """How long such a round waits for each replica."""
    max_deliveries: int | None = None
    """The number of failed deliveries after which a message must be a dead letter; None if there is no limit."""
    broker: BrokerKind | None = None
    """The message broker that the options have chosen; None if they offer no such choice."""
    broker_sync: BrokerSync = "default"

    # What clients rely on.
    lease_s: float = 0.0
    """The time after which a lock expires; 0 if only a release frees it."""
    update_refuses_deleted: bool = False
    """Whether an update promises not to bring a deleted record back."""
    update_sends_version: bool = False
    """Whether an update carries the version of the record that its client has read."""

    def __post_init__(self) -> None:
        """Reject a wrong type here, because run.json could not be read with it."""
        for field in msgspec.structs.fields(self):
            try:
                msgspec.convert(getattr(self, field.name), field.type)
            except msgspec.ValidationError as error:
                raise TypeError(f"Facts.{field.name}: {error}") from None

    @property
    def has_opening_balances(self) -> bool:
        return bool(self.opening_balances) or self.opening_balance is not None

    @property
    def has_real_broker(self) -> bool:
        return self.broker not in (None, "embedded")

    def is_stated(self, fact: str) -> bool:
        """Return whether a fact differs from its default."""
        return bool(getattr(self, fact) != getattr(_DEFAULTS, fact))

    def completed_by(self, other: "Facts") -> "Facts":
        """Return these facts, with those of `other` in place of the ones that are not stated."""
        stated = {fact: getattr(self, fact) for fact in self.__struct_fields__ if self.is_stated(fact)}
        return msgspec.structs.replace(other, **stated)


_DEFAULTS = Facts()


def explains_all_options(options: msgspec.Struct) -> bool:
    """Return whether the `facts` of these options were written with all of them in view.

    They were not if a user's class has added options, and has inherited its `facts`.
    """
    for owner in type(options).__mro__:
        if "facts" in vars(owner) or owner.__module__.startswith("chaosctl."):
            return set(options.__struct_fields__) == set(getattr(owner, "__struct_fields__", ()))
    return False
