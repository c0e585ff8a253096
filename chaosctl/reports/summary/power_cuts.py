"""Tells what the power cut that is to blame for a failure did to the files of a real program."""

from collections.abc import Iterator

from chaosctl.analysis.facts.steps import fatal_last_power_cut
from chaosctl.analysis.verdict.blame import last_fault_before
from chaosctl.node.file_points import Reversion
from chaosctl.recording.event_types.runner import FileReverted, WriteTorn
from chaosctl.recording.events import events_of
from chaosctl.recording.files.stored_run import StoredRun
from chaosctl.reports.details.blame import blame_of
from chaosctl.support.text import abbreviate

BY_EVIDENCE: tuple[Reversion, ...] = ("renamed-back", "emptied", "restored", "removed")
"""The strongest first. A file that is whole under its old name shows that only the directory lacked an fsync."""


def power_cut_sentences(run: StoredRun) -> Iterator[str]:
    """Yield which write was torn, and which fsync was missing."""
    tears = [torn for torn in events_of(run.recording, WriteTorn) if _follows_blamed_fault(run, torn.time)]
    if tears:
        yield _tear_sentence(tears)
    files = [file for file in events_of(run.recording, FileReverted) if _follows_blamed_fault(run, file.time)]
    if files:
        yield _missing_fsync_sentence(_strongest_evidence(files))


def _follows_blamed_fault(run: StoredRun, time_ns: int) -> bool:
    if cut := fatal_last_power_cut(run.recording):
        return time_ns >= cut.time
    return last_fault_before(time_ns, run.recording) in blame_of(run).causes


def _strongest_evidence(files: list[FileReverted]) -> list[FileReverted]:
    """Return the files with the kind of change that says most, at the first node that has any.

    Any power cut also reverts files that do not matter, such as a draft that was still being written.
    """
    best = min(files, key=lambda file: BY_EVIDENCE.index(file.how))
    return [file for file in files if (file.node, file.how) == (best.node, best.how)]


def _tear_sentence(tears: list[WriteTorn]) -> str:
    first, *later = tears
    sentence = (
        f'The power cut tore a write to "{first.file}" at {first.node}: it kept {first.boundary - first.start} of'
        f" {first.end - first.start} bytes, up to offset {first.boundary}."
    )
    return f"{sentence} Later power cuts tore {len(later)} more." if later else sentence


def _missing_fsync_sentence(files: list[FileReverted]) -> str:
    first = files[0]
    names = abbreviate(list(dict.fromkeys(f'"{file.file}"' for file in files)))
    match first.how:
        case "renamed-back":
            return (
                f'The power cut undid the rename of "{first.old_name}" to "{first.file}" at {first.node}: the content'
                " was on disk, but the directory was not fsynced. It needs an fsync after the rename."
            )
        case "emptied":
            return (
                f"The power cut left {names} at {first.node} empty: the name was durable, but the content was not"
                " fsynced. A file that replaces another needs an fsync before its rename. A default ext4 may hide that."
            )
        case "restored":
            return (
                f"The power cut restored the old {names} at {first.node}: the directory was not fsynced."
                " It needs an fsync after a file is removed or replaced."
            )
        case "removed":
            return (
                f"The power cut removed {names} at {first.node}. A new file is durable only after an fsync of both the"
                " file and its directory."
            )
