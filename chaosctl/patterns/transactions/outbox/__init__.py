"""Transactional outbox: a transfer and the message about it are saved in one local transaction.

A node takes the money from its own account and puts a message into a table of the same database, the outbox. Both are
saved, or neither. A relay reads the table and sends each message until the receiver confirms it. So a message can come
twice, and the receiver keeps a second table, the inbox, with every message that it has processed. It changes its
accounts and writes this row in one local transaction too. No node waits with locked rows. The cost: between the two
transactions the money is on no account, and every audit can see this.

A transfer has two steps. An order has three, by default payment, stock and sale. Each receiver puts a message for the
next step into its own outbox. If a receiver refuses a step, for example because of `max_balance`, a message that undoes
the earlier steps goes back the same way. So "ok" to a client means that the request will be carried out or undone.

D. Pritchett, "BASE: an ACID alternative" (2008), sections "A local message queue" and "Idempotence". Messages may be
lost, late, doubled or out of order, and a node comes back from a crash with what it synced. A transfer is complete in
the end, whatever happens. Only a faulty disk or a person can still lose committed rows. To find and repair such losses,
the nodes periodically compare their tables, which is called *reconciliation*.

Start with participant.py, which has the three transactions and the relay. The relay sends to the receiver
directly, unless an experiment gives a node the role `broker` (broker.py).
"""

from collections.abc import Iterator

from chaosctl.node.challenge import CardLine, Challenge, Played, Remedy
from chaosctl.node.pattern import CRASH_RECOVERY, AlwaysResponding, Pattern, Variants, VulnerableStep
from chaosctl.node.walkthrough import CrashStep, Walkthrough
from chaosctl.patterns.client_cards import sum_of_accounts
from chaosctl.patterns.transactions import accounts
from chaosctl.patterns.transactions.events import Absorbed, BranchCommitted, Compensated, MessageStored
from chaosctl.patterns.transactions.outbox.broker import Broker
from chaosctl.patterns.transactions.outbox.participant import Participant
from chaosctl.patterns.transactions.outbox.protocol import Deliver, Delivered, OutboxOptions, Publish, Push, StepRefused


def ignored_duplicates(played: Played) -> Iterator[CardLine]:
    """Yield where the money is, and whether an inbox has kept it from being paid twice."""
    yield from sum_of_accounts(played)
    if duplicates := played.reported("absorbed"):
        yield CardLine(f"{duplicates[-1]['node']} got a message twice, and applied it once.")


WALKTHROUGH = Walkthrough(
    introduction=(
        "The producer n1 transfers money to the consumer n2. Its local commit saves both the debit and the message. "
        "If the consumer stays down for longer than here, the relay runs out of retries, and reconciliation completes "
        "the transfer instead."
    ),
    script=accounts.one_transfer("n1"),
    steps=(
        CrashStep(
            "producer",
            "receiving the request",
            "its local commit",
            {"failpoint": "participant.local-commit:pre"},
            is_suggested=True,
        ),
        CrashStep(
            "producer",
            "its local commit",
            "responding to the client",
            {"failpoint": "participant.local-commit:post"},
            is_suggested=True,
        ),
        CrashStep(
            "producer",
            "responding to the client",
            "sending the message",
            {"failpoint": "participant.send.deliver:pre"},
        ),
        CrashStep(
            "producer", "sending the message", "the acknowledgement", {"failpoint": "participant.send.deliver:post"}
        ),
        CrashStep(
            "consumer",
            "receiving the message",
            "its local commit",
            {"failpoint": "participant.consume:pre"},
            is_suggested=True,
        ),
        CrashStep(
            "consumer",
            "its local commit",
            "acknowledging the message",
            {"failpoint": "participant.consume:post"},
            is_suggested=True,
        ),
        CrashStep("consumer", "acknowledging the message", "", {"failpoint": "participant.reply.delivered:post"}),
        CrashStep(
            "producer",
            "the acknowledgement",
            "marking the message as sent",
            {"failpoint": "participant.mark-sent:pre"},
            is_suggested=True,
        ),
        CrashStep("producer", "marking the message as sent", "", {"failpoint": "participant.mark-sent:post"}),
    ),
    outcome=accounts.transfer_outcome,
    reactions={
        Deliver: "the producer's relay delivered the message from its table",
        BranchCommitted: "the consumer committed",
        Absorbed: "the consumer found it in its inbox, and ignored the duplicate",
    },
    restart_after="500ms",  # While the relay still retries, so that the table shows the inbox at work.
)

OUTBOX = Pattern(
    name="outbox",
    summary="Transactional outbox (local message table): one local transaction saves a transfer and its message",
    roles=AlwaysResponding({"participant": Participant, "broker": Broker}),
    workloads=("bank", "order"),
    checks=(
        "eventual-atomicity",
        "response-matches-acceptance",
        "no-stuck-messages",
        "idempotency",
        "conservation",
        "no-overdraft",
        "reconciliation",
        "valid-transitions",
        "no-fractured-reads-per-node",
        "no-spurious-aborts",
    ),
    work_fields=("gid", "message"),
    walkthrough=WALKTHROUGH,
    key_steps={
        MessageStored: {
            "participant": "inserts a message into its outbox",
            "broker": "saves the message in its queue",
        },
        BranchCommitted: "commits its local transaction",
        Deliver: "relay the message from the outbox",
        Publish: "publish the message from the outbox",
        Push: "the broker delivers the message",
        Absorbed: "finds it in its inbox, and ignores the duplicate",
        StepRefused: "rejects its step, so earlier ones are compensated",
        Compensated: "has compensated its step",
        Delivered: "acknowledged: the sender can stop retrying",
    },
    cost_metrics={
        "convergence-time": "longest time partially committed",
        "fractured-reads": "reads that saw a partial commit",
        "reordered-messages": "messages overtaken by a later one",
    },
    vulnerable_step=VulnerableStep(
        event="message_stored", metric="convergence-time", coordinator="broker", left_by=("send",)
    ),
    options=OutboxOptions,
    optional_roles=("broker",),
    single_node_roles=("broker",),
    multi_node_roles=("participant",),
    dedicated_role="broker",
    serving_role="participant",
    data_roles=accounts.shop_roles("participant"),
    database_role="participant",
    grace=2.0,
    broken=Variants("chaosctl.patterns.transactions.outbox.broken:BROKEN"),
    states={
        "decided commit": ("committed", "committed back"),
        "decided abort": (),
        "committed": ("committed back",),
        "refused": (),
        "committed back": (),
    },
    tolerates=CRASH_RECOVERY,
    swarm={**accounts.SWARM, "system.options.max_balance": [0, 45]},
    game=(*accounts.GAME, "system.nodes=2"),
    challenge=Challenge(
        "Get a message delivered twice, and see whether it pays twice.",
        'Drop the next message "delivered", and send n1 a transfer. n1 then still has the row in its outbox.',
        lambda played: played.reported("absorbed") and not any(played.tables["outbox"].values()),
        moves=("drop-next", "send"),
        message="delivered",
        metrics={"redeliveries": "messages delivered again"},
    ),
    client_card=ignored_duplicates,
    remedies={"without the inbox": Remedy(["system.broken=not-idempotent"])},
)
