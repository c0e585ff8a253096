"""Hand-written mutants of the pattern `outbox`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

OUTBOX = (
    # A message without a confirmation is not repeated.
    Mutant(
        pattern="outbox",
        name="sends-once",
        edits=(
            Edit(
                "Participant.relay",
                old="if backoff is None or backoff.is_due(self.options.poll_interval):",
                new="if backoff is None:",
            ),
        ),
        check="eventual-atomicity",
        schedule="outbox/late-and-double",
    ),
    # A compensation carries the remaining steps instead of undoing the earlier ones.
    Mutant(
        pattern="outbox",
        name="refunds-wrong-account",
        edits=(
            Edit(
                "Participant.compensate",
                old='await self.enqueue(transaction, OutboxMessage(f"{message.gid}/back", message.undo))',
                new='await self.enqueue(transaction, OutboxMessage(f"{message.gid}/back", message.steps))',
            ),
        ),
        check="eventual-atomicity",
        schedule="outbox/refusal-crash",
    ),
    # A compensation undoes only the last step.
    Mutant(
        pattern="outbox",
        name="undoes-the-last-step-alone",
        edits=(
            Edit(
                "Participant.compensate",
                old='await self.enqueue(transaction, OutboxMessage(f"{message.gid}/back", message.undo))',
                new='await self.enqueue(transaction, OutboxMessage(f"{message.gid}/back", message.undo[:1]))',
            ),
        ),
        check="eventual-atomicity",
        schedule="outbox/order-undone",
    ),
    # A message forgets how to undo all but the last step.
    Mutant(
        pattern="outbox",
        name="forgets-compensation",
        edits=(
            Edit(
                "OutboxMessage.for_next_step",
                old="undo = [negate(self.steps[0]), *self.undo] if self.undo else []",
                new="undo = [negate(self.steps[0])] if self.undo else []",
            ),
        ),
        check="eventual-atomicity",
        schedule="outbox/order-undone",
    ),
    # The relay reads the outbox in the order of gids, and misses a lower one that commits later.
    Mutant(
        pattern="outbox",
        name="cursor-by-id",
        edits=(
            Edit(
                "Participant.relay",
                old="for message in messages.values():",
                new="""
                cursor = getattr(self, "cursor", "")
                fresh = [row for row in messages.values() if row.gid > cursor or row.gid in self.backoffs]
                self.cursor = max([cursor, *(row.gid for row in fresh)])
                for message in fresh:
                """,
            ),
        ),
        check="eventual-atomicity",
        schedule="outbox/lossy",
    ),
    # Reconciliation does not compare amounts.
    Mutant(
        pattern="outbox",
        name="misses-sums",
        edits=(
            Edit(
                "Receipt.contradicts",
                old="return self.outcome == StepOutcome.CREDITED and self.effects != message.steps[0]",
                new="return False",
            ),
        ),
        check="reconciliation",
        schedule="outbox/reconciliation",
    ),
    # Reconciliation checks only the first sent message.
    Mutant(
        pattern="outbox",
        name="looks-at-the-first-page",
        edits=(
            Edit(
                "Reconciler.compare",
                old="for message in ledger.unmatched_messages():",
                new="for message in list(ledger.sent.rows.values())[:1]:",
            ),
        ),
        check="reconciliation",
        schedule="outbox/reconciliation",
    ),
    # A message that is still in the outbox counts as lost by its sender.
    Mutant(
        pattern="outbox",
        name="treats-in-flight-as-lost",
        edits=(
            Edit(
                "Reconciler.receipts_without_message",
                old="known = {message.gid for message in unsent.values()} | newly_sent.rows.keys()",
                new="known = set(newly_sent.rows)",
            ),
            Edit("Reconciler.restore_lost_message", old="for table in MESSAGE_TABLES:", new='for table in ("sent",):'),
        ),
        check="reconciliation",
        schedule="outbox/late-acks",
    ),
    # The receipt of a refused step counts as a wrong amount.
    Mutant(
        pattern="outbox",
        name="refusal-counts-as-mismatch",
        edits=(
            Edit(
                "Receipt.contradicts",
                old="return self.outcome == StepOutcome.CREDITED and self.effects != message.steps[0]",
                new="return self.effects != message.steps[0]",
            ),
        ),
        check="reconciliation",
        schedule="outbox/compensation",
    ),
    # Receipts are read before sent messages, so a new message seems to be lost.
    Mutant(
        pattern="outbox",
        name="reads-peer-first",
        edits=(
            Edit("Reconciler.compare", old="await self.read_sent(ledger)", new="await self.read_receipts(ledger)"),
            Edit("Reconciler.compare", old="await self.read_receipts(ledger)", new="await self.read_sent(ledger)"),
        ),
        check="reconciliation",
        schedule="outbox/slow-statements",
    ),
)
