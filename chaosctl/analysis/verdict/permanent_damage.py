"""Whether the transactions of a run have left damage that no time will repair.

`convergence-time` ends with the run, so a transfer whose message is lost for good would look shorter than one that
waits for a long outage. The checks of the final state tell the two apart: they fail only after the system has had its
time to recover, and are unknown while work is in flight or waits for an operator.
"""

from chaosctl.analysis.facts.run.node_lifetimes import wiped_nodes
from chaosctl.analysis.facts.transactions.balances import nodes_missing_a_commit
from chaosctl.recording.files.verdict_document import Damage, Verdict, VerdictDocument
from chaosctl.recording.recording import Recording

FINAL_STATE_CHECKS = ("conservation", "eventual-atomicity", "atomic-commit", "no-lost-messages")
"""The checks whose damage stays in the data. The one that a business cares most about comes first."""


def permanent_damage(recording: Recording, verdict: VerdictDocument) -> str:
    """Return a few words such as "money lost" or "orders partially committed", or "" if everything was repaired."""
    failed = {name: check for name, check in verdict.checks.items() if check.result == Verdict.FAIL}
    if failed and (nodes := nodes_missing_a_commit(recording)):
        wiped = sorted(nodes & wiped_nodes(recording))
        return f"all data of {', '.join(wiped)} lost" if wiped else "commits lost"
    for name in FINAL_STATE_CHECKS:
        if name in failed and failed[name].damage:
            return _without_amount(failed[name].damage[0])
    return ""


def _without_amount(damage: Damage) -> str:
    """Return the kind of a damage. Its amount would be that of the run, and not of the fault's real duration."""
    _unit, _of, substance = damage.unit.partition(" of ")
    return f"{substance or damage.unit + 's'} {damage.effect}"
