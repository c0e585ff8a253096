"""Hand-written mutants of `tcc`, `outbox` and `message-transaction`."""

from tests.mutants.mutant import Edit, Mutant


def _tcc(name: str, step: str, line: str, replacement: str, check: str, schedule: str, *overrides: str) -> Mutant:
    return Mutant("tcc", name, (Edit(step, line, replacement),), check, f"tcc/{schedule}", overrides)


def _outbox(name: str, step: str, line: str, replacement: str, check: str, schedule: str) -> Mutant:
    return Mutant("outbox", name, (Edit(step, line, replacement),), check, f"outbox/{schedule}")


def _message(name: str, step: str, line: str, replacement: str, check: str, schedule: str) -> Mutant:
    return Mutant(
        "message-transaction", name, (Edit(step, line, replacement),), check, f"message-transaction/{schedule}"
    )


TCC = (
    _tcc(
        "tries-again",
        "Participant.on_try",
        'if fence in ("", CANCELLED):',
        'if fence in ("", TRIED, CANCELLED):',
        "nothing-reserved",
        "late-and-double",
    ),
    _tcc(
        "empty-rollback-unnoted",
        "Participant.on_cancel",
        "if fence != CANCELLED:",
        "if fence == TRIED:",
        "nothing-in-doubt",
        "late-and-double",
    ),
    _tcc(
        "cancels-again",
        "Participant.on_cancel",
        "if fence == TRIED:",
        "if fence in (TRIED, CANCELLED):",
        "nothing-reserved",
        "late-and-double",
    ),
    _tcc(
        "reserves-nothing",
        "Reservations.try_",
        "taken = reserved - min(change, 0)",
        "taken = reserved",
        "nothing-reserved",
        "short-of-money",
    ),
    _tcc(
        "refuses-while-reserved",
        "Reservations.try_",
        "if balance < taken:",
        "if reserved or balance < taken:",
        "refusals-justified",
        "no-fault",
    ),
    _tcc(
        "confirms-the-undecided",
        "TransactionManager.start",
        "self.put(gid, CANCELLING, log.participants)",
        "self.put(gid, CONFIRMING, log.participants)",
        "atomic-commit",
        "crashes",
    ),
    _tcc(
        "tells-once",
        "TransactionManager.finish",
        "while missing:",
        "for _ in range(1):",
        "nothing-in-doubt",
        "late-and-double",
    ),
    _tcc(
        "audits-available-balance",
        "ResourceManager.on_audit",
        "await self.reply(audit, AuditOk(balances=await accounts.balances(self.database)))",
        """
        balances = await accounts.balances(self.database)
        free = {account: balance - frozen.get(account, 0) for account, balance in balances.items()}
        await self.reply(audit, AuditOk(balances=free))
        """,
        "local-conservation",
        "no-fault",
    ),
)

