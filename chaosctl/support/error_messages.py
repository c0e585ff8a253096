"""Turns Python's exceptions into errors that tell the user what happened and what to do.

An unexpected exception has one of three causes, and the message says which:

    the user's code     Error in your code: chain.py, line 45: KeyError: 'tail'
    the machine         Not enough memory. Stop other programs, raise the limit (`ulimit -v`), or use fewer nodes.
    chaosctl            This is a bug in chaosctl: KeyError: 'n4' (chaosctl/api.py, line 12). Please report it.

Every command runs inside `converting_errors`. Otherwise Python would exit with 1, and that code tells CI that the
system under test has failed.

Code that knows which file it was using calls `cannot_read`, `cannot_write` or `cannot_import`.
"""

import errno
import os
import re
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Literal
from zlib import crc32

from chaosctl.support.errors import (
    BUG_PREFIX,
    FATAL_PREFIX,
    USER_ERROR_PREFIX,
    BadInput,
    ChaosctlError,
    Diagnostic,
    RunError,
    UserCodeError,
)

if sys.platform in ("linux", "darwin"):
    # Import this now, because a later import would fail if descriptors or memory had run out.
    import resource

user_files: set[str] = set()
"""The paths of the user's Python files that are in use, whose errors are not our bugs. user_code.py maintains it."""

MAX_MESSAGE_CHARS = 100
"""Longer exception messages are truncated to leave room for the file and line."""

_PACKAGE_FOLDER = os.path.dirname(os.path.dirname(__file__))


# Exceptions that the caller did not expect.


@contextmanager
def converting_errors(
    *, folder: Path | None = None, let_through: tuple[type[BaseException], ...] = ()
) -> Iterator[None]:
    """Convert unexpected exceptions and exception groups to ChaosctlError, except for the types in `let_through`.

    The traceback of a bug is saved in `folder`, or else in the temporary directory.
    """
    try:
        yield
    except BaseException as error:
        if isinstance(error, (ChaosctlError, KeyboardInterrupt, SystemExit, GeneratorExit, *let_through)):
            raise
        raise explain(error, folder) from error


def explain(error: BaseException, folder: Path | None = None) -> BaseException:
    """Return the exception to raise instead of `error`, with a message that names the cause and a remedy."""
    exceptions = list(_flatten(error))
    # Ctrl-C and our own errors need no explanation, even if a task group or another exception has wrapped them.
    for error_type in (KeyboardInterrupt, ChaosctlError):
        for exception in exceptions:
            if isinstance(exception, error_type):
                return exception
    if is_in_user_code(error):
        return UserCodeError(blame(error))

    for exception in exceptions:
        if problem := _describe_machine_problem(exception):
            return RunError(problem)
    if _was_memory_short():
        return RunError(_EXHAUSTION_MESSAGES[errno.ENOMEM])

    traceback_file = _save_traceback(error, folder)
    request = "If your code is right, please" if user_files else "Please"
    with_file = f", with {traceback_file}" if traceback_file else ""
    return RunError(f"{blame(error)}. {request} report it{with_file}.", cause=blame(error))


def blame(error: BaseException) -> str:
    """Say in one line whose error an unexpected exception is, and where it happened."""
    if is_in_user_code(error):
        return f"{USER_ERROR_PREFIX}{summarize(error)}"
    if user_files:
        # The user's code may be the cause although it is not in the traceback. If it returns a value of the wrong
        # type, for example, the exception comes later, from our code.
        return f"Error while running your code: {summarize(error)}"
    return f"{BUG_PREFIX}{summarize(error)}"


def node_exit_line(error: BaseException) -> str:
    """Return the last line that a pattern's node writes to stderr when an exception ends it."""
    for exception in _flatten(error):
        if _errno_of(exception) in {*_EXHAUSTION_MESSAGES, *_FILE_ADVICE}:
            return f"{FATAL_PREFIX}{_describe_machine_problem(exception)}"
    return blame(error)


def place_of(function: object) -> str:
    """Return where a function is defined, such as "ids.py, line 12"."""
    code = getattr(function, "__code__", None)
    return f"{os.path.basename(code.co_filename)}, line {code.co_firstlineno}" if code else repr(function)


def is_in_user_code(error: BaseException) -> bool:
    """Return whether an exception came through one of the user's files."""
    return _innermost_user_frame(next(_flatten(error))) is not None


def summarize(error: BaseException) -> str:
    """Summarize an exception in one line, with the innermost source location outside of libraries."""
    exception = next(_flatten(error))
    words = "".join(traceback.format_exception_only(exception)).split()
    message = " ".join(words)[:MAX_MESSAGE_CHARS]
    frames = traceback.extract_tb(exception.__traceback__)
    if not frames:
        return message
    if frame := _innermost_user_frame(exception):
        return f"{os.path.basename(frame.filename)}, line {frame.lineno}: {message}"

    outside_libraries = [frame for frame in frames if not _is_library(frame.filename)]
    frame = (outside_libraries or frames)[-1]
    file = frame.filename.removeprefix(os.path.dirname(_PACKAGE_FOLDER) + os.sep)
    return f"{message} ({file}, line {frame.lineno})"


# Exceptions from a file that the caller knows.


def cannot_import(file: str, error: BaseException) -> BadInput:
    """Return the error to raise for an exception from compiling or importing a file of the user."""
    line, source = None, None
    message = str(error)
    if isinstance(error, SyntaxError):
        file = error.filename or file
        line, source = error.lineno, error.text
        message = error.msg
    elif frame := _innermost_user_frame(error):
        file = frame.filename
        line, source = frame.lineno, frame.line

    source = (source or "").strip()
    what = f"{type(error).__name__}: {message}"
    return BadInput([Diagnostic(file, line or 0, column=1, path="", what=what, source=source, width=len(source))])


