"""Hand-written mutants of the pattern `raft-election`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

RAFT_ELECTION = (
    # A restart forgets the term and the vote.
    Mutant(
        pattern="raft-election",
        name="volatile-vote",
        edits=(
            Edit(
                "Voter.start",
                old="self.current_term, self.voted_for = vote",
                new='self.current_term, self.voted_for = 0, ""',
            ),
        ),
        check="one-vote-per-term",
        schedule="raft-election/vote-unsynced",
    ),
    # A candidate counts its own vote before that is on disk.
    Mutant(
        pattern="raft-election",
        name="own-vote-early",
        edits=(Edit("Voter.become_candidate", old="self.votes = set()", new="self.votes = {self.node_id}"),),
        check="election-safety",
        schedule="raft-election/own-vote-early",
    ),
    # A candidate can win with the votes of others, before its new term is on disk.
    Mutant(
        pattern="raft-election",
        name="leads-unsynced",
        edits=(
            Edit(
                "Voter.count_vote",
                old="if self.node_id in self.votes and len(self.votes) >= self.quorum():",
                new="if len(self.votes) >= self.quorum():",
            ),
        ),
        check="monotonic-terms",
        schedule="raft-election/leads-unsynced",
    ),
    # A candidate counts its own vote without recording it, so it can vote for a rival too.
    Mutant(
        pattern="raft-election",
        name="no-own-vote",
        edits=(Edit("Voter.become_candidate", old="self.vote_for(self.node_id)", new="self.reset_election_timer()"),),
        check="election-safety",
        schedule="raft-election/votes-again",
    ),
    # Votes from an earlier election count in this one.
    Mutant(
        pattern="raft-election",
        name="stale-votes",
        edits=(
            Edit(
                "Voter.on_vote",
                old="await self.count_vote(vote.term, vote.src)",
                new="await self.count_vote(self.current_term, vote.src)",
            ),
        ),
        check="election-safety",
        schedule="raft-election/stale-vote",
    ),
    # A voter grants its vote to a candidate of an older term.
    Mutant(
        pattern="raft-election",
        name="votes-below",
        edits=(
            Edit(
                "Voter.on_request_vote",
                old="is_free = request.term == self.current_term and self.may_vote_for(request.src)",
                new="is_free = self.may_vote_for(request.src)",
            ),
        ),
        check="elected-by-quorum",
        schedule="raft-election/late-request",
    ),
    # A vote is sent with the term that the voter has after the sync.
    Mutant(
        pattern="raft-election",
        name="vote-of-another-term",
        edits=(
            Edit(
                "Voter.on_request_vote",
                old="await self.reply(request, Vote(term=request.term, granted=True))",
                new="await self.reply(request, Vote(term=self.current_term, granted=True))",
            ),
        ),
        check="election-safety",
        schedule="raft-election/vote-while-syncing",
    ),
    # The majority is taken of the voters that were heard, not of all.
    Mutant(
        pattern="raft-election",
        name="counts-visible",
        edits=(
            Edit(
                "Voter.quorum",
                old="return majority(len(self.voters))",
                new="return majority(len(self.active_followers | {self.node_id}))",
            ),
        ),
        check="elected-by-quorum",
        schedule="raft-election/leader-in-minority",
    ),
    # A new term does not free the vote.
    Mutant(
        pattern="raft-election",
        name="vote-kept-over-terms",
        edits=(
            Edit(
                "Voter.enter_term", old='self.current_term, self.voted_for = term, ""', new="self.current_term = term"
            ),
        ),
        check="eventual-leader",
        schedule="raft-election/leader-crash",
    ),
    # A leader ignores newer terms.
    Mutant(
        pattern="raft-election",
        name="deaf-leader",
        edits=(
            Edit(
                "Voter.enter_term",
                old="if term > self.current_term:",
                new="if term > self.current_term and self.state != LEADER:",
            ),
        ),
        check="eventual-leader",
        schedule="raft-election/old-leader-returns",
    ),
    # A follower confirms the heartbeats of an old leader.
    Mutant(
        pattern="raft-election",
        name="acks-any-term",
        edits=(
            Edit(
                "Voter.on_heartbeat",
                old="await self.reply(heartbeat, HeartbeatAck(term=self.current_term, round=number))",
                new="await self.reply(heartbeat, HeartbeatAck(term=heartbeat.term, round=heartbeat.round))",
            ),
        ),
        check="fencing",
        schedule="raft-election/deposed-leader-asked",
    ),
    # A leader counts answers from an earlier term.
    Mutant(
        pattern="raft-election",
        name="stale-acks",
        edits=(
            Edit(
                "Voter.on_heartbeat_ack",
                old="elif self.state == LEADER and ack.term == self.current_term:",
                new="elif self.state == LEADER:",
            ),
        ),
        check="fencing",
        schedule="raft-election/acks-of-a-former-term",
    ),
    # A follower answers a round of an old term under its newer term.
    Mutant(
        pattern="raft-election",
        name="round-of-another-term",
        edits=(
            Edit(
                "Voter.on_heartbeat",
                old="number = heartbeat.round if heartbeat.term == self.current_term else 0",
                new="number = heartbeat.round",
            ),
        ),
        check="fencing",
        schedule="raft-election/heartbeat-of-a-former-term",
    ),
    # A round that began before a client's question confirms the answer.
    Mutant(
        pattern="raft-election",
        name="confirmed-before",
        edits=(
            Edit(
                "Leadership.answer_when_confirmed",
                old="if not self.rounds.add_waiter(request):",
                new="""
                self.rounds.waiting.append((max(self.rounds.current, self.rounds.confirmed + 1), request))
                if False:
                """,
            ),
        ),
        check="fencing",
        schedule="raft-election/acks-late",
    ),
    # One voter less than a majority confirms the leader.
    Mutant(
        pattern="raft-election",
        name="confirmed-by-one-less",
        edits=(
            Edit(
                "Leadership.is_majority",
                old="return len(backers.intersection(self.voter.voters)) >= self.voter.quorum()",
                new="return len(backers) >= self.voter.quorum() - 1",
            ),
        ),
        check="fencing",
        schedule="raft-election/leader-in-minority",
        overrides=("system.options.check_quorum=false",),
    ),
    # A follower names the leader from memory, without asking it.
    Mutant(
        pattern="raft-election",
        name="follower-reads",
        edits=(
            Edit(
                "Voter.on_who_leads",
                old='answer = await self.rpc(self.leader, question, self.timer("request_timeout"), WhoLeadsOk)',
                new="answer = WhoLeadsOk(leader=self.leader, term=self.current_term)",
            ),
        ),
        check="fencing",
        schedule="raft-election/follower-left-behind",
    ),
    # Heartbeats of an old leader postpone the election too.
    Mutant(
        pattern="raft-election",
        name="timer-any-rpc",
        edits=(
            Edit(
                "Voter.on_heartbeat",
                old="await self.adopt_term(heartbeat.term)",
                new="""
                await self.adopt_term(heartbeat.term)
                self.reset_election_timer()
                """,
            ),
        ),
        check="availability",
        schedule="raft-election/deaf-leader-goes-on",
    ),
    # Election timeouts are not random, so votes split again and again.
    Mutant(
        pattern="raft-election",
        name="same-timeout",
        edits=(
            Edit(
                "Voter.reset_election_timer",
                old=(
                    "timeout = self.random.uniform(self.options.election_timeout_min, "
                    "self.options.election_timeout_max)"
                ),
                new="timeout = self.options.election_timeout_min",
            ),
        ),
        check="progress",
        schedule="raft-election/no-fault",
    ),
    # Asking for pre-votes already enters the next term.
    Mutant(
        pattern="raft-election",
        name="prevote-bumps",
        edits=(
            Edit(
                "Voter.start_election",
                old="self.votes = {self.node_id}",
                new="""
                self.votes = {self.node_id}
                self.current_term, self.voted_for = self.current_term + 1, ""
                self.store.put("vote", (self.current_term, ""))
                """,
            ),
        ),
        check="leader-changes",
        schedule="raft-election/rejoin-stable",
    ),
    # A voter grants a pre-vote although it hears a leader.
    Mutant(
        pattern="raft-election",
        name="prevote-though-led",
        edits=(
            Edit(
                "Voter.on_request_pre_vote",
                old=(
                    "granted = request.term > self.current_term and not self.hears_leader() "
                    "and self.is_up_to_date(request)"
                ),
                new="granted = request.term > self.current_term and self.is_up_to_date(request)",
            ),
        ),
        check="leader-changes",
        schedule="raft-election/disruptor",
    ),
    # A voter does not compare logs.
    Mutant(
        pattern="raft-election",
        name="no-log-check",
        edits=(
            Edit(
                "Voter.is_up_to_date",
                old="return (request.last_log_term, request.last_log_index) >= self.last_log",
                new="return True",
            ),
        ),
        check="leader-completeness",
        schedule="raft-election/lagging-node-campaigns",
    ),
    # A candidate that is refused still postpones the voter's own election.
    Mutant(
        pattern="raft-election",
        name="refusal-resets-the-timer",
        edits=(
            Edit(
                "Voter.on_request_vote",
                old="await self.adopt_term(request.term)",
                new="""
                await self.adopt_term(request.term)
                self.reset_election_timer()
                """,
            ),
        ),
        check="availability",
        schedule="raft-election/lagging-node-campaigns",
    ),
    # With pre-vote and check-quorum, only an ack tells the leader that a node is in a newer term.
    Mutant(
        pattern="raft-election",
        name="ignores-term-of-acks",
        edits=(Edit("Voter.on_heartbeat_ack", old="await self.adopt_term(ack.term)", new="pass"),),
        check="progress",
        schedule="raft-election/follower-a-term-ahead",
    ),
    # The next term has a new list of waiting clients, so these never get an answer.
    Mutant(
        pattern="raft-election",
        name="keeps-waiting-clients",
        edits=(Edit("Voter.step_down", old="self.spawn(self.leadership.refuse_all)", new="pass"),),
        check="progress",
        schedule="raft-election/half-quorum",
    ),
)
