"""Advises the user to declare a weaker guarantee, if that guarantee would explain all that failed in a run.

A service may guarantee less than chaosctl assumes. The user declares this with a *promise* in the experiment file:

    If reads may be stale for a while, write promise = "eventual" in [expect].

Wrong advice is dangerous here, because a user who follows it hides a bug. So we first test a promise against the
recording. A promise either excuses crashes (durability_guarantees.py), or changes the checks
(consistency_guarantees.py).
"""

import json

from chaosctl.analysis.facts.damaged_files import damaged_nodes
from chaosctl.experiment.guarantees import PROMISES, promises_for
from chaosctl.recording.files.verdict_document import VerdictDocument
from chaosctl.recording.recording import Recording
from chaosctl.reports.summary.consistency_guarantees import passes_with
from chaosctl.reports.summary.durability_guarantees import promise_excusing_crashes

PROMISES_OF_CHECKS = ("at-least-once", "stale-leader", "no-failover", "eventual", "cache")
"""The promises that change the checks, from the strictest to the most permissive. We advise the first that fits."""


def promise_advice(recording: Recording, verdict: VerdictDocument) -> str:
    """Return the sentence that advises a promise for a failed run, or "" if no promise fits the failure."""
    info = recording.info
    # If a fault has damaged files, we give no advice, because a promise would hide the bug that the damage revealed.
    if verdict.verdict != "fail" or damaged_nodes(recording):
        return ""
    candidates = [name for name in promises_for(info.workload) if name not in info.contract.promises]
    promise = promise_excusing_crashes(recording, verdict)
    if promise not in candidates:
        fitting = (name for name in PROMISES_OF_CHECKS if name in candidates and passes_with(name, recording, verdict))
        promise = next(fitting, "")
    if not promise:
        return ""
    value = json.dumps([*info.contract.promises, promise] if info.contract.promises else promise)
    return f"If {PROMISES[promise].allows}, write promise = {value} in [expect]."