def cannot_write(path: object, error: OSError) -> RunError:
    """Return the error to raise for a failed write to `path`."""
    error.filename = str(path)
    return RunError(_describe_machine_problem(error, verb="written"))


def cannot_read(path: object, error: OSError | EOFError) -> ChaosctlError:
    """Return the error to raise for a path that the user named: BadInput, unless a resource is exhausted."""
    if _errno_of(error) in _EXHAUSTION_MESSAGES:
        return RunError(_describe_machine_problem(error))
    return BadInput.in_file(str(path), f"cannot be read: {getattr(error, 'strerror', None) or error}")


# Tracebacks.


def _flatten(error: BaseException) -> Iterator[BaseException]:
    """Yield the exceptions in a group, or the exception itself, each followed by its chain of causes."""
    if isinstance(error, BaseExceptionGroup):
        for member in error.exceptions:
            yield from _flatten(member)
        return
    yield error
    if error.__cause__ is not None:
        yield from _flatten(error.__cause__)


def _innermost_user_frame(error: BaseException) -> traceback.FrameSummary | None:
    frames = reversed(traceback.extract_tb(error.__traceback__))
    return next((frame for frame in frames if frame.filename in user_files), None)


def _is_library(file: str) -> bool:
    if file.startswith(_PACKAGE_FOLDER):  # chaosctl itself is usually installed in site-packages.
        return False
    is_standard_library = file.startswith(("<", os.path.dirname(os.__file__)))
    return is_standard_library or "site-packages" in file or "dist-packages" in file


def _save_traceback(error: BaseException, folder: Path | None) -> Path | None:
    """Write the traceback to a file, and return that file. Return None if no folder can be written."""
    import tempfile  # noqa: PLC0415 - every node imports this module.

    text = "".join(traceback.format_exception(error)).encode("utf-8", "backslashreplace")
    for directory in filter(None, (folder, Path(tempfile.gettempdir()))):
        with suppress(OSError):
            file = directory / f"chaosctl-traceback-{crc32(text):08x}.txt"
            # The name is a checksum of the text, so a thousand runs that hit the same bug share one file.
            with suppress(FileExistsError), file.open("xb") as stream:
                stream.write(text)
            return file
    return None


# The machine.

MAX_QUOTED_NAME_CHARS = 200

MAX_ALLOCATION_BYTES = 2**23
"""The largest single allocation that we expect: the stack of a thread.

A failed allocation does not count towards the peak of used memory. So if the peak is this close to the limit, an
allocation may have failed.
"""

_EXHAUSTION_MESSAGES = {
    errno.EMFILE: "Too many open files: {files} are allowed. Raise the limit with `ulimit -n`, or use fewer nodes.",
    errno.ENFILE: "Too many open files on this machine. Stop other programs, or use fewer nodes.",
    errno.ENOMEM: "Not enough memory. Stop other programs, raise the limit (`ulimit -v`), or use fewer nodes.",
    errno.EAGAIN: "Too many processes for this user. Stop some, or raise the limit with `ulimit -u`.",
}

_FILE_ADVICE = {
    errno.ENOSPC: "Free some disk space, or write to another disk",
    errno.EDQUOT: "Free some disk space, or write to another disk",
    errno.EFBIG: "Raise the limit with `ulimit -f`",
    errno.EIO: "Check the disk",
    errno.ENOENT: "Something removed it, or the directory that it was in",
}


def _describe_machine_problem(error: BaseException, verb: Literal["used", "written"] = "used") -> str:
    """Describe an error caused by the machine or the installation. Return "" for any other error."""
    error_number = _errno_of(error)
    if error_number in _EXHAUSTION_MESSAGES:
        return _EXHAUSTION_MESSAGES[error_number].format(files=_soft_limit("RLIMIT_NOFILE") or "no more")
    if isinstance(error, ModuleNotFoundError) and not str(error.name).startswith("chaosctl"):
        return f"The Python package {error.name} is missing. Reinstall chaosctl with its dependencies."
    if isinstance(error, UnicodeEncodeError):  # Python keeps invalid bytes in file names as surrogates.
        name = error.object[:MAX_QUOTED_NAME_CHARS]
        return f"This is not UTF-8: {name!r}. Choose another name for the file or directory."
    if isinstance(error, RecursionError):
        return f"Something is nested too deeply to be read: {summarize(error)}."

    file = getattr(error, "filename", None)
    is_about_file = error_number in _FILE_ADVICE or (error_number and file)
    if not is_about_file:
        return ""
    advice = _FILE_ADVICE.get(error_number, "Choose another directory")
    if error_number in (errno.EACCES, errno.EPERM) and verb == "used":
        # The file may be a program that we could not start, and then another folder would not help.
        advice = "Check its permissions"
    return f"{file or 'A file'} cannot be {verb}: {os.strerror(error_number)}. {advice}."


def _errno_of(error: BaseException) -> int:
    """Return the errno behind an exception, even if it is not an OSError, or 0 if there is none."""
    if isinstance(error, MemoryError) or "failed to map segment" in str(error):  # An ImportError from a C library.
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
    if sys.platform not in ("linux", "darwin"):
        return None
    limit = resource.getrlimit(getattr(resource, name))[0]
    return None if limit == resource.RLIM_INFINITY else limit
