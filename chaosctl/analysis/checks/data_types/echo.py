"""The check `echo`, for Maelstrom's simplest workload: a node returns the text that it receives.

It is the first check that a new node program meets, and shows that the program reads requests and answers them.
"""

from typing import ClassVar

from chaosctl.analysis.checks.evidence import count_text, operation_evidence, value_text
from chaosctl.analysis.checks.needs import Succeeded
from chaosctl.analysis.history.calls import Call, successful_calls
from chaosctl.analysis.history.events import json_key
from chaosctl.analysis.history.recording import Recording
from chaosctl.analysis.verdict.result import CheckResult, Evidence, Rank, passed, violated

MAX_SHOWN_ANSWERS = 5


class Echo:
    """Each `echo` returns its own text."""

    rank: ClassVar[Rank] = Rank.DATA
    needs = (Succeeded("echo"),)

    def judge(self, recording: Recording) -> CheckResult:
        calls = successful_calls(recording, "echo")
        wrong_calls = [call for call in calls if not _is_echoed(call)]
        if wrong_calls:
            why = f"{len(wrong_calls)} of {len(calls)} answers differ from the request."
            return violated(why, *map(_echo_evidence, wrong_calls[:MAX_SHOWN_ANSWERS]), echoes=len(calls))
        why = f"{count_text(len(calls), 'answer')} compared: each returned what was sent."
        return passed(why, echoes=len(calls))


def _is_echoed(call: Call) -> bool:
    """Return whether the answer has the request's text.

    A history from Maelstrom records the whole reply, {"echo": "hello"}, and one from chaosctl only "hello". The values
    are compared as JSON, because Python would treat `true` and 1 as equal.
    """
    sent = json_key(call.invoked.value)
    match call.result:
        case {"echo": text} if json_key(text) == sent:
            return True
        case answer:
            return json_key(answer) == sent


def _echo_evidence(call: Call) -> Evidence:
    request = value_text(call.invoked.value)
    answer = value_text(call.result)
    return operation_evidence(call.last, f"{call.last.node or 'a node'} received {request} and answered {answer},")
