"""Hand-written mutants of `raft-election`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant

RAFT_ELECTION = (
    Mutant(
        "raft-election",
        "volatile-vote",
        (
            Edit(
                "Voter.start",
                'self.current_term, self.voted_for = self.store.get("vote", tuple[int, str], (0, ""))',
                'self.current_term, self.voted_for = 0, ""',
            ),
        ),
        "one-vote-a-term",
        "raft-election/vote-unsynced",
    ),
    Mutant(
        "raft-election",
        "own-vote-early",
        (
            Edit(
                "Voter.become_candidate",
                'self.state, self.leader, self.votes, self.is_opposed = CANDIDATE, "", set(), False',
                'self.state, self.leader, self.votes, self.is_opposed = CANDIDATE, "", {self.node_id}, False',
            ),
        ),
        "election-safety",
        "raft-election/own-vote-early",
    ),
    Mutant(
        "raft-election",
        "leads-unsynced",
        (
            Edit(
                "Voter.count_vote",
                "if self.node_id in self.votes and len(self.votes) >= self.quorum():",
                "if len(self.votes) >= self.quorum():",
            ),
        ),
        "terms-grow",
        "raft-election/leads-unsynced",
    ),
    Mutant(
        "raft-election",
        "no-own-vote",
        (Edit("Voter.become_candidate", "self.vote_for(self.node_id)", "self.reset_election_timer()"),),
        "election-safety",
        "raft-election/votes-again",
    ),
    Mutant(
        "raft-election",
        "stale-votes",
        (
            Edit(
                "Voter.on_vote",
                "await self.count_vote(vote.term, vote.src)",
                "await self.count_vote(self.current_term, vote.src)",
            ),
        ),
        "election-safety",
        "raft-election/stale-vote",
    ),
    Mutant(
        "raft-election",
        "votes-below",
        (
            Edit(
                "Voter.on_request_vote",
                "is_free = request.term == self.current_term and self.may_vote_for(request.src)",
                "is_free = self.may_vote_for(request.src)",
            ),
        ),
        "quorum-backed",
        "raft-election/late-request",
    ),
    Mutant(
        "raft-election",
        "vote-of-another-term",
        (
            Edit(
                "Voter.on_request_vote",
                "await self.reply(request, Vote(term=request.term, granted=True))",
                "await self.reply(request, Vote(term=self.current_term, granted=True))",
            ),
        ),
        "election-safety",
        "raft-election/vote-while-syncing",
    ),
    Mutant(
        "raft-election",
        "counts-visible",
        (
            Edit(
                "Voter.quorum",
                "return majority(len(self.voters))",
                "return majority(len(self.heard | {self.node_id}))",
            ),
        ),
        "quorum-backed",
        "raft-election/leader-in-minority",
    ),
    Mutant(
        "raft-election",
        "vote-kept-over-terms",
        (Edit("Voter.enter_term", 'self.current_term, self.voted_for = term, ""', "self.current_term = term"),),
        "leader-in-the-end",
        "raft-election/leader-crash",
    ),
    Mutant(
        "raft-election",
        "deaf-leader",
        (
            Edit(
                "Voter.enter_term",
                "if term > self.current_term:",
                "if term > self.current_term and self.state != LEADER:",
            ),
        ),
        "leader-in-the-end",
        "raft-election/old-leader-returns",
    ),
    Mutant(
        "raft-election",
        "acks-any-term",
        (
            Edit(
                "Voter.on_heartbeat",
                "await self.reply(heartbeat, HeartbeatAck(term=self.current_term, round=number))",
                "await self.reply(heartbeat, HeartbeatAck(term=heartbeat.term, round=heartbeat.round))",
            ),
        ),
        "one-effective-leader",
        "raft-election/deposed-leader-asked",
    ),
    Mutant(
        "raft-election",
        "stale-acks",
        (
            Edit(
                "Voter.on_heartbeat_ack",
                "elif self.state == LEADER and ack.term == self.current_term:",
                "elif self.state == LEADER:",
            ),
        ),
        "one-effective-leader",
        "raft-election/acks-of-a-former-term",
    ),
    Mutant(
        "raft-election",
        "round-of-another-term",
        (
            Edit(
                "Voter.on_heartbeat",
                "number = heartbeat.round if heartbeat.term == self.current_term else 0",
                "number = heartbeat.round",
            ),
        ),
        "one-effective-leader",
        "raft-election/heartbeat-of-a-former-term",
    ),
    Mutant(
        "raft-election",
        "confirmed-before",
        (
            Edit(
                "Leadership.ask",
                "if not self.rounds.ask(request):",
                """
                self.rounds.waiting.append((self.rounds.last, request))
                if False:
                """,
            ),
        ),
        "one-effective-leader",
        "raft-election/acks-late",
    ),
    Mutant(
        "raft-election",
        "confirmed-by-one-less",
        (
            Edit(
                "Leadership.is_majority",
                "return len(backers) >= self.voter.quorum()",
                "return len(backers) >= self.voter.quorum() - 1",
            ),
        ),
        "one-effective-leader",
        "raft-election/leader-in-minority",
        ("system.options.check_quorum=false",),
    ),
    Mutant(
        "raft-election",
        "follower-reads",
        (
            Edit(
                "Voter.on_who_leads",
                "answer = await self.rpc(self.leader, WhoLeads(forwarded=True), "
                "self.options.request_timeout, WhoLeadsOk)",
                "answer = WhoLeadsOk(leader=self.leader, term=self.current_term)",
            ),
        ),
        "one-effective-leader",
        "raft-election/follower-left-behind",
    ),
    Mutant(
        "raft-election",
        "timer-any-rpc",
        (
            Edit(
                "Voter.on_heartbeat",
                "await self.adopt_term(heartbeat.term)",
                """
                await self.adopt_term(heartbeat.term)
                self.reset_election_timer()
                """,
            ),
        ),
        "availability",
        "raft-election/deaf-leader-goes-on",
    ),
    Mutant(
        "raft-election",
        "same-timeout",
        (
            Edit(
                "Voter.reset_election_timer",
                "timeout = self.random.uniform(self.options.election_timeout_min, self.options.election_timeout_max)",
                "timeout = self.options.election_timeout_min",
            ),
        ),
        "progress",
        "raft-election/no-fault",
    ),
    Mutant(
        "raft-election",
        "prevote-bumps",
        (
            Edit(
                "Voter.start_election",
                'self.state, self.leader, self.votes = PRE_CANDIDATE, "", {self.node_id}',
                """
                self.state, self.leader, self.votes = PRE_CANDIDATE, "", {self.node_id}
                self.current_term, self.voted_for = self.current_term + 1, ""
                self.store.put("vote", (self.current_term, ""))
                """,
            ),
        ),
        "elections",
        "raft-election/rejoin-stable",
    ),
    Mutant(
        "raft-election",
        "prevote-though-led",
        (
            Edit(
                "Voter.on_request_pre_vote",
                "granted = request.term > self.current_term and not self.hears_leader() "
                "and self.is_up_to_date(request.last_log)",
                "granted = request.term > self.current_term and self.is_up_to_date(request.last_log)",
            ),
        ),
        "elections",
        "raft-election/disruptor",
    ),
    Mutant(
        "raft-election",
        "no-log-check",
        (Edit("Voter.is_up_to_date", "return last_log >= self.last_log", "return True"),),
        "leader-completeness",
        "raft-election/lagging-node-campaigns",
    ),
    Mutant(
        "raft-election",
        "refusal-resets-the-timer",
        (
            Edit(
                "Voter.on_request_vote",
                "await self.adopt_term(request.term)",
                """
                await self.adopt_term(request.term)
                self.reset_election_timer()
                """,
            ),
        ),
        "availability",
        "raft-election/lagging-node-campaigns",
    ),
    Mutant(  # With pre-vote and check-quorum, only an ack tells the leader that a node is in a newer term.
        "raft-election",
        "ignores-term-of-acks",
        (Edit("Voter.on_heartbeat_ack", "await self.adopt_term(ack.term)", "pass"),),
        "progress",
        "raft-election/follower-a-term-ahead",
    ),
    Mutant(  # The next term has a new list of waiting clients, so these never get an answer.
        "raft-election",
        "keeps-waiting-clients",
        (Edit("Voter.step_down", "self.spawn(self.leadership.refuse_all)", "pass"),),
        "progress",
        "raft-election/half-quorum",
    ),
)
