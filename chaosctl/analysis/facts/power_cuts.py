"""Which fsync a real program lacks, judging by what power cuts have done to its files.

Any power cut also reverts files that do not matter, such as a draft that was still being written. So only the kind of
change that says most counts as evidence.
"""

from collections.abc import Sequence

from chaosctl.faults.node_faults import Disk
from chaosctl.node.file_points import Reversion
from chaosctl.recording.event_types.runner import FileReverted
from chaosctl.recording.recording import Recording

BY_EVIDENCE: tuple[Reversion, ...] = ("renamed-back", "emptied", "restored", "removed")
"""The strongest first. A file that is whole under its old name shows that only the directory lacked an fsync."""


def strongest_evidence(files: Sequence[FileReverted]) -> list[FileReverted]:
    """Return the files with the kind of change that says most, at the first node that has any."""
    if not files:
        return []
    best = min(files, key=lambda file: BY_EVIDENCE.index(file.how))
    return [file for file in files if (file.node, file.how) == (best.node, best.how)]


def lacks_only_directory_fsync(recording: Recording, files: Sequence[FileReverted]) -> bool:
    """Return whether these changes show a program that syncs its files, but not a rename or a removal."""
    if not any(file.how in ("renamed-back", "restored") for file in strongest_evidence(files)):
        return False
    # A slow disk that has delayed nothing shows that the program does not sync at all.
    stalls = [row for row in recording.faults if isinstance(row.fault, Disk) and row.phase == "healed"]
    return not stalls or any(stall.touched for stall in stalls)
