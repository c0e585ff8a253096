"""Hand-written mutants of `single`: realistic bugs that its broken variants do not have."""

from tests.mutants.mutant import Edit, Mutant

SINGLE = (
    Mutant(
        "single",
        "cas-without-compare",
        (Edit("Server.on_cas", "if value == cas.from_:", "if True:"),),
        "linearizable",
        "single/cas-refused",
    ),
    Mutant(
        "single",
        "copy-everywhere",
        (Edit("Server.is_elsewhere", "return self.node_id != self.nodes[0]", "return False"),),
        "linearizable",
        "single/asked-elsewhere",
    ),
    Mutant(
        "single",
        "reads-after-sync",
        (
            Edit(
                "Server.on_read",
                'await self.store.sync("read")',
                """
                await self.store.sync("read")
                value = self.store.get(f"key/{read.key}", Any, None)
                """,
            ),
        ),
        "linearizable",
        "single/read-while-syncing",
    ),
    Mutant(
        "single",
        "surely-failed",
        (
            Edit(
                "Server.forward",
                "return await self.rpc(self.nodes[0], request, self.options.request_timeout, answer)",
                """
                try:
                    return await self.rpc(self.nodes[0], request, self.options.request_timeout, answer)
                except RpcError as error:
                    raise RpcError(ErrorCode.TEMPORARILY_UNAVAILABLE, error.text) from None
                """,
            ),
        ),
        "linearizable",
        "single/write-cut-off",
    ),
)
