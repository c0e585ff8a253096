"""What people get wrong with a primary and its backup, beyond the broken variants of `primary-backup`."""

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
