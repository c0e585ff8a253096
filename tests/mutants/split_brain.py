"""Hand-written mutants of the pattern `split-brain`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

SPLIT_BRAIN = (
    # A failover that fails also clears the mark of a newer one that is still running.
    Mutant(
        pattern="split-brain",
        name="takes-over-twice",
        edits=(
            Edit(
                "Account.take_over",
                old="if not is_superseded:",
                new="if is_superseded or not self.is_quorum(set(self.reports)):",
            ),
        ),
        check="durability",
        schedule="split-brain/bridge-majority-quorum",
        # Two failovers must overlap.
        overrides=("system.options.sync_timeout='100ms'", "workload.rate=120"),
    ),
    # Any copy is a quorum, also with the majority rule.
    Mutant(
        pattern="split-brain",
        name="minority-serves",
        edits=(
            Edit(
                "Account.is_quorum",
                old="return self.options.is_quorum(members, len(self.nodes))",
                new="return bool(members)",
            ),
        ),
        check="durability",
        schedule="split-brain/bridge-majority-quorum",
    ),
)
