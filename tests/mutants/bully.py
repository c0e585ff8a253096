"""Hand-written mutants of the pattern `bully`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

BULLY = (
    # A member waits for ever for the higher member that answered its election.
    Mutant(
        pattern="bully",
        name="no-announcement-timeout",
        edits=(
            Edit(
                "Member.start_election",
                old="await self.sleep(self.options.failure_timeout)",
                new="await self.sleep(1_000_000)",
            ),
        ),
        check="availability",
        schedule="bully/dies-after-its-answer",
    ),
    # A coordinator that restarts goes on with its old term.
    Mutant(
        pattern="bully",
        name="resumes-old-term",
        edits=(
            Edit(
                "Member.start",
                old="self.coordinator: str | None = None",
                new="""
                has_led = self.term and self.term % len(self.members) == self.rank
                self.coordinator = self.node_id if has_led else None
                """,
            ),
            Edit("Member.start", old="self.is_serving = False", new="self.is_serving = bool(self.coordinator)"),
        ),
        check="fencing",
        schedule="bully/old-coordinator-restarts",
    ),
    # Any number of members is a quorum.
    Mutant(
        pattern="bully",
        name="minority-serves",
        edits=(Edit("BullyOptions.is_quorum", old='if self.quorum == "none":', new="if True:"),),
        check="no-minority-progress",
        schedule="bully/leader-in-minority",
    ),
    # A late announcement of an old term counts as current.
    Mutant(
        pattern="bully",
        name="untermed",
        edits=(
            Edit(
                "Member.on_coordinator",
                old="await self.follow(announced.src, announced.term)",
                new="await self.follow(announced.src, max(announced.term, self.term))",
            ),
        ),
        check="election-safety",
        schedule="bully/late-announcement",
    ),
    # A coordinator answers clients without a new round of heartbeats.
    Mutant(
        pattern="bully",
        name="serves-from-memory",
        edits=(
            Edit(
                "Member.on_who_leads",
                old="if self.is_serving and self.rounds.add_waiter(request):",
                new="""
                if self.is_serving:
                    await self.reply(request, WhoLeadsOk(leader=self.node_id, term=self.term))
                elif False:
                """,
            ),
        ),
        check="fencing",
        schedule="bully/slow-clock",
    ),
    # A restart forgets the term.
    Mutant(
        pattern="bully",
        name="term-in-memory",
        edits=(Edit("Member.start", old='self.term = self.store.get("term", int, 0)', new="self.term = 0"),),
        check="monotonic-terms",
        schedule="bully/rejoins-deposed-leader",
    ),
)
