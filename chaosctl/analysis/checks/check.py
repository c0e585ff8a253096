"""The `Check` protocol, and the rules that many checks share for deciding how certain a finding is.

A check reads the recording of a run, and returns one of the four results in `verdict.result`:

    class NoNegativeReads:
        needs = (Succeeded("read"),)

        def judge(self, recording):
            reads = successful_calls(recording, "read")
            if any(read.result < 0 for read in reads):
                return violated("A read returned a negative number.")
            return passed("No read was negative.", reads=len(reads))

A *finding* is any result other than a pass. It is `violated` if nothing can repair it, `overdue` if more time could,
and `untested` if the recording cannot decide.
"""

from enum import Enum, auto
from typing import ClassVar, Protocol

import msgspec

from chaosctl.analysis.checks.needs import Need
from chaosctl.analysis.history.downtimes import nodes_with_disk_loss
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.result import CheckResult, Harm, untested
from chaosctl.support.errors import BadInput
from chaosctl.support.units import NS_PER_MS, NS_PER_S

MAX_FINAL_WINDOW_NS = 500 * NS_PER_MS
"""A property counts as true "at the end" if it was true at some moment in a window of this length."""

KEEP_DISK_ADVICE = 'A second run with disk = "keep" tells whether that is the cause.'
"""The advice if lost data may explain a finding."""

REDELIVER_ADVICE = 'Add a fault with kind = "operator" and command = "redeliver".'
"""The advice for dead letters: messages whose delivery was given up. A longer run does not deliver them."""


class Timing(Enum):
    """What a check must know about time to find a violation.

    The model checker judges every prefix of a run, with made-up times, and counts only `violated`. This tells it which
    checks can decide there, and which runs they can tell apart.
    """

    NO_ORDER = auto()
    """It is enough to know what has happened so far, as for two leaders of one term.

    That covers "Y needs an earlier X" too, because some prefix then has Y without X.
    """
    NODE_ORDER = auto()
    """Each node's own order of events, requests and replies, as in "a term never decreases"."""
    GLOBAL_ORDER = auto()
    """Also the order across nodes and clients, as in "a read sees each write that ended before it began"."""
    TRUE_TIMES = auto()
    """Durations or clock values, so made-up times decide nothing."""
    END_OF_RUN = auto()
    """A system that has come to rest, or final reads. In a prefix, the check finds no violation or a false one."""


class Check(Protocol):
    """A property of a run. `chaosctl list` prints the docstring of each check.

    A check whose failure hurts clients declares that as its `harm` (see `Harm`). Otherwise reports give its name.
    It may also have a `rank` (see `Rank`), which decides how early reports show its failure, and a `timing`
    (see `Timing`). With `compares_final_reads = True`, the model checker reports that it could decide only in part.
    """

    needs: ClassVar[tuple[Need, ...]]
    """What the recording must have. Otherwise the result is unknown, and `judge` is not called."""

    def judge(self, recording: Recording) -> CheckResult:
        """Return one of the results in `verdict.result`. If this raises an exception, the result is unknown."""


def timing_of(check: Check) -> Timing:
    """Return the `timing` of a check, or GLOBAL_ORDER if it declares none. Raises BadInput for any other type."""
    timing = getattr(check, "timing", Timing.GLOBAL_ORDER)
    if not isinstance(timing, Timing):
        raise BadInput(f"{type(check).__name__}: `timing` must be one of {', '.join(map(str, Timing))}.")
    return timing


def harm_of(check: Check) -> Harm | None:
    """Return the `harm` of a check, if it declares one. Raises BadInput for any other type."""
    harm = getattr(check, "harm", None)
    if harm is not None and not isinstance(harm, Harm):
        raise BadInput(f'{type(check).__name__}: `harm` must be a chaosctl.Harm, such as Harm("seat sold twice").')
    try:  # A wrong field would make verdict.json unreadable.
        return msgspec.convert(msgspec.structs.asdict(harm), Harm) if harm else None
    except msgspec.ValidationError as error:
        raise BadInput(f"{type(check).__name__}: `harm` has a wrong field: {error}.") from error


def untested_if_disk_lost(recording: Recording, finding: CheckResult) -> CheckResult:
    """Turn a finding into `untested` if a fault erased synced data. The recording does not say which data it was."""
    nodes = nodes_with_disk_loss(recording)
    if not nodes:
        return finding
    why = f"{finding.why} But the disk of {', '.join(sorted(nodes))} lost data."
    return untested(why, **finding.counts).with_advice(KEEP_DISK_ADVICE)


def final_window_ns(recording: Recording) -> int:
    """Return the length of the window in which a property must be true once to count as true "at the end".

    A correct system may be changing its leader at the last instant, so one instant is not enough. The window takes at
    most the second half of the grace period, which keeps it away from the faults.
    """
    return min(MAX_FINAL_WINDOW_NS, round(recording.info.grace * NS_PER_S / 2))
