"""A run cannot pass if its final reads ran out of time, because a loss may be in the data that nobody has read."""

import math

from chaosctl.analysis.findings.inconclusive_reason import CoverageGap
from chaosctl.analysis.findings.result import Advice
from chaosctl.recording.event_types.runner import FinalReadsCut
from chaosctl.recording.events import events_of
from chaosctl.recording.recording import Recording
from chaosctl.support.units import NS_PER_S

HEADROOM = 2
"""The advised time is so many times what the reads would have needed, because the next run may be slower."""


def why_data_is_unread(recording: Recording) -> list[CoverageGap]:
    """Return a reason if the final reads were cut short. It advises a time in which they would finish at this pace."""
    cuts = events_of(recording, FinalReadsCut)
    if not cuts:
        return []
    cut = cuts[0]
    took_s = cut.took_ns / NS_PER_S
    total = cut.answered + cut.left
    needed_s = math.ceil(HEADROOM * took_s * total / max(1, cut.answered))
    reason = f"The final reads ran out of time: {cut.left} of {total} were left after {took_s:.1f} s."
    return [CoverageGap("unread-data", reason, Advice.to_set({"recovery_timeout": f"{needed_s}s"}))]
