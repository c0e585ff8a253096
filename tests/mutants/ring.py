"""Hand-written mutants of the pattern `ring`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

RING = (
    # A member passes on lower candidates instead of replacing them.
    Mutant(
        pattern="ring",
        name="forwards-all",
        edits=(
            Edit(
                "RingMember.process_token",
                old="highest = max(token.candidate, self.node_id, key=rank)",
                new="highest = token.candidate",
            ),
        ),
        check="messages-per-election",
        schedule="ring/no-fault",
    ),
    # A message is lost if the next member does not answer.
    Mutant(
        pattern="ring",
        name="fixed-successor",
        edits=(
            Edit("RingMember.pass_on", old="self.skipped.add(node)", new="pass"),
            Edit("RingMember.pass_on", old="continue", new="return"),
        ),
        check="availability",
        schedule="ring/member-crash",
    ),
    # An election that falls silent is not started again.
    Mutant(
        pattern="ring",
        name="no-retry",
        edits=(
            Edit("RingMember.handle_silence", old="self.leader = None", new="led, self.leader = self.leader, None"),
            Edit(
                "RingMember.handle_silence",
                old="await self.start_election()",
                new="""
                if led or not self.round:
                    await self.start_election()
                """,
            ),
        ),
        check="availability",
        schedule="ring/token-holder-crashes",
    ),
    # The token of a crashed candidate never stops.
    Mutant(
        pattern="ring",
        name="token-for-ever",
        edits=(Edit("RingMember.process_token", old="if highest not in self.forwarded_candidates:", new="if True:"),),
        check="messages-per-election",
        schedule="ring/candidate-dies",
    ),
    # Any number of members is a quorum.
    Mutant(
        pattern="ring",
        name="minority-serves",
        edits=(
            Edit("RingMember.is_quorum", old="return len(members) >= majority(len(self.members))", new="return True"),
        ),
        check="no-minority-progress",
        schedule="ring/leader-in-minority",
    ),
    # A restart forgets the term.
    Mutant(
        pattern="ring",
        name="term-in-memory",
        edits=(Edit("RingMember.start", old='self.term = self.store.get("term", int, 0)', new="self.term = 0"),),
        check="monotonic-terms",
        schedule="ring/rejoins-deposed-leader",
    ),
)
