"""Hand-written mutants of the pattern `transactional-message`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

TRANSACTIONAL_MESSAGE = (
    # The broker looks at each message only once.
    Mutant(
        pattern="transactional-message",
        name="delivers-once",
        edits=(Edit("Broker.deliver_until_answered", old="is_repeated = True", new="return"),),
        check="no-stuck-messages",
        schedule="transactional-message/late-and-double",
    ),
    # The broker delivers a message whose transaction was rolled back.
    Mutant(
        pattern="transactional-message",
        name="takes-rollback-for-commit",
        edits=(Edit("Broker.on_end", old="if end.outcome != LocalOutcome.COMMIT:", new='if end.outcome == "never":'),),
        check="atomic-commit",
        schedule="transactional-message/late-and-double",
    ),
    # A consumer confirms a message before it applies it.
    Mutant(
        pattern="transactional-message",
        name="ack-before-fsync",
        edits=(
            Edit(
                "Participant.on_deliver",
                old="payload = deliver.payload",
                new="""
                payload = deliver.payload
                await self.reply(deliver, Consumed(gid=payload.gid))
                """,
            ),
        ),
        check="atomic-commit",
        schedule="transactional-message/consumer-dies",
    ),
    # A producer commits without waiting for the broker to save the half message.
    Mutant(
        pattern="transactional-message",
        name="half-unacknowledged",
        edits=(
            Edit(
                "Participant.try_to_commit",
                old=(
                    "await self.rpc(broker, Half(gid=forward.gid, payloads=payloads), "
                    'self.timer("send_timeout"), HalfOk)'
                ),
                new="await self.send(broker, Half(gid=forward.gid, payloads=payloads))",
            ),
        ),
        check="atomic-commit",
        schedule="transactional-message/late-and-double",
    ),
    # The broker deletes a message that it cannot deliver.
    Mutant(
        pattern="transactional-message",
        name="drops-dead-letters",
        edits=(
            Edit(
                "Broker.on_consume_failed",
                old="await self.make_dead_letter(failed.gid, stored)",
                new="await self.mark_done(failed.gid)",
            ),
        ),
        check="atomic-commit",
        schedule="transactional-message/poison",
    ),
    # The broker never gives up a message.
    Mutant(
        pattern="transactional-message",
        name="delivers-poison-for-ever",
        edits=(
            Edit("Broker.on_consume_failed", old="if stored.failures >= self.options.max_attempts:", new="if False:"),
        ),
        check="no-stuck-messages",
        schedule="transactional-message/poison",
    ),
    # A message is done as soon as one consumer has it.
    Mutant(
        pattern="transactional-message",
        name="ends-after-first-consumer",
        edits=(Edit("Broker.on_consumed", old="if stored.payloads:", new="if False:"),),
        check="atomic-commit",
        schedule="transactional-message/order-crash",
    ),
    # The broker deletes a half message instead of asking for its outcome.
    Mutant(
        pattern="transactional-message",
        name="discards-after-a-check",
        edits=(Edit("Broker.check", old="await self.send(producer, Check(gid=gid))", new="await self.mark_done(gid)"),),
        check="atomic-commit",
        schedule="transactional-message/no-check-back",
    ),
)
