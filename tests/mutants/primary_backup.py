"""Hand-written mutants of the pattern `primary-backup`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

PRIMARY_BACKUP = (
    # The primary answers although the backup did not acknowledge.
    Mutant(
        pattern="primary-backup",
        name="answers-unconfirmed",
        edits=(
            Edit(
                "Server.wait_for_backup",
                old='raise RpcError(ErrorCode.TIMEOUT, "the backup did not acknowledge", timer=error.timer)',
                new="return",
            ),
        ),
        check="linearizable",
        schedule="primary-backup/promoted-without-the-last-write",
    ),
)
