"""Short descriptions of the system under test, for reports and error messages."""

import itertools
import posixpath
from collections.abc import Mapping, Sequence

from chaosctl.experiment.values import toml_text


def system_text(system: str, broken: str | None, options: Mapping[str, object], nodes: int) -> str:
    """Describe a system with its options and its size: "paxos (backoff 20ms), 5 nodes"."""
    settings = [f"broken variant {broken}"] if broken else []
    for name, value in options.items():
        text = value if isinstance(value, str) else toml_text(value)
        settings.append(f"{name} {text}")
    if settings:
        system += f" ({', '.join(settings)})"
    noun = "node" if nodes == 1 else "nodes"
    return f"{system}, {nodes} {noun}"


def program_text(command: Sequence[str]) -> str:
    """Return a program without its folders and options: `/usr/bin/python3 app/kvd.py --port 1` is "python3 kvd.py"."""
    words_before_options = itertools.takewhile(lambda word: not word.startswith("-"), command)
    return " ".join(posixpath.basename(word) for word in words_before_options)


def system_name(kind: str) -> str:
    """Return the name for a `kind`, which may be a path: "systems/mine.py" becomes "mine"."""
    return posixpath.basename(kind).removesuffix(".py")
