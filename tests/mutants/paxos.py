"""Hand-written mutants of the pattern `paxos`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

PAXOS = (
    # A proposer adopts the first reported value, not that of the highest ballot.
    Mutant(
        pattern="paxos",
        name="first-value",
        edits=(
            Edit(
                "Proposer.pick_value",
                old="return max(reported, key=lambda proposal: proposal.ballot).value",
                new="return reported[0].value",
            ),
        ),
        check="agreement",
        schedule="paxos/two-values-reported",
    ),
    # A proposer adopts the most frequent reported value.
    Mutant(
        pattern="paxos",
        name="majority-value",
        edits=(
            Edit(
                "Proposer.pick_value",
                old="return max(reported, key=lambda proposal: proposal.ballot).value",
                new="""
                values = [proposal.value for proposal in reported]
                return max(values, key=values.count)
                """,
            ),
        ),
        check="agreement",
        schedule="paxos/two-values-reported",
    ),
    # A proposer makes up a value that no client sent.
    Mutant(
        pattern="paxos",
        name="proposes-nothing",
        edits=(Edit("Proposer.pick_value", old="return self.waiting[0].value", new='return "nothing"'),),
        check="validity",
        schedule="paxos/no-fault",
    ),
    # Accepting a ballot does not raise the promise.
    Mutant(
        pattern="paxos",
        name="accept-silent",
        edits=(
            Edit(
                "Acceptor.on_accept",
                old="self.promised, self.accepted = accept.ballot, Proposal(accept.ballot, accept.value)",
                new="self.accepted = Proposal(accept.ballot, accept.value)",
            ),
        ),
        check="agreement",
        schedule="paxos/late-accept-below",
    ),
    # An acceptor stores a new value under the ballot that it accepted first.
    Mutant(
        pattern="paxos",
        name="accept-old-ballot",
        edits=(
            Edit(
                "Acceptor.on_accept",
                old="self.promised, self.accepted = accept.ballot, Proposal(accept.ballot, accept.value)",
                new="""
                first = accept.ballot if self.accepted is None else self.accepted.ballot
                self.promised, self.accepted = accept.ballot, Proposal(first, accept.value)
                """,
            ),
        ),
        check="agreement",
        schedule="paxos/accepted-twice",
    ),
    # A restart forgets the accepted proposal.
    Mutant(
        pattern="paxos",
        name="volatile-accepted",
        edits=(
            Edit(
                "Acceptor.start",
                old='self.accepted: Proposal | None = self.store.get("accepted", Proposal | None, None)',
                new="self.accepted: Proposal | None = None",
            ),
        ),
        check="agreement",
        schedule="paxos/acceptor-forgets",
    ),
    # A late Prepare lowers the promise.
    Mutant(
        pattern="paxos",
        name="lowers-promise",
        edits=(Edit("Acceptor.on_prepare", old="if prepare.ballot < self.promised:", new="if False:"),),
        check="promise-kept",
        schedule="paxos/late-prepare-below",
    ),
    # A restart forgets the round, so a ballot is used twice.
    Mutant(
        pattern="paxos",
        name="volatile-ballot",
        edits=(
            Edit("Proposer.start", old='self.round: int = self.store.get("round", int, 0)', new="self.round: int = 0"),
        ),
        check="unique-ballots",
        schedule="paxos/round-forgotten",
    ),
    # Ballots lack the proposer's name, so two proposers can share one.
    Mutant(
        pattern="paxos",
        name="no-id",
        edits=(
            Edit(
                "Proposer.prepare",
                old="self.ballot = (self.round, self.node_id)",
                new='self.ballot = (self.round, "")',
            ),
        ),
        check="unique-ballots",
        schedule="paxos/same-round",
    ),
    # Promises for an earlier ballot count for this one.
    Mutant(
        pattern="paxos",
        name="stale-promises",
        edits=(
            Edit(
                "Proposer.on_promise",
                old="if self.phase != PREPARING or promise.ballot != self.ballot:",
                new="if self.phase != PREPARING:",
            ),
        ),
        check="adoption",
        schedule="paxos/stale-promise",
    ),
    # Acceptances of an earlier ballot count for this one.
    Mutant(
        pattern="paxos",
        name="stale-acceptances",
        edits=(
            Edit(
                "Proposer.on_accepted",
                old="if self.phase != ACCEPTING or accepted.ballot != self.ballot:",
                new="if self.phase != ACCEPTING:",
            ),
        ),
        check="learned-is-chosen",
        schedule="paxos/stale-acceptance",
    ),
    # A promise that comes after the quorum starts phase 2 again.
    Mutant(
        pattern="paxos",
        name="proposes-again",
        edits=(
            Edit(
                "Proposer.on_promise",
                old="if self.phase != PREPARING or promise.ballot != self.ballot:",
                new="if self.phase == IDLE or promise.ballot != self.ballot:",
            ),
        ),
        check="unique-ballots",
        schedule="paxos/third-promise-late",
    ),
    # A repeated Accept has the client's value instead of the adopted one.
    Mutant(
        pattern="paxos",
        name="repeats-own-value",
        edits=(
            Edit(
                "Proposer.retransmit",
                old="await self.tell_acceptors(Accept(ballot=ballot, value=self.value))",
                new="await self.tell_acceptors(Accept(ballot=ballot, value=self.waiting[0].value))",
            ),
        ),
        check="unique-ballots",
        schedule="paxos/accept-repeated",
    ),
    # A duplicated promise counts twice.
    Mutant(
        pattern="paxos",
        name="counts-promises",
        edits=(
            Edit(
                "Proposer.on_promise",
                old="self.promises[promise.src] = promise.accepted",
                new='self.promises[f"{promise.src} {len(self.promises)}"] = promise.accepted',
            ),
        ),
        check="adoption",
        schedule="paxos/promise-doubled",
    ),
    # A duplicated acceptance counts twice.
    Mutant(
        pattern="paxos",
        name="counts-acceptances",
        edits=(
            Edit(
                "Proposer.on_accepted",
                old="self.accepted_by.add(accepted.src)",
                new='self.accepted_by.add(f"{accepted.src} {len(self.accepted_by)}")',
            ),
        ),
        check="learned-is-chosen",
        schedule="paxos/acceptance-doubled",
    ),
    # Half of the acceptors is a quorum.
    Mutant(
        pattern="paxos",
        name="half-quorum",
        edits=(
            Edit(
                "Proposer.accept_quorum",
                old='return self.options.acceptances_needed(self.placement["acceptor"])',
                new='return len(self.placement["acceptor"]) // 2',
            ),
            Edit(
                "Proposer.prepare_quorum",
                old='return self.options.promises_needed(self.placement["acceptor"])',
                new='return len(self.placement["acceptor"]) // 2',
            ),
        ),
        check="agreement",
        schedule="paxos/two-halves",
    ),
    # A learner counts a duplicated message twice.
    Mutant(
        pattern="paxos",
        name="learner-counter",
        edits=(
            Edit(
                "Learner.on_learn", old="acceptors.add(learn.src)", new='acceptors.add(f"{learn.src} {len(acceptors)}")'
            ),
        ),
        check="learned-is-chosen",
        schedule="paxos/acceptance-doubled",
    ),
    # A learner adds up acceptances of one value under different ballots.
    Mutant(
        pattern="paxos",
        name="learner-across-ballots",
        edits=(
            Edit(
                "Learner.on_learn",
                old="acceptors = self.acceptors_of.setdefault(learn.ballot, set())",
                new="acceptors = self.acceptors_of.setdefault((0, str(learn.value)), set())",
            ),
        ),
        check="learned-is-chosen",
        schedule="paxos/same-value-two-ballots",
    ),
    # A learner takes half of the acceptors for a quorum.
    Mutant(
        pattern="paxos",
        name="learner-half",
        edits=(
            Edit(
                "Learner.accept_quorum",
                old='return self.options.acceptances_needed(self.placement["acceptor"])',
                new='return len(self.placement["acceptor"]) // 2',
            ),
        ),
        check="learned-is-chosen",
        schedule="paxos/two-of-four",
    ),
    # After a restart, a learner believes a single acceptor.
    Mutant(
        pattern="paxos",
        name="learner-forgets",
        edits=(
            Edit(
                "Learner.start",
                old="self.learned: Value | None = None",
                new="""
                self.learned: Value | None = None
                self.is_back = self.store.get("been-here", bool, False)
                self.store.put("been-here", True)
                await self.store.sync()
                """,
            ),
            Edit(
                "Learner.accept_quorum",
                old='return self.options.acceptances_needed(self.placement["acceptor"])',
                new='return 1 if self.is_back else int(self.options.acceptances_needed(self.placement["acceptor"]))',
            ),
        ),
        check="agreement",
        schedule="paxos/stale-messages",
    ),
)

PAXOS_CONTROLS = (
    # An acceptor answers a lower Prepare, but keeps its higher promise.
    Mutant(
        pattern="paxos",
        name="promises-below-without-lowering",
        edits=(
            Edit("Acceptor.on_prepare", old="if prepare.ballot < self.promised:", new="if False:"),
            Edit(
                "Acceptor.keep_promise", old="self.promised = ballot", new="self.promised = max(self.promised, ballot)"
            ),
            Edit(
                "Acceptor.keep_promise",
                old='self.store.put("promised", ballot)',
                new='self.store.put("promised", self.promised)',
            ),
        ),
    ),
    # A repeated Prepare is refused, which only costs another ballot.
    Mutant(
        pattern="paxos",
        name="refuses-the-same-prepare-again",
        edits=(
            Edit(
                "Acceptor.on_prepare",
                old="if prepare.ballot < self.promised:",
                new="if prepare.ballot <= self.promised:",
            ),
        ),
    ),
    # Two proposers may share a ballot, but each acceptor promises it only once.
    Mutant(
        pattern="paxos",
        name="no-id-compared-strictly",
        edits=(
            Edit(
                "Proposer.prepare",
                old="self.ballot = (self.round, self.node_id)",
                new='self.ballot = (self.round, "")',
            ),
            Edit(
                "Acceptor.on_prepare",
                old="if prepare.ballot < self.promised:",
                new="if prepare.ballot <= self.promised:",
            ),
        ),
    ),
)
"""Changes that look wrong and are harmless: no safety check may fail them."""
