"""The small value types of experiment files: durations with a unit, and moments that may be drawn from a range.

Also how a value is written in TOML: for messages (shortened) and for `dump` (whole).
"""

import itertools
from collections.abc import Mapping, Sequence
from typing import Any

from chaosctl.experiment.values import toml_text


def system_text(system: str, broken: str | None, options: Mapping[str, Any], nodes: int) -> str:
    """Return what is tested, with what the file sets: "split-brain (rule none), 5 nodes"."""
    settings = [f"broken variant {broken}"] if broken else []
    settings += [f"{name} {value if isinstance(value, str) else toml_text(value)}" for name, value in options.items()]
    named = f"{system} ({', '.join(settings)})" if settings else system
    return f"{named}, {nodes} node{'' if nodes == 1 else 's'}"


def service_text(start: Sequence[str] | None, endpoints: Sequence[str] | None, kind: str | None) -> str:
    """Return a service in a few words: by its name, by its program, or by where it runs."""
    if kind:
        return system_name(kind)
    return f"your service {program_text(start)}" if start else f"your service at {', '.join(endpoints or ())}"


def program_text(command: Sequence[str]) -> str:
    """Return a program without its folders and options: "python3 kvd.py"."""
    words = itertools.takewhile(lambda word: not word.startswith("-"), command)
    return " ".join(word.rpartition("/")[2] for word in words)


def system_name(kind: str) -> str:
    """Return the name of a described system, which may be a file of the user: "etcd", or "zookeeper"."""
    return kind.rpartition("/")[2].removesuffix(".py")
