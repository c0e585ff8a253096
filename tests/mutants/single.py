"""Hand-written mutants of the pattern `single`: realistic bugs that its broken variants do not have.

Each mutant replaces `old` lines of the pattern's source with `new` ones. test_killed.py then simulates the experiment
`schedule`, in which `check` must fail.
"""

from tests.mutants.mutant import Edit, Mutant

SINGLE = (
    # A compare-and-set writes even if it reports a failure.
    Mutant(
        pattern="single",
        name="cas-without-compare",
        edits=(Edit("Server.on_cas", old="if value == cas.from_:", new="if True:"),),
        check="linearizable",
        schedule="single/cas-refused",
    ),
    # Every node serves its own data.
    Mutant(
        pattern="single",
        name="copy-everywhere",
        edits=(Edit("Server.must_forward", old="return self.node_id != self.nodes[0]", new="return False"),),
        check="linearizable",
        schedule="single/asked-elsewhere",
    ),
    # A read returns what was written during its sync.
    Mutant(
        pattern="single",
        name="reads-after-sync",
        edits=(
            Edit(
                "Server.on_read",
                old='await self.store.sync("read")',
                new="""
                await self.store.sync("read")
                value = self.store.get(f"key/{read.key}", Any, None)
                """,
            ),
        ),
        check="linearizable",
        schedule="single/read-while-syncing",
    ),
    # A forwarded request that timed out is reported as failed.
    Mutant(
        pattern="single",
        name="surely-failed",
        edits=(
            Edit(
                "Server.forward",
                old='return await self.rpc(self.nodes[0], request, self.timer("request_timeout"), reply_type)',
                new="""
                try:
                    return await self.rpc(self.nodes[0], request, self.timer("request_timeout"), reply_type)
                except RpcError as error:
                    raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, error.text) from None
                """,
            ),
        ),
        check="linearizable",
        schedule="single/write-cut-off",
    ),
)
