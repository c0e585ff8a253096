"""What can go wrong that a person must act on, and the exit code that says so.

    ChaosctlError
    ├── BadInput     the user's file, option or folder is wrong: exit 2, all diagnostics at once
    ├── RunError     the run itself could not be carried out: exit 3
    └── Missing      what the run needs is not installed: nothing was tried, so the verdict is unknown: exit 4

Exit codes are a contract: 1 is a regression of the user's system, so nothing else may leave with Python's 1:
`explained` turns every other error into a RunError. This module imports nothing of chaosctl.
"""

import errno
import os
import re
import resource
import traceback
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from zlib import crc32


class ExitCode(IntEnum):
    """What the process says to the shell; of several the first of 130, 3, 2, 1, 4, 0 counts."""

    PASSED = 0
    REGRESSED = 1
    BAD_INPUT = 2
    RUN_ERROR = 3
    UNKNOWN = 4
    INTERRUPTED = 130

    @classmethod
    def worst(cls, codes: Sequence["ExitCode"]) -> "ExitCode":
        """Return the code that outranks the others; PASSED where there is none."""
        ranking = (cls.INTERRUPTED, cls.RUN_ERROR, cls.BAD_INPUT, cls.REGRESSED, cls.UNKNOWN, cls.PASSED)
        return min(codes, key=ranking.index, default=cls.PASSED)


@dataclass(frozen=True)
class Diagnostic:
    """One thing that is wrong in one place of a user's file.

    `line` and `column` count from 1 (0: the file as a whole); `path` is the key's path, as in `faults[1].when.nth`;
    `source` is the text of that line, shown and marked below the message.
    """

    file: str
    line: int
    column: int
    path: str
    what: str
    source: str = ""
    width: int = 1

    def __str__(self) -> str:
        """Return `file:line:column: path: what`, with the line itself shown and marked where there is one."""
        place = self.file + (f":{self.line}:{self.column}" if self.line else "")
        head = f"{place}: {self.path + ': ' if self.path else ''}{self.what}"
        if not self.source:
            return head
        margin = f"{self.line:>5} | "
        marker = " " * (len(margin) - 2) + "| " + " " * (self.column - 1) + "^" * max(1, self.width)
        return f"{head}\n{margin}{self.source}\n{marker}"


class ChaosctlError(Exception):
    """Anything that chaosctl tells a person instead of showing a traceback."""

    exit_code = ExitCode.RUN_ERROR


class BadInput(ChaosctlError):
    """The user's input is wrong; `diagnostics` are all that were found, in the file's order."""

    exit_code = ExitCode.BAD_INPUT

    def __init__(self, diagnostics: Sequence[Diagnostic] | str) -> None:
        if isinstance(diagnostics, str):
            diagnostics = [Diagnostic("", 0, 0, "", diagnostics)]
        self.diagnostics = list(diagnostics)
        super().__init__("\n".join(str(mistake).removeprefix(": ") for mistake in self.diagnostics))


class RunError(ChaosctlError):
    """The run could not be carried out: a node would not start, the results folder can't be written."""


class Missing(ChaosctlError):
    """A server or a driver that the run needs is not installed; the message says what to install."""

    exit_code = ExitCode.UNKNOWN


BUG = "This is a bug in chaosctl: "
"""Begins the last line on stderr of a built-in pattern's node that an exception has ended; `where` follows."""

REFUSED = "chaosctl cannot go on: "
"""Begins that line where the machine refused the node something, so that no pattern is to blame."""

LONGEST_ERROR = 100
"""Of what an exception says so many characters are shown: its file and line must fit beside it."""

LARGE_ALLOCATION = 2**23
"""Bytes. Python asks for no more at once: the stack of a thread."""


@contextmanager
def explained(*, folder: Path | None = None, but: tuple[type[BaseException], ...] = ()) -> Iterator[None]:
    """Raise a ChaosctlError in place of any error inside, also of one in a group; `but` are let through.

    The traceback of a bug goes into `folder`, or else into the folder for temporary files.
    """
    try:
        yield
    except BaseException as error:
        if isinstance(error, (ChaosctlError, KeyboardInterrupt, SystemExit, GeneratorExit, *but)):
            raise
        raise explain(error, folder) from error


def explain(error: BaseException, folder: Path | None = None) -> BaseException:
    """Return what to raise in place of an error: its cause and what to do, in words for the person at the shell."""
    leaves = list(_leaves(error))
    for kind in (KeyboardInterrupt, ChaosctlError):
        if found := [leaf for leaf in leaves if isinstance(leaf, kind)]:
            return found[0]
    for leaf in leaves:
        if refusal := _refusal(leaf):
            return RunError(refusal)
    if _was_memory_short():
        return RunError(_SCARCE[errno.ENOMEM])
    kept = _keep_traceback(error, folder)
    return RunError(f"{BUG}{where(error)}. Please report it{kept}.")


def last_line(error: BaseException) -> str:
    """Return what a built-in pattern's node writes last on stderr when an exception ends it."""
    refused = [leaf for leaf in _leaves(error) if _number(leaf) in {*_SCARCE, *_ADVICE}]
    return f"{REFUSED}{_refusal(refused[0])}" if refused else f"{BUG}{where(error)}"


def cannot_write(path: object, error: OSError) -> RunError:
    """Return what to raise where a file or folder cannot be written."""
    error.filename = str(path)
    return RunError(_refusal(error, "written"))


