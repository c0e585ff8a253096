"""What the process of a node runs, unless that is a built-in pattern."""

import msgspec


class OwnProgram(msgspec.Struct, frozen=True):
    """The function `main` of one of chaosctl's modules, which a node runs in a fork of the supervisor.

    A new Python would spend up to half a second on imports, which would add to the downtime of each restart.
    """

    module: str
    later_imports: tuple[str, ...] = ()
    """What it imports only when it runs. The supervisor imports these too, so they must start no thread."""


Command = tuple[str, ...] | OwnProgram
"""What a node runs. A tuple has a program and its arguments."""
