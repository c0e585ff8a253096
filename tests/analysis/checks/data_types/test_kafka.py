"""The `kafka` check: one planted bug per history, and the same history without it.

A send appends a message to a log and returns its offset. A poll names the first offset that it wants of each log,
and returns [offset, message] pairs. Consumers commit the offset up to which they have read.
"""

import pytest

from tests.analysis.checks.recording_builder import RecordingBuilder

FROM_START = {"k1": 0}
CORRECT_LOG = [[0, 71], [1, 72]]
LOG_BY_BUG = {
    "invented": [[0, 71], [1, 72], [2, 99]],
    "skipped": [[1, 72]],
    "twice": [[0, 71], [1, 72], [2, 71]],
    "backwards": [[1, 72], [0, 71]],
    "offsets against the order": [[0, 72], [1, 71]],
}
OFFSETS_BY_BUG = {"offsets against the order": (1, 0), "one offset for two": (0, 0)}


def run_with_bug(bug: str | None) -> RecordingBuilder:
    """Send the messages 71 and 72 to log k1, consume them, and read both nodes. `bug` changes some answers."""
    run = RecordingBuilder(nodes=2)

    first_offset, second_offset = OFFSETS_BY_BUG.get(bug, (0, 1))
    second_outcome = "fail:temporarily-unavailable" if bug == "refused" else "ok"
    run.then("send", value=["k1", 71], result=first_offset)
    run.then("send", second_outcome, value=["k1", 72], result=second_offset)

    log = LOG_BY_BUG.get(bug, CORRECT_LOG)
    committed = {"k1": 7} if bug == "never committed" else {"k1": 1}
    run.then("poll", value=FROM_START, result={"k1": log})
    run.then("commit_offsets", value={"k1": 1}, result={"k1": 1})
    run.then("list_committed_offsets", value=["k1"], result=committed)

    add_final_reads(run, "n1", log)
    add_final_reads(run, "n2", log, bug)
    return run


def add_final_reads(run: RecordingBuilder, node: str, log: list[list[int]], bug: str | None = None) -> None:
    polled = log[:1] if bug in ("lost", "not read to the end") else log
    run.then("poll", value=FROM_START, result={"k1": polled}, node=node, final=True)
    if bug == "lost":  # Only an empty poll proves that the log ends here.
        run.then("poll", value={"k1": 1}, result={}, node=node, final=True)

    committed = {} if bug == "forgotten" else {"k1": 1}
    run.then("list_committed_offsets", value=["k1"], result=committed, node=node, final=True)


@pytest.mark.parametrize(
    ("bug", "why"),
    [
        ("invented", "Log k1 has 99 at offset 2, but no client had sent it there."),
        ("refused", "Log k1 has 72, but n1 had rejected it."),
        ("one offset for two", "Two messages have offset 0 in log k1: 71 and 72."),
        ("twice", "71 appears twice in log k1, at offsets 0 and 2."),
        ("skipped", "A poll from offset 0 skipped offset 0 of log k1."),
        ("backwards", "A poll of log k1 from offset 0 returned offset 1, 0."),
        ("offsets against the order", "Log k1 has a new message at offset 0, before older ones."),
        ("lost", "n2 lost the acknowledged message 72, at offset 1 of log k1."),
        ("never committed", "Offset 7 of log k1 is reported as committed, but no client had committed it."),
        ("forgotten", "n2 lost the committed offset 1 of log k1."),
    ],
)
def test_each_planted_bug_is_named(bug, why):
    result = run_with_bug(bug).check("kafka")
    assert (result.result, result.why) == ("fail", why)
    assert result.evidence


def test_a_complete_log_passes():
    assert run_with_bug(None).check("kafka").result == "pass"


def test_a_log_that_was_not_read_to_its_end_is_unknown():
    assert run_with_bug("not read to the end").check("kafka").result == "unknown"


def test_a_stale_poll_is_no_loss_unless_it_is_final():
    run = RecordingBuilder(nodes=2)
    run.then("send", value=["k1", 71], result=0)
    run.then("poll", value=FROM_START, result={}, node="n2")
    assert run.check("kafka").result == "unknown"


@pytest.mark.parametrize(("bug", "verdict"), [(None, "pass"), ("not read to the end", "unknown")])
def test_final_polls_need_not_name_a_node(bug, verdict):
    run = RecordingBuilder()
    for offset, message in CORRECT_LOG:
        run.then("send", value=["k1", message], result=offset, node="")
    run.then("commit_offsets", value={"k1": 1}, result={"k1": 1}, node="")
    add_final_reads(run, "", CORRECT_LOG, bug)
    assert run.check("kafka").result == verdict