def cannot_read(path: object, error: OSError | EOFError) -> ChaosctlError:
    """Return what to raise where a file or folder that the user named cannot be read."""
    if _number(error) in _SCARCE:
        return RunError(_refusal(error))
    return BadInput(f"{path}: cannot be read: {getattr(error, 'strerror', None) or error}")


def where(error: BaseException) -> str:
    """Return an error in one line, with the file and line that it comes from: ours or the user's, not a library's."""
    leaf = next(_leaves(error))
    frames = traceback.extract_tb(leaf.__traceback__)
    own = [frame for frame in frames if frame.filename.startswith(_PACKAGE) or not _is_library(frame.filename)]
    what = " ".join("".join(traceback.format_exception_only(leaf)).split())[:LONGEST_ERROR]
    if not frames:
        return what
    frame = (own or frames)[-1]
    return f"{what} ({frame.filename.removeprefix(os.path.dirname(_PACKAGE) + os.sep)}, line {frame.lineno})"


_SCARCE = {
    errno.EMFILE: "Too many open files: {files} are allowed. Raise the limit with `ulimit -n`, or use fewer nodes.",
    errno.ENFILE: "Too many open files on this machine. Stop other programs, or use fewer nodes.",
    errno.ENOMEM: "Not enough memory. Stop other programs, raise the limit (`ulimit -v`), or use fewer nodes.",
    errno.EAGAIN: "Too many processes for this user. Stop some, or raise the limit with `ulimit -u`.",
}
"""What there is too little of, whichever file is asked for, and what to do."""

_PACKAGE = os.path.dirname(__file__)

_ELSEWHERE = "Choose another folder with --results"

_ADVICE = {
    errno.ENOSPC: "Free some disk space, or write to another disk",
    errno.EDQUOT: "Free some disk space, or write to another disk",
    errno.EFBIG: "Raise the limit with `ulimit -f`",
    errno.EIO: "Check the disk",
    errno.ENOENT: "Something removed it, or the folder that it was in",
}


def _leaves(error: BaseException) -> Iterator[BaseException]:
    """Yield the errors of a group, or the error itself; each followed by what it was raised from."""
    if isinstance(error, BaseExceptionGroup):
        for each in error.exceptions:
            yield from _leaves(each)
        return
    yield error
    if error.__cause__ is not None:
        yield from _leaves(error.__cause__)


def _refusal(error: BaseException, verb: str = "used") -> str:
    """Return what the machine or the installation refuses, and what to do about it; empty for a bug of ours."""
    number = _number(error)
    if number in _SCARCE:
        return _SCARCE[number].format(files=resource.getrlimit(resource.RLIMIT_NOFILE)[0])
    if isinstance(error, ModuleNotFoundError) and not str(error.name).startswith("chaosctl"):
        return f"The Python package {error.name} is missing. Install chaosctl again, with all that it needs."
    if isinstance(error, UnicodeEncodeError):  # Bytes that are no UTF-8, which Python keeps in a name as surrogates.
        return f"This is not UTF-8: {error.object[:200]!r}. Choose another name for the file or folder."
    if isinstance(error, RecursionError):
        return f"Something is nested too deeply to be read: {where(error)}."
    file = getattr(error, "filename", None)
    if number in _ADVICE or (number and file):
        is_refused = number in (errno.EACCES, errno.EPERM) and verb != "written"  # It may be a program.
        advice = "Check its permissions" if is_refused else _ADVICE.get(number, _ELSEWHERE)
        return f"{file or 'A file'} cannot be {verb}: {os.strerror(number)}. {advice}."
    return ""


def _number(error: BaseException) -> int:
    """Return the number of a system's refusal, also where Python tells it by another class; 0 where it is none."""
    if isinstance(error, MemoryError) or "failed to map segment" in str(error):
        return errno.ENOMEM
    if str(error) == "can't start new thread":
        return errno.EAGAIN
    if str(error) == "database or disk is full":  # SQLite's words.
        return errno.ENOSPC
    return (error.errno or 0) if isinstance(error, OSError) else 0


def _was_memory_short() -> bool:
    """Return whether this process came close to its limit of memory: then Python itself raises errors of any kind."""
    limit = resource.getrlimit(resource.RLIMIT_AS)[0]
    try:
        status = Path("/proc/self/status").read_text("ascii", "replace")
    except OSError:
        return False
    peak = re.search(r"VmPeak:\s*(\d+) kB", status)
    return limit != resource.RLIM_INFINITY and peak is not None and int(peak[1]) * 1024 > limit - LARGE_ALLOCATION


def _is_library(file: str) -> bool:
    return file.startswith(("<", os.path.dirname(os.__file__))) or "site-packages" in file or "dist-packages" in file


def _keep_traceback(error: BaseException, folder: Path | None) -> str:
    """Write the traceback into a file, and return where, in words; empty where no disk takes it."""
    import tempfile  # noqa: PLC0415 - every node imports this module.

    text = "".join(traceback.format_exception(error)).encode("utf-8", "backslashreplace")
    for place in filter(None, (folder, Path(tempfile.gettempdir()))):
        with suppress(OSError):
            file = place / f"chaosctl-traceback-{crc32(text):08x}.txt"
            with suppress(FileExistsError), file.open("xb") as kept:  # A thousand seeds with one bug need one file.
                kept.write(text)
            return f", with {file}"
    return ""
