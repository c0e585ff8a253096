"""The errors that chaosctl reports to the user, and their exit codes.

    ChaosctlError
    ├── BadInput     the user's file, option or folder is wrong: exit 2, all diagnostics at once
    ├── RunError     the run itself could not be carried out: exit 3
    └── Missing      a required server or driver is not installed, so the verdict is unknown: exit 4

Exit codes are a contract: 1 means a regression in the user's system. Python exits with 1 on an uncaught exception, so
`explained` turns every other error into a RunError. This module imports nothing of chaosctl.
"""

import errno
import os
import re
import sys
import traceback
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from zlib import crc32

if sys.platform == "linux":
    import resource  # Not on demand: an import fails when descriptors or memory have run out.


class ExitCode(IntEnum):
    """Exit status of a command."""

    PASSED = 0
    REGRESSED = 1
    BAD_INPUT = 2
    RUN_ERROR = 3
    UNKNOWN = 4
    INTERRUPTED = 130

    @classmethod
    def worst(cls, codes: Sequence["ExitCode"]) -> "ExitCode":
        """Return the most severe code, or PASSED if there is none."""
        ranking = (cls.INTERRUPTED, cls.RUN_ERROR, cls.BAD_INPUT, cls.REGRESSED, cls.UNKNOWN, cls.PASSED)
        return min(codes, key=ranking.index, default=cls.PASSED)


@dataclass(frozen=True)
class Diagnostic:
    """One error in the user's input, with its location."""

    file: str
    line: int
    """Counts from 1, as `column` does. 0 means the whole file."""
    column: int
    path: str
    """Path of the key, such as `faults[1].when.nth`. May be empty."""
    what: str
    """The message."""
    source: str = ""
    """Text of the offending line."""
    width: int = 1
    """Number of characters to underline."""

    def __str__(self) -> str:
        """Return `file:line:column: path: message`, followed by the underlined source line if there is one."""
        location = f"{self.file}:{self.line}:{self.column}" if self.line else self.file
        head = f"{location}: {self.path}: {self.what}" if self.path else f"{location}: {self.what}"
        if not self.source:
            return head
        margin = f"{self.line:>5} | "
        marker = " " * (len(margin) - 2) + "| " + " " * (self.column - 1) + "^" * max(1, self.width)
        return f"{head}\n{margin}{self.source}\n{marker}"


class ChaosctlError(Exception):
    """An error that is shown as a message, without a traceback."""

    exit_code = ExitCode.RUN_ERROR


class BadInput(ChaosctlError):
    """The user's input is invalid. `diagnostics` lists all errors in file order."""

    exit_code = ExitCode.BAD_INPUT

    def __init__(self, diagnostics: Sequence[Diagnostic] | str) -> None:
        if isinstance(diagnostics, str):
            diagnostics = [Diagnostic("", 0, 0, "", diagnostics)]
        self.diagnostics = list(diagnostics)
        super().__init__("\n".join(str(diagnostic).removeprefix(": ") for diagnostic in self.diagnostics))


class RunError(ChaosctlError):
    """The run could not be completed, for example because a node did not start or the disk is full."""


class Missing(ChaosctlError):
    """A server or a driver that the run needs is not installed; the message says what to install."""

    exit_code = ExitCode.UNKNOWN


def require_linux() -> None:
    """Raise Missing unless this machine can run nodes as real processes."""
    if sys.platform != "linux":
        raise Missing("Real processes need Linux: use a Linux container, or `chaosctl run --simulate` for a pattern.")


BUG = "This is a bug in chaosctl: "
"""Prefix of the last line on stderr if a built-in node ends with an unexpected exception."""

OWN_ERROR = "Error in your code: "
"""Prefix of that line if the exception came through a file of the user."""

own_files: set[str] = set()
"""The paths of the user's Python files that are in use, whose errors are not our bugs. registry.py maintains it."""

REFUSED = "chaosctl cannot go on: "
"""Prefix of that line if the cause is the machine, such as a full disk, and not the pattern."""

NODE_EXIT = "chaosctl node: "
"""Prefix of that line if a built-in node kills itself, for example after a failed sync."""

ADAPTER_EXIT = "chaosctl: "
"""Prefix of that line if an adapter gives up, for example because its service never became ready."""

SERVICE_EXIT = "chaosctl adapter: "
"""Prefix of that line if an adapter only follows its service. The cause is then in the service's own output."""

MAX_MESSAGE_CHARS = 100
"""Longer exception messages are truncated to leave room for the file and line."""

MAX_ALLOCATION_BYTES = 2**23
"""The largest single allocation that we expect: the stack of a thread."""


