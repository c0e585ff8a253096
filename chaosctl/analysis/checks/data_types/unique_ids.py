"""The check `unique-ids`, for Maelstrom's workload of that name: each `generate` returns an ID that no other one did.

An ID may be any JSON value. IDs are compared as JSON, because Python would take `1`, `1.0` and `true` for the same.
"""

from collections import defaultdict
from typing import ClassVar

from chaosctl.analysis.checks.evidence import count_text, operation_evidence, value_text
from chaosctl.analysis.checks.needs import Succeeded
from chaosctl.analysis.checks.sentences import caller_name
from chaosctl.analysis.history.calls import Call, successful_calls
from chaosctl.analysis.history.events import json_key
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.advice import too_few_operations
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Rank, passed, violated


class UniqueIds:
    """No two requests return the same ID. `1` and `"1"` are different."""

    rank: ClassVar[Rank] = Rank.DATA
    needs = (Succeeded("generate"),)

    def judge(self, recording: Recording) -> CheckResult:
        by_id: dict[bytes, list[Call]] = defaultdict(list)
        for call in successful_calls(recording, "generate"):
            by_id[json_key(call.result)].append(call)
        duplicates = [calls for calls in by_id.values() if len(calls) > 1]
        counts = {"ids": len(by_id), "given_twice": len(duplicates)}

        if not duplicates and len(by_id) == 1:
            return too_few_operations(recording, "Nothing was compared: only one ID was generated.", **counts)
        if not duplicates:
            return passed(f"All {len(by_id)} IDs are different.", **counts)

        example, *others = duplicates
        times = "twice" if len(example) == 2 else f"{len(example)} times"
        why = f"Clients received the ID {value_text(example[0].result)} {times}."
        if others:
            why += f" {count_text(len(others), 'other ID')} came more than once."
        return violated(why, *map(_id_evidence, example[:2]), **counts)


def _id_evidence(call: Call) -> Evidence:
    text = f"{caller_name(call)} received {value_text(call.result)} from {call.last.node or 'a node'}"
    return operation_evidence(call.last, text)
