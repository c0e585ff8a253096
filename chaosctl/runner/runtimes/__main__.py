"""`python -m chaosctl.runner.runtimes PATTERN` runs one node on stdin and stdout, for example under Maelstrom.

It does the same as `chaosctl node PATTERN`, but starts about 0.2 s faster because it does not import the CLI.

PATTERN is the name of a built-in pattern, such as `raft`, or the path of a Python file that defines one.
"""

import os
import sys

from chaosctl.node.host import read_settings
from chaosctl.node.pattern import Pattern
from chaosctl.patterns import PATTERNS, load_pattern
from chaosctl.support.errors import BadInput, ExitCode
from chaosctl.support.user_code import is_user_file


def serve(name: str) -> None:
    """Run a node of the named pattern until stdin closes. Raises BadInput if the pattern is unknown."""
    from chaosctl.runner.runtimes import node_process  # noqa: PLC0415 - trio is slow to import.

    node_process.main(_load(name), read_settings(os.environ))


def _load(name: str) -> Pattern:
    """Return the built-in pattern with this name, or the pattern in the file with this path."""
    if is_user_file(name):
        return load_pattern(os.path.abspath(name))
    if name not in PATTERNS:
        raise BadInput(f'unknown pattern "{name}". Valid: {", ".join(PATTERNS)}.')
    return load_pattern(name)


def _main() -> None:
    if len(sys.argv) != 2:
        sys.exit("usage: python -m chaosctl.runner.runtimes PATTERN")
    try:
        serve(sys.argv[1])
    except BadInput as error:
        sys.stderr.write(f"{error}\n")
        sys.exit(ExitCode.BAD_INPUT)


if __name__ == "__main__":
    _main()