@contextmanager
def explained(*, folder: Path | None = None, but: tuple[type[BaseException], ...] = ()) -> Iterator[None]:
    """Convert unexpected exceptions and exception groups to ChaosctlError, except for the types in `but`.

    The traceback of a bug is saved in `folder`, or else in the temporary directory.
    """
    try:
        yield
    except BaseException as error:
        if isinstance(error, (ChaosctlError, KeyboardInterrupt, SystemExit, GeneratorExit, *but)):
            raise
        raise explain(error, folder) from error


def explain(error: BaseException, folder: Path | None = None) -> BaseException:
    """Return the exception to raise instead of `error`, with a message that names the cause and a remedy."""
    leaves = list(_leaves(error))
    for kind in (KeyboardInterrupt, ChaosctlError):
        if matching := [leaf for leaf in leaves if isinstance(leaf, kind)]:
            return matching[0]
    if is_in_own_code(error):
        return RunError(blame(error))
    for leaf in leaves:
        if refusal := _environment_problem(leaf):
            return RunError(refusal)
    if _was_memory_short():
        return RunError(_EXHAUSTED[errno.ENOMEM])
    traceback_hint = _save_traceback(error, folder)
    advice = "If your code is right, please" if own_files else "Please"
    return RunError(f"{blame(error)}. {advice} report it{traceback_hint}.")


def blame(error: BaseException) -> str:
    """Say in one line whose error an unexpected exception is, and where it happened."""
    if is_in_own_code(error):
        return f"{OWN_ERROR}{where(error)}"
    if own_files:  # A wrong return value, for example, fails only after the user's function has returned.
        return f"Error while running your code: {where(error)}"
    return f"{BUG}{where(error)}"


def is_in_own_code(error: BaseException) -> bool:
    """Return whether an exception came through one of the user's files."""
    return _own_frame(next(_leaves(error))) is not None


def cannot_import(file: str, error: BaseException) -> BadInput:
    """Return the error to raise for an exception from compiling or importing a file of the user."""
    line, source, what = 0, "", str(error)
    if isinstance(error, SyntaxError):
        file, line, source, what = error.filename or file, error.lineno or 0, error.text or "", error.msg
    elif frame := _own_frame(error):
        file, line, source = frame.filename, frame.lineno or 0, frame.line or ""
    source = source.strip()
    return BadInput([Diagnostic(file, line, 1, "", f"{type(error).__name__}: {what}", source, len(source))])


def last_line(error: BaseException) -> str:
    """Return what a built-in pattern's node writes last on stderr when an exception ends it."""
    refused = [leaf for leaf in _leaves(error) if _errno_of(leaf) in {*_EXHAUSTED, *_ADVICE}]
    return f"{REFUSED}{_environment_problem(refused[0])}" if refused else blame(error)


def cannot_write(path: object, error: OSError) -> RunError:
    """Return the error to raise for a failed write to `path`."""
    error.filename = str(path)
    return RunError(_environment_problem(error, "written"))


def cannot_read(path: object, error: OSError | EOFError) -> ChaosctlError:
    """Return the error to raise for a path that the user named: BadInput, unless a resource is exhausted."""
    if _errno_of(error) in _EXHAUSTED:
        return RunError(_environment_problem(error))
    return BadInput(f"{path}: cannot be read: {getattr(error, 'strerror', None) or error}")


def where(error: BaseException) -> str:
    """Summarize an exception in one line, with the innermost source location outside of libraries."""
    leaf = next(_leaves(error))
    frames = traceback.extract_tb(leaf.__traceback__)
    own = [frame for frame in frames if frame.filename.startswith(_PACKAGE) or not _is_library(frame.filename)]
    message = " ".join("".join(traceback.format_exception_only(leaf)).split())[:MAX_MESSAGE_CHARS]
    if not frames:
        return message
    if frame := _own_frame(leaf):
        return f"{os.path.basename(frame.filename)}, line {frame.lineno}: {message}"
    frame = (own or frames)[-1]
    return f"{message} ({frame.filename.removeprefix(os.path.dirname(_PACKAGE) + os.sep)}, line {frame.lineno})"


_EXHAUSTED = {
    errno.EMFILE: "Too many open files: {files} are allowed. Raise the limit with `ulimit -n`, or use fewer nodes.",
    errno.ENFILE: "Too many open files on this machine. Stop other programs, or use fewer nodes.",
    errno.ENOMEM: "Not enough memory. Stop other programs, raise the limit (`ulimit -v`), or use fewer nodes.",
    errno.EAGAIN: "Too many processes for this user. Stop some, or raise the limit with `ulimit -u`.",
}
"""Messages for exhausted resources, by errno."""

