"""The result of a check that has found nothing wrong, but has not seen all work finish.

Clients send until the grace period ends, so their last transactions are too recent to be overdue (`settled_by_ns`). But
a transaction that is half done proves nothing about the end state. So the runner delays the final reads while a check
reports such work, and a result that still has some is unknown.
"""

import math

from msgspec.structs import replace

from chaosctl.analysis.checks.evidence import count_text
from chaosctl.analysis.findings.result import CheckResult, untested
from chaosctl.recording.recording import Recording
from chaosctl.support.units import NS_PER_S


def still_in_flight(recording: Recording, count: int, noun: str) -> CheckResult:
    """Report `count` pieces of unfinished work. The advice gives the system its whole recovery time to finish them."""
    info = recording.info
    first_read_ns = next((row.time for row in recording.operations if row.final), info.end_ns)
    waited_s = (first_read_ns - info.end_ns) / NS_PER_S
    result = untested(f"The run ended with {count_text(count, noun)} still in flight.", in_flight=count)
    return replace(result, is_suspected=True, more_time_s={"settle": math.ceil(waited_s + info.timing.recovery)})
