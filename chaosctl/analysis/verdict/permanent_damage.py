"""Whether the transactions of a run have left damage that no time will repair.

`convergence-time` ends with the run, so a transfer whose message is lost for good would look shorter than one that
waits for a long outage. The checks of the final state tell the two apart: they fail only after the system has had its
time to recover, and are unknown while work is in flight or waits for an operator.
"""

from chaosctl.analysis.checks import CLASSES, load_check
from chaosctl.analysis.facts.run.node_lifetimes import wiped_nodes
from chaosctl.analysis.facts.transactions.balances import nodes_missing_a_commit
from chaosctl.recording.files.verdict_document import Damage, Verdict, VerdictDocument
from chaosctl.recording.recording import Recording

SUBSTANCES = {"unit of money": "money", "unit of goods": "goods"}


def permanent_damage(recording: Recording, verdict: VerdictDocument) -> str:
    """Return a few words such as "money lost" or "orders partially committed", or "" if everything was repaired."""
    failed = {name: check for name, check in verdict.checks.items() if check.result == Verdict.FAIL}
    if failed and (nodes := nodes_missing_a_commit(recording)):
        wiped = sorted(nodes & wiped_nodes(recording))
        return f"all data of {', '.join(wiped)} lost" if wiped else "commits lost"
    damage_by_kind = {}
    for name, result in failed.items():
        kind = load_check(name, info=recording.info).permanent_damage if name in CLASSES else None
        if kind and result.damage:
            damage_by_kind[kind] = result.damage[0]
    return _without_amount(damage_by_kind[min(damage_by_kind)]) if damage_by_kind else ""


def _without_amount(damage: Damage) -> str:
    """Return the kind of a damage. Its amount would be that of the run, and not of the fault's real duration."""
    return f"{SUBSTANCES.get(damage.unit, damage.units)} {damage.effect}"