_PACKAGE = os.path.dirname(__file__)

_DEFAULT_ADVICE = "Choose another folder"

_ADVICE = {
    errno.ENOSPC: "Free some disk space, or write to another disk",
    errno.EDQUOT: "Free some disk space, or write to another disk",
    errno.EFBIG: "Raise the limit with `ulimit -f`",
    errno.EIO: "Check the disk",
    errno.ENOENT: "Something removed it, or the folder that it was in",
}


def _own_frame(error: BaseException) -> traceback.FrameSummary | None:
    """Return the innermost frame in a file of the user."""
    frames = reversed(traceback.extract_tb(error.__traceback__))
    return next((frame for frame in frames if frame.filename in own_files), None)


def _leaves(error: BaseException) -> Iterator[BaseException]:
    """Yield the exceptions in a group, or the exception itself, each followed by its chain of causes."""
    if isinstance(error, BaseExceptionGroup):
        for member in error.exceptions:
            yield from _leaves(member)
        return
    yield error
    if error.__cause__ is not None:
        yield from _leaves(error.__cause__)


def _environment_problem(error: BaseException, verb: str = "used") -> str:
    """Describe an error caused by the machine or the installation. Return "" for any other error."""
    number = _errno_of(error)
    if number in _EXHAUSTED:
        return _EXHAUSTED[number].format(files=_soft_limit("RLIMIT_NOFILE") or "no more")
    if isinstance(error, ModuleNotFoundError) and not str(error.name).startswith("chaosctl"):
        return f"The Python package {error.name} is missing. Install chaosctl again, with all that it needs."
    if isinstance(error, UnicodeEncodeError):  # Python keeps invalid bytes in file names as surrogates.
        return f"This is not UTF-8: {error.object[:200]!r}. Choose another name for the file or folder."
    if isinstance(error, RecursionError):
        return f"Something is nested too deeply to be read: {where(error)}."
    file = getattr(error, "filename", None)
    if number in _ADVICE or (number and file):
        is_refused = number in (errno.EACCES, errno.EPERM) and verb != "written"  # It may be a program.
        advice = "Check its permissions" if is_refused else _ADVICE.get(number, _DEFAULT_ADVICE)
        return f"{file or 'A file'} cannot be {verb}: {os.strerror(number)}. {advice}."
    return ""


def _errno_of(error: BaseException) -> int:
    """Return the errno behind an exception, even if it is not an OSError, or 0 if there is none."""
    if isinstance(error, MemoryError) or "failed to map segment" in str(error):
        return errno.ENOMEM
    if str(error) == "can't start new thread":
        return errno.EAGAIN
    if str(error) == "database or disk is full":  # SQLite's message.
        return errno.ENOSPC
    return (error.errno or 0) if isinstance(error, OSError) else 0


def _was_memory_short() -> bool:
    """Return whether this process came close to its memory limit. Python then raises arbitrary exceptions."""
    limit = _soft_limit("RLIMIT_AS")
    try:
        status = Path("/proc/self/status").read_text("ascii", "replace")
    except OSError:
        return False
    peak = re.search(r"VmPeak:\s*(\d+) kB", status)
    if limit is None or peak is None:
        return False
    peak_bytes = int(peak[1]) * 1024
    return peak_bytes + MAX_ALLOCATION_BYTES > limit


def _soft_limit(name: str) -> int | None:
    """Return a resource limit of this process, or None if none is known."""
    if sys.platform != "linux":
        return None
    limit = resource.getrlimit(getattr(resource, name))[0]
    return None if limit == resource.RLIM_INFINITY else limit


def _is_library(file: str) -> bool:
    return file.startswith(("<", os.path.dirname(os.__file__))) or "site-packages" in file or "dist-packages" in file


def _save_traceback(error: BaseException, folder: Path | None) -> str:
    """Write the traceback to a file. Return ", with FILE" for the message, or "" if it cannot be written."""
    import tempfile  # noqa: PLC0415 - every node imports this module.

    text = "".join(traceback.format_exception(error)).encode("utf-8", "backslashreplace")
    for directory in filter(None, (folder, Path(tempfile.gettempdir()))):
        with suppress(OSError):
            file = directory / f"chaosctl-traceback-{crc32(text):08x}.txt"
            with suppress(FileExistsError), file.open("xb") as stream:  # A thousand seeds with one bug need one file.
                stream.write(text)
            return f", with {file}"
    return ""
