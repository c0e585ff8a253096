"""Hand-written mutants of `ring`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant

RING = (
    Mutant(
        "ring",
        "forwards-all",
        (
            Edit(
                "RingMember.compare",
                "highest = max(token.candidate, self.node_id, key=rank)",
                "highest = token.candidate",
            ),
        ),
        "messages-per-election",
        "ring/no-fault",
    ),
    Mutant(
        "ring",
        "fixed-successor",
        (
            Edit("RingMember.pass_on", "self.skipped.add(node)", "pass"),
            Edit("RingMember.pass_on", "continue", "return"),
        ),
        "availability",
        "ring/member-crash",
    ),
    Mutant(
        "ring",
        "no-retry",
        (
            Edit("RingMember.suspect", 'self.leader = ""', 'led, self.leader = self.leader, ""'),
            Edit(
                "RingMember.suspect",
                "await self.start_election()",
                """
                if led or not self.round:
                    await self.start_election()
                """,
            ),
        ),
        "availability",
        "ring/token-holder-crashes",
    ),
    Mutant(
        "ring",
        "token-for-ever",
        (
            Edit(
                "RingMember.compare",
                "if highest not in self.forwarded:",
                "if True:",
            ),
        ),
        "messages-per-election",
        "ring/candidate-dies",
    ),
    Mutant(
        "ring",
        "minority-serves",
        (Edit("RingMember.is_enough", "return len(members) >= majority(len(self.members))", "return True"),),
        "minority-silent",
        "ring/leader-in-minority",
    ),
    Mutant(
        "ring",
        "term-in-memory",
        (Edit("RingMember.start", 'self.term = self.store.get("term", int, 0)', "self.term = 0"),),
        "terms-grow",
        "ring/rejoins-deposed-leader",
    ),
)
