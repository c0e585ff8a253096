"""Hand-written mutants of `primary-backup`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant

PRIMARY_BACKUP = (
    Mutant(
        "primary-backup",
        "answers-unconfirmed",
        (Edit("Server.wait_for_backup", 'raise RpcError(ErrorCode.TIMEOUT, "the backup did not confirm")', "return"),),
        "linearizable",
        "primary-backup/promoted-without-the-last-write",
    ),
)
