"""`chaosctl run`: run experiments, show progress, write results, exit by verdict."""

from typing import Annotated

import typer


def node(
    pattern: Annotated[str, typer.Argument()],
) -> None:
    """Run one node of PATTERN on stdin and stdout, in the Maelstrom protocol.

    Example: maelstrom test -w lin-kv --bin chaosctl --node-count 3 -- node multi-paxos
    """
    from chaosctl.node.__main__ import serve  # noqa: PLC0415 - trio, which the other commands do without.

    serve(pattern)
