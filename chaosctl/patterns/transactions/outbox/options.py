"""The options of the pattern `outbox`, which an experiment sets in `[system.options]`."""

from chaosctl.node.pattern import BrokerKind, BrokerSync, Interval, Timeout
from chaosctl.patterns.transactions.accounts import AccountOptions


class OutboxOptions(AccountOptions, frozen=True):
    """The accounts, the message table, and the timeouts of the protocol.

    To test the reconciler, an operator can `damage` a row (`kind`: missing, missing-source, duplicate or amount).
    """

    broker: BrokerKind = "embedded"
    """"embedded" sends messages directly. "redis" sends them through a real server."""
    broker_sync: BrokerSync = "default"
    """When Redis writes messages to disk: at its next snapshot ("default"), once per second ("everysec"), or before it
    confirms them ("always").
    """
    in_transit: Timeout = 1.0
    """With "redis": how long an acknowledged message may take before it counts as missing."""

    limit: int = 0
    """Highest balance of an account. If a transfer would exceed it, the money goes back. 0 means no limit."""
    poll: Interval = 0.02
    """How often a node reads its message table."""
    retry: Timeout = 0.1
    """Time until an unanswered message is sent again."""
    max_tries: int = 5
    """Attempts after which a message becomes a dead letter."""
    reconcile: Interval = 0.5
    """How often nodes compare sent and received messages."""
    lock_timeout: Timeout = 1.0
    """How long a transaction waits for a locked row."""

    @property
    def forward_timeout(self) -> float:
        """How long a node waits for the answer to a request that it forwards, in seconds."""
        return 2 * self.retry
