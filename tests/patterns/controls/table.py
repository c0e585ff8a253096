"""Controls: changes that look wrong but are harmless. A check that fails one raises a false alarm."""

from tests.mutants.mutant import Edit, Mutant

RAFT_ELECTION = (
    Mutant(  # A pre-vote promises nothing.
        "raft-election",
        "counts-old-pre-votes",
        (
            Edit(
                "Voter.on_pre_vote",
                "elif self.state == PRE_CANDIDATE and vote.term == self.current_term + 1:",
                "elif self.state == PRE_CANDIDATE:",
            ),
        ),
    ),
    Mutant(  # A candidate may request votes before or after it syncs its own vote.
        "raft-election",
        "asks-after-its-own-vote",
        (
            Edit(
                "Voter.become_candidate",
                "await self.broadcast(RequestVote(term=term, last_log_index=last_index, last_log_term=last_term))",
                """
                await self.sync_vote()
                await self.broadcast(RequestVote(term=term, last_log_index=last_index, last_log_term=last_term))
                """,
            ),
        ),
    ),
    Mutant(  # Rule 4.2.3 keeps leaders stable. Safety does not depend on it.
        "raft-election",
        "votes-though-led",
        (
            Edit(
                "Voter.on_request_vote",
                "if self.options.check_quorum and self.hears_leader() and not request.leader_transfer:",
                "if False:",
            ),
        ),
    ),
)

PAXOS = (
    Mutant(  # Repeating an older promise does not weaken a newer one.
        "paxos",
        "answers-below-its-promise",
        (
            Edit(
                "Acceptor.on_prepare",
                "await self.refuse(prepare)",
                "await self.reply(prepare, Promise(ballot=prepare.ballot, accepted=self.accepted))",
            ),
        ),
    ),
    Mutant(  # Only the first proposer to reach a majority gets the ballot.
        "paxos",
        "ballots-without-id-strictly",
        (
            Edit(
                "Proposer.prepare",
                "self.ballot = (self.round, self.node_id)",
                'self.ballot = (self.round, "")',
            ),
            Edit(
                "Acceptor.on_prepare",
                "if prepare.ballot < self.promised:",
                "if prepare.ballot <= self.promised:",
            ),
        ),
    ),
    Mutant(  # A later ballot chooses the same value.
        "paxos",
        "learns-again",
        (
            Edit(
                "Learner.on_learn",
                "if self.learned is None and len(acceptors) >= self.accept_quorum():",
                "if len(acceptors) >= self.accept_quorum():",
            ),
        ),
    ),
    Mutant(  # A proposal with a higher ballot carries the chosen value too, if there is one.
        "paxos",
        "reports-what-it-accepted-meanwhile",
        (
            Edit(
                "Acceptor.on_prepare",
                "await self.reply(prepare, Promise(ballot=prepare.ballot, accepted=accepted))",
                "await self.reply(prepare, Promise(ballot=prepare.ballot, accepted=self.accepted))",
            ),
        ),
    ),
    Mutant(  # It takes more rounds.
        "paxos",
        "climbs-round-by-round",
        (
            Edit(
                "Proposer.on_nack",
                "self.round = max(self.round, promised_round)",
                "pass",
            ),
        ),
    ),
    Mutant(  # Acceptors answer a repeated request in the same way.
        "paxos",
        "asks-all-again",
        (Edit("Proposer.tell_acceptors", "if acceptor not in responded:", "if True:"),),
    ),
)

QUORUM_REGISTER = (
    Mutant(  # An equal timestamp has an equal value.
        "quorum-register",
        "takes-an-equal-stamp",
        (
            Edit(
                "Replica.on_update",
                "if update.timestamp > self.local_copy(update.key).timestamp:",
                "if update.timestamp >= self.local_copy(update.key).timestamp:",
            ),
        ),
    ),
    Mutant(  # A value that a quorum has synced needs no write-back.
        "quorum-register",
        "no-writeback-of-what-is-durable",
        (
            Edit(
                "Replica.begin_second_phase",
                "timestamp, value = self.choose_copy(round_)",
                """
                timestamp, value = self.choose_copy(round_)
                if isinstance(round_.request, Read) and {seen for seen, _ in round_.answers.values()} == {timestamp}:
                    del self.rounds[round_.number]
                    await self.answer(round_, value)
                    return
                """,
            ),
            Edit(
                "Replica.on_query",
                "timestamp, value = self.local_copy(query.key)",
                """
                timestamp, value = self.local_copy(query.key)
                await self.store.sync("query")
                """,
            ),
        ),
    ),
    Mutant(  # A set absorbs duplicate answers.
        "quorum-register",
        "asks-all-again",
        (Edit("Replica.send_phase", "if node not in round_.answers:", "if True:"),),
    ),
)

SINGLE = (
    Mutant(  # The value is read after the sync, and is synced as well.
        "single",
        "syncs-before-and-after-reading",
        (
            Edit(
                "Server.on_read",
                'value = self.store.get(f"key/{read.key}", Any, None)',
                """
                await self.store.sync("read")
                value = self.store.get(f"key/{read.key}", Any, None)
                """,
            ),
        ),
    ),
)

TWO_PHASE_COMMIT = (
    Mutant(  # A participant that missed it asks.
        "two-phase-commit",
        "tells-once",
        (Edit("TransactionManager.tell_commit", "while transaction.missing:", "for _ in range(1):"),),
    ),
    Mutant(
        "two-phase-commit",
        "tells-all-again",
        (
            Edit(
                "TransactionManager.tell_commit",
                "for participant in sorted(transaction.missing):",
                "for participant in transaction.participants:",
            ),
        ),
    ),
    Mutant(  # After a restart it only repeats a known decision.
        "two-phase-commit",
        "never-forgets",
        (Edit("TransactionManager.on_committed", 'self.store.delete(f"commit/{transaction.gid}")', "pass"),),
    ),
    Mutant(  # A participant in doubt asks.
        "two-phase-commit",
        "sends-no-rollback",
        (Edit("TransactionManager.abort", "await self.reply(response, Rollback(gid=transaction.gid))", "pass"),),
    ),
)

CONTROLS: tuple[Mutant, ...] = (*RAFT_ELECTION, *PAXOS, *QUORUM_REGISTER, *SINGLE, *TWO_PHASE_COMMIT)
