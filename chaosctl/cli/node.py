"""`chaosctl node`: run one node of a built-in pattern, so that tools such as Maelstrom can test it."""

from typing import Annotated

import typer

from chaosctl.runner.runtimes.__main__ import serve
from chaosctl.support.errors import require_real_processes


def node(
    pattern: Annotated[str, typer.Argument()],
) -> None:
    """Run one node of PATTERN on stdin and stdout, in the Maelstrom protocol.

    Example: maelstrom test -w lin-kv --bin chaosctl --node-count 3 -- node multi-paxos
    """
    require_real_processes()
    serve(pattern)
