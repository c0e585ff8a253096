"""The points of a real program: the moments just before and just after each step that it takes in its data folder.

    create draft:post                    just after it has created the file "draft"
    rename draft to snapshot:pre         just before it renames that file
    recovery.truncate wal/#.log:post     after a restart and before it is ready, just after it has truncated such a file

In a name, `#` stands for a number, which may be hexadecimal or a UUID. `?` stands for one character, and `*` for any.
Unlike the points of a pattern (`points.py`), these need no change to the program, because its adapter sees its calls.
"""

import re
from functools import lru_cache
from typing import Literal, NamedTuple, get_args

NameChange = Literal["create", "truncate", "rename", "unlink"]
FileCall = Literal[NameChange, "write", "sync"]
"""Each stands for several system calls. `mkdir` and `link` create, and opening a file with O_TRUNC truncates it."""

RECOVERY = "recovery."

HOLD_S = 0.3
"""How long a thread waits at the point of a crash while the others go on. A cluster can acknowledge a write in that
time, but does not miss the node yet."""

FILE_POINT = rf"(?:{re.escape(RECOVERY)})?(?:{'|'.join(get_args(FileCall))}) .+:(?:pre|post)"

NUMBER = re.compile(r"(?i:[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{8,}|[0-9]+)")

_WILDCARDS = {"#": f"(?:#|{NUMBER.pattern})", "?": ".", "*": ".*"}


class FileStep(NamedTuple):
    """One call of a program. Its paths are relative to the data folder, and `*` is one outside of it."""

    call: FileCall
    path: str
    new_path: str = ""
    """Of a rename."""
    is_recovery: bool = False
    """Whether the node has been restarted, and is not ready yet."""

    @property
    def text(self) -> str:
        """Such as "rename draft to snapshot"."""
        return f"{self.call} {self.path}" + (f" to {self.new_path}" if self.new_path else "")

    @property
    def only_changes_content(self) -> bool:
        return self.call not in get_args(NameChange)

    def point(self, side: str) -> str:
        """Return the name of the point before it, if `side` is "pre", or after it, if that is "post"."""
        return f"{RECOVERY * self.is_recovery}{self.text}:{side}"


def matches(pattern: str, point: str) -> bool:
    """Return whether a name with wildcards stands for this point."""
    return _compile(pattern).fullmatch(point) is not None


def describe_point(name: str) -> str:
    """Return a phrase such as 'just after "truncate log" in its recovery'."""
    step, _, side = name.removeprefix(RECOVERY).rpartition(":")
    when = "just before" if side == "pre" else "just after"
    return f'{when} "{step}"' + " in its recovery" * name.startswith(RECOVERY)


@lru_cache(maxsize=64)
def _compile(pattern: str) -> re.Pattern[str]:
    return re.compile("".join(_WILDCARDS.get(character) or re.escape(character) for character in pattern), re.DOTALL)
