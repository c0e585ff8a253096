"""The check `compare-and-set`. `facts/records/record_versions.py` has the exact rule."""

from collections import Counter
from collections.abc import Iterator

from msgspec.structs import replace

from chaosctl.analysis.checks.check import Check, Timing
from chaosctl.analysis.checks.evidence import (
    MAX_VALUE_CHARS,
    caller_name,
    client_evidence,
    count_text,
    key_name,
    operation_evidence,
)
from chaosctl.analysis.checks.needs import OfDataType, Sent
from chaosctl.analysis.facts.data.deletes import is_conflict
from chaosctl.analysis.facts.records.record_versions import AppliedUpdate, Rivals, rivals_of
from chaosctl.analysis.findings.advice import not_applicable, too_few_operations
from chaosctl.analysis.findings.result import Anomaly, CheckResult, Damage, Evidence, Rank, passed, untested, violated
from chaosctl.recording.recording import Recording
from chaosctl.support.text import printable, shorten


class CompareAndSet(Check):
    """Of the updates that send the version of the same read, at most one takes effect.

    Otherwise one has overwritten a value that its client never saw, which is a lost update. An update has taken effect
    if it was acknowledged, or if a read has returned its value. The result is unknown unless two such updates were in
    flight at once, of which one took effect and the other met a conflict.

    The usual causes of a violation are a version that is ignored, one that is compared before the write and without a
    lock, and a timestamp that is too coarse to change with each update.
    """

    violation = "two updates of one version took effect"
    anomaly = Anomaly("lost update", is_main=False)
    rank = Rank.DATA
    timing = Timing.GLOBAL_ORDER
    is_decided_by_prefix = True
    needs = (OfDataType("records"), Sent("update"))

    def judge(self, recording: Recording) -> CheckResult:
        if not any(row.version for row in recording.operations):
            return not_applicable(recording, "No update has sent a version.")
        all_rivals = rivals_of(recording)
        if broken := [rivals for rivals in all_rivals if len(rivals.effects) > 1]:
            return _report(broken)
        if not any(rivals.effects for rivals in all_rivals):
            return too_few_operations(recording, "No update with a version took effect.")
        race_count = sum(rivals.has_raced for rivals in all_rivals)
        if not race_count:
            return _without_race(recording, all_rivals)
        why = f"In {count_text(race_count, 'race')} of updates with one version, only one took effect."
        return passed(why, races=race_count)


def _without_race(recording: Recording, all_rivals: list[Rivals]) -> CheckResult:
    """Return the unknown result. A service may respond to the loser of a race otherwise than to an outdated version."""
    why = "No update met a conflict in a race with one that took effect."
    statuses = Counter(call.last.status for rivals in all_rivals for call in rivals.losers if call.last.status)
    if not statuses:
        return too_few_operations(recording, why)
    [(status, count)] = statuses.most_common(1)
    conflict_statuses = {call.last.status for rivals in all_rivals for call in rivals.others if is_conflict(call)}
    matcher = sorted({status, *conflict_statuses})
    result = untested(f"{why} {count_text(count, 'update')} that lost a race got status {status}.")
    return result.with_advice(f"If that means that nothing has changed, give `update` conflict = {matcher}.")


def _report(broken: list[Rivals]) -> CheckResult:
    rivals = min(broken, key=lambda each: each.effects[1].proof.last.index)
    first, second = rivals.effects[:2]
    name = key_name(first.update, rivals.record.key)
    why = f"Two updates of {name} with version {_version_text(rivals)} both took effect, so one of them was lost."
    times_ns = [effect.proof.ended_ns for each in broken for effect in each.effects[1:]]
    story = [*_read_evidence(rivals), *_update_evidence(rivals, first), *_update_evidence(rivals, second)]
    story.sort(key=lambda piece: piece.operations)
    # Reports show only the operations of the first and the last piece.
    story[0] = replace(story[0], operations=(*story[0].operations, first.update.last.index))
    finding = violated(why, *story, lost=len(times_ns)).about("record", rivals.record.key)
    finding = finding.with_damage(Damage.of_cases(times_ns, "update", "lost to another with the same version"))
    sent_ns = min(first.update.sent_ns, second.update.sent_ns)
    return finding.with_conflict(sent_ns, second.proof.ended_ns)


def _read_evidence(rivals: Rivals) -> Iterator[Evidence]:
    """Cite the last read that has returned the version before either update was sent."""
    sent_index = min(effect.update.invoked.index for effect in rivals.effects[:2])
    reads = [call for call in rivals.record.calls if call.last.version == rivals.base and call.last.index < sent_index]
    for read in reads[-1:]:
        found = f"{rivals.base.value} with version {_version_text(rivals)}"
        source = f"{key_name(read, rivals.record.key)} through {read.node}"
        yield client_evidence(read.last, f"{caller_name(read)} read {found} from {source}")


def _update_evidence(rivals: Rivals, effect: AppliedUpdate) -> Iterator[Evidence]:
    update, proof = effect
    value = update.invoked.value[1]
    change = f"the update to {value} with version {_version_text(rivals)}"
    if proof is update:
        yield operation_evidence(update.last, f"{update.node} acknowledged {change} to {caller_name(update)}")
    else:
        yield client_evidence(update.invoked, f"{caller_name(update)} sent {change} to {update.node}")
        yield operation_evidence(proof.last, f"{proof.node} returned {value}")


def _version_text(rivals: Rivals) -> str:
    """Return the version as it was sent. An ETag has quotes of its own, which JSON would escape."""
    return shorten(printable(str(rivals.base.version)), MAX_VALUE_CHARS)
