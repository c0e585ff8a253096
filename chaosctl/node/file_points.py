"""The points of a real program: the moments just before and just after each step that it takes in its data folder.

    create draft:post                    just after it has created the file "draft"
    rename draft to snapshot:pre         just before it renames that file
    recovery.truncate wal/#.log:post     after a restart and before it is ready, just after it has truncated such a file
    stop.unlink log:pre                  after SIGTERM, just before it removes that file
    tear log:pre                         just before it syncs a write to "log" that crosses a block boundary

In a name, `#` stands for a number, which may be hexadecimal or a UUID. `?` stands for one character, and `*` for any.
Unlike the points of a pattern (`points.py`), these need no change to the program, because its adapter sees its calls.
"""

import re
from functools import lru_cache
from typing import Literal, NamedTuple, get_args

import msgspec

NameChange = Literal["create", "truncate", "rename", "unlink"]
FileCall = Literal[NameChange, "write", "sync", "tear"]
"""Each stands for several system calls. `mkdir` and `link` create, and opening a file with O_TRUNC truncates it.
"tear" is a sync at which a power cut keeps only the first blocks of a write."""

BLOCK_BYTES = 4096
"""A power cut keeps or loses each block of a file as a whole."""

Reversion = Literal["renamed-back", "emptied", "restored", "removed"]
"""What a power cut has done to a file. A "restored" one is back, although the program had removed or replaced it."""

RECOVERY = "recovery."
STOP = "stop."
PHASES = {RECOVERY: " in its recovery", STOP: " while it stops"}
"""The prefix of a point outside the ordinary work of a node, with the words for it."""

HOLD_S = 0.3
"""How long a thread waits at the point of a crash while the others go on. A cluster can acknowledge a write in that
time, but does not miss the node yet."""

FILE_POINT = rf"(?:{re.escape(RECOVERY)}|{re.escape(STOP)})?(?:{'|'.join(get_args(FileCall))}) .+:(?:pre|post)"

NUMBER = re.compile(r"(?i:[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{8,}|[0-9]+)")

_WILDCARDS = {"#": f"(?:#|{NUMBER.pattern})", "?": ".", "*": ".*"}


class FileStep(NamedTuple):
    """One call of a program. Its paths are relative to the data folder, and `*` is one outside of it."""

    call: FileCall
    path: str
    new_path: str = ""
    """Of a rename."""
    phase: str = ""
    """RECOVERY if the node has been restarted and is not ready yet, or STOP if it has got SIGTERM."""

    @property
    def is_recovery(self) -> bool:
        return self.phase == RECOVERY

    @property
    def text(self) -> str:
        """Such as "rename draft to snapshot"."""
        return f"{self.call} {self.path}" + (f" to {self.new_path}" if self.new_path else "")

    @property
    def only_changes_content(self) -> bool:
        return self.call not in get_args(NameChange)

    def point(self, side: str) -> str:
        """Return the name of the point before it, if `side` is "pre", or after it, if that is "post"."""
        return f"{self.phase}{self.text}:{side}"


class RevertedFile(msgspec.Struct, tag_field="type", tag="file_reverted"):
    """An adapter tells the runner what a power cut has done to a file. See the event `FileReverted`."""

    file: str
    how: Reversion
    old_name: str = ""


class TornWrite(msgspec.Struct, tag_field="type", tag="write_torn"):
    """An adapter tells the runner that a power cut has kept a part of a write. See the event `WriteTorn`."""

    file: str
    start: int
    boundary: int
    end: int


def matches(pattern: str, point: str) -> bool:
    """Return whether a name with wildcards stands for this point."""
    return _compile(pattern).fullmatch(point) is not None


class FilePoint(NamedTuple):
    """The parts of a point's name. Users write that name in `when.failpoint`, so it is a syntax, parsed only here."""

    phase: str
    call: str
    paths: str
    """Such as "log", or "draft to snapshot" for a rename."""
    side: str

    @classmethod
    def parse(cls, name: str) -> "FilePoint":
        """Return the parts of a name, such as ("stop.", "unlink", "log", "pre")."""
        phase = next(filter(name.startswith, PHASES), "")
        step, _, side = name.removeprefix(phase).rpartition(":")
        call, _, paths = step.partition(" ")
        return cls(phase, call, paths, side)


def torn_file(name: str) -> str:
    """Return the file whose write a crash at this point tears, or ""."""
    point = FilePoint.parse(name)
    return point.paths if point.call == "tear" else ""


def describe_point(name: str) -> str:
    """Return a phrase such as 'just after "truncate log" in its recovery'."""
    phase, call, paths, side = FilePoint.parse(name)
    step = f"{call} {paths}".rstrip()
    moment = f'just before "{step}"' if side == "pre" else f'just after "{step}"'
    if call == "tear":
        moment = f'in the middle of a write to "{paths}"'
    return moment + PHASES.get(phase, "")


@lru_cache(maxsize=64)
def _compile(pattern: str) -> re.Pattern[str]:
    return re.compile("".join(_WILDCARDS.get(character) or re.escape(character) for character in pattern), re.DOTALL)
