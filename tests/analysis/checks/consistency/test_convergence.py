"""The check `convergence`: at the end, all replicas must return the same value, and a client must have written it.

Siblings are concurrent values that one read returns together.
"""

import pytest

from tests.analysis.checks.recording_builder import END_MS, RecordingBuilder


def with_final_reads(**answers: tuple[str, object]) -> RecordingBuilder:
    """Write 1 and 2 to key 0, then add each node's final read, given as (outcome, value)."""
    run = RecordingBuilder(keeps_siblings=True)
    for at_ms, value in ((100, 1), (200, 2)):
        run.call("write", at_ms, at_ms + 5, value=[0, value], result=[0, value])
    for node, (outcome, value) in answers.items():
        run.call("read", END_MS, END_MS + 5, outcome, node=node, value=[0, None], result=[0, value], final=True)
    return run


@pytest.mark.parametrize(
    ("answers", "verdict"),
    [
        ({"n1": ("ok", 2), "n2": ("ok", 2), "n3": ("ok", 2)}, "pass"),
        ({"n1": ("ok", 1), "n2": ("ok", 1)}, "pass"),  # Either write may win.
        ({"n1": ("ok", 2), "n2": ("ok", 1)}, "fail"),
        ({"n1": ("ok", 2), "n2": ("ok", None)}, "fail"),  # n2 missed both writes.
        ({"n1": ("ok", 9), "n2": ("ok", 9)}, "fail"),  # No client wrote 9.
        ({"n1": ("ok", {"siblings": [1, 2]}), "n2": ("ok", {"siblings": [1, 2]})}, "pass"),
        ({"n1": ("ok", {"siblings": [1, 9]}), "n2": ("ok", {"siblings": [1, 9]})}, "fail"),
        ({"n1": ("ok", 2)}, "unknown"),  # One replica is too few to compare.
        ({"n1": ("ok", 2), "n2": ("fail:net-timeout", None)}, "unknown"),
    ],
)
def test_replicas_agree_on_a_written_value(answers, verdict):
    assert with_final_reads(**answers).check("convergence").result == verdict