OUTBOX = (
    _outbox(
        "sends-once",
        "ResourceManager.relay",
        "if sent_at is None or self.clock.now() >= sent_at + self.options.retry:",
        "if sent_at is None:",
        "eventual-atomicity",
        "late-and-double",
    ),
    _outbox(
        "refunds-wrong-account",
        "ResourceManager.compensate",
        'await self.enqueue(transaction, OutboxMessage(f"{message.gid}/back", message.undo))',
        'await self.enqueue(transaction, OutboxMessage(f"{message.gid}/back", message.steps))',
        "eventual-atomicity",
        "refusal-crash",
    ),
    _outbox(
        "undoes-the-last-step-alone",
        "ResourceManager.compensate",
        'await self.enqueue(transaction, OutboxMessage(f"{message.gid}/back", message.undo))',
        'await self.enqueue(transaction, OutboxMessage(f"{message.gid}/back", message.undo[:1]))',
        "eventual-atomicity",
        "order-undone",
    ),
    _outbox(
        "forgets-compensation",
        "OutboxMessage.onward",
        "undo = [negated(self.steps[0]), *self.undo] if self.undo else []",
        "undo = [negated(self.steps[0])] if self.undo else []",
        "eventual-atomicity",
        "order-undone",
    ),
    _outbox(
        "cursor-by-id",
        "ResourceManager.relay",
        "for message in messages.values():",
        """
        cursor = getattr(self, "cursor", "")
        fresh = [each for each in messages.values() if each.gid > cursor or each.gid in self.sent_at]
        self.cursor = max([cursor, *(each.gid for each in fresh)])
        for message in fresh:
        """,
        "eventual-atomicity",
        "lossy",
    ),
    _outbox(
        "misses-sums",
        "Receipt.contradicts",
        "return self.outcome == CREDITED and self.effects != message.steps[0]",
        "return False",
        "reconciles-exactly",
        "reconciliation",
    ),
    _outbox(
        "looks-at-the-first-page",
        "Reconciler.compare",
        "for message in ledger.unmatched_messages():",
        "for message in list(ledger.sent.rows.values())[:1]:",
        "reconciles-exactly",
        "reconciliation",
    ),
    Mutant(
        "outbox",
        "treats-in-flight-as-lost",
        (
            Edit(
                "Reconciler.receipts_without_message",
                "known = {message.gid for message in unsent.values()} | newly_sent.rows.keys()",
                "known = set(newly_sent.rows)",
            ),
            Edit("Reconciler.look_for_source", "for table in TABLES:", 'for table in ("sent",):'),
        ),
        "reconciles-exactly",
        "outbox/late-acks",
    ),
    _outbox(
        "refusal-counts-as-mismatch",
        "Receipt.contradicts",
        "return self.outcome == CREDITED and self.effects != message.steps[0]",
        "return self.effects != message.steps[0]",
        "reconciles-exactly",
        "refusals",
    ),
    Mutant(
        "outbox",
        "reads-peer-first",
        (
            Edit("Reconciler.compare", "await self.read_sent(ledger)", "await self.read_receipts(ledger)"),
            Edit("Reconciler.compare", "await self.read_receipts(ledger)", "await self.read_sent(ledger)"),
        ),
        "reconciles-exactly",
        "outbox/slow-statements",
    ),
)

MESSAGE_TRANSACTION = (
    _message(
        "delivers-once",
        "Broker.process_message",
        'while (stored := self.store.get(f"message/{gid}", StoredMessage)) is not None:',
        'for stored in [self.store.get(f"message/{gid}", StoredMessage)]:',
        "nothing-left",
        "late-and-double",
    ),
    _message(
        "takes-rollback-for-commit",
        "Broker.on_end",
        "if end.outcome != COMMIT:",
        'if end.outcome == "never":',
        "atomic-commit",
        "late-and-double",
    ),
    _message(
        "acknowledges-first",
        "ResourceManager.on_deliver_parcel",
        "payload = deliver.payload",
        """
        payload = deliver.payload
        await self.reply(deliver, Consumed(gid=payload.gid))
        """,
        "atomic-commit",
        "consumer-dies",
    ),
    _message(
        "half-unacknowledged",
        "ResourceManager.attempt",
        "await self.rpc(broker, Half(gid=forward.gid, payloads=payloads), self.options.half_timeout, HalfOk)",
        "await self.send(broker, Half(gid=forward.gid, payloads=payloads))",
        "atomic-commit",
        "late-and-double",
    ),
    _message(
        "drops-dead-letters",
        "Broker.process_message",
        "await self.park(gid, stored)",
        "await self.forget(gid)",
        "atomic-commit",
        "poison",
    ),
    _message(
        "delivers-poison-for-ever",
        "Broker.process_message",
        "elif stored.tries < self.options.max_deliveries:",
        "elif True:",
        "nothing-left",
        "poison",
    ),
    _message(
        "ends-after-first-consumer",
        "Broker.on_consumed",
        "if stored.payloads:",
        "if False:",
        "atomic-commit",
        "order-crash",
    ),
    _message(
        "discards-after-a-check",
        "Broker.check",
        "await self.send(producer, Check(gid=gid))",
        "await self.forget(gid)",
        "atomic-commit",
        "no-check",
    ),
    Mutant(
        "message-transaction",
        "revives-finished-message",
        (
            Edit("Broker.process_message", "if stored.is_half or gid in self.committing:", "if stored.is_half:"),
            Edit("Broker.on_end", 'stored = self.store.get(f"message/{end.gid}", StoredMessage)', "pass"),
        ),
        "monotone-states",
        "message-transaction/slow-commit",
    ),
)
