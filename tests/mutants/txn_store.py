"""Hand-written mutants of the pattern `txn-store`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

TXN_STORE = (
    # A restart numbers the log from 1 again.
    Mutant(
        pattern="txn-store",
        name="count-forgotten",
        edits=(
            Edit(
                "TxnStore.start", old='self.log_length = len(self.store.scan("log/", Any))', new="self.log_length = 0"
            ),
        ),
        check="strict-serializable",
        schedule="txn-store/count-after-crash",
    ),
    # A forwarded transaction that timed out is reported as aborted.
    Mutant(
        pattern="txn-store",
        name="surely-failed",
        edits=(
            Edit(
                "TxnStore.on_txn",
                old='response = await self.rpc(self.nodes[0], request, self.timer("request_timeout"), TxnOk)',
                new="""
                from chaosctl.node.messages import ErrorCode, RpcError
                try:
                    response = await self.rpc(self.nodes[0], request, self.timer("request_timeout"), TxnOk)
                except RpcError as error:
                    raise RpcError(ErrorCode.TXN_CONFLICT, error.text) from None
                """,
            ),
        ),
        check="read-committed",
        schedule="txn-store/answer-lost",
    ),
    # A transaction does not see its own writes.
    Mutant(
        pattern="txn-store",
        name="reads-before",
        edits=(
            Edit(
                "TxnStore.compute",
                old='current = changes[key] if key in changes else self.store.get(f"key/{key}", Any, None)',
                new='current = self.store.get(f"key/{key}", Any, None)',
            ),
        ),
        check="snapshot-isolation",
        schedule="txn-store/own-effects",
    ),
    # An append replaces the list.
    Mutant(
        pattern="txn-store",
        name="appends-alone",
        edits=(
            Edit(
                "TxnStore.compute",
                old="changes[key] = [*elements, operation.value]",
                new="changes[key] = [operation.value]",
            ),
        ),
        check="strict-serializable",
        schedule="txn-store/own-effects",
    ),
)
