"""Short descriptions of the system under test, for reports and error messages."""

import itertools
import posixpath
import re
from collections.abc import Mapping, Sequence

from chaosctl.experiment.values import toml_text

_SHELL_WITH_SCRIPT = re.compile(r"(\S*/)?(ba|da|z)?sh( -\w+)* -\w*c (?P<script>.*)", re.DOTALL)
"""Matches `sh -c SCRIPT`, also in forms such as `/bin/bash -e -lc SCRIPT`."""

_BETWEEN_COMMANDS = re.compile(r"&&|[;\n]|(?<![^\s;])(?:exec|then|else|fi|do|done|wait)(?![^\s;])")
"""Matches `&&`, `;`, a line break, or one of these shell keywords if it is a word of its own."""

_NAME = re.compile(r"[A-Za-z_][\w.:-]*")
_FILE_NAME = re.compile(r"\w[\w.-]*\.[a-z]+")


def system_text(system: str, broken: str | None, options: Mapping[str, object], nodes: int) -> str:
    """Describe a system with its options and its size: "paxos (backoff=20ms), 5 nodes"."""
    noun = "node" if nodes == 1 else "nodes"
    return f"{system_with_options(system, broken, options)}, {nodes} {noun}"


def system_with_options(system: str, broken: str | None, options: Mapping[str, object]) -> str:
    """Describe a system without its size: "paxos (backoff=20ms)"."""
    settings = [f"broken variant {broken}"] if broken else []
    for name, value in options.items():
        text = value if isinstance(value, str) else toml_text(value)
        settings.append(f"{name}={text}")
    if settings:
        system += f" ({', '.join(settings)})"
    return system


def program_text(command: Sequence[str]) -> str:
    """Return what a command runs, without folders, options and placeholders.

    /usr/bin/python3 app/kvd.py --port 1           python3 kvd.py
    java -Xmx1g -jar kvd.jar                       java kvd.jar
    sh -c "cd app && ROLE=primary exec ./kvd"      kvd
    """
    words = list(command)
    if match := _SHELL_WITH_SCRIPT.fullmatch(" ".join(words)):
        commands = [text for text in _BETWEEN_COMMANDS.split(match["script"]) if text.strip()]
        if commands:
            words = commands[-1].split()  # We assume that the earlier commands only prepare the last one.
    without_environment = [word for word in words if posixpath.basename(word) != "env" and "=" not in word]
    words = without_environment or words

    program, *arguments = (posixpath.basename(word.strip("\"'")) for word in words)
    shown = list(itertools.takewhile(_NAME.fullmatch, arguments))
    # We usually show the plain words that follow the program. If an option comes first, the program may be an
    # interpreter, so we look behind its options for the file or module that it runs.
    if not shown:
        for previous, word in itertools.pairwise(["", *arguments]):
            if previous == "-m" or _FILE_NAME.fullmatch(word):
                return f"{program} {word}"
    return " ".join([program, *shown])


def system_name(kind: str) -> str:
    """Return the name for a `kind`, which may be a path: "systems/mine.py" becomes "mine"."""
    return posixpath.basename(kind).removesuffix(".py")
