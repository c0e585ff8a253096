"""The `kafka` check: one planted bug per history, and the same history without it."""

import pytest

from tests.checkers.stories import Story


def logs(bug: str = "") -> Story:
    """Two messages in log k1 and how they are read, through two nodes; `bug` changes one answer."""
    story = Story(nodes=2)
    from_start = {"k1": 0}
    first, second = (1, 0) if bug == "offsets against the order" else (0, 1)
    story.then("send", value=["k1", 71], result=first)
    story.then(
        "send",
        "fail:temporarily-unavailable" if bug == "refused" else "ok",
        value=["k1", 72],
        result=0 if bug == "one offset for two" else second,
    )
    log = {
        "invented": [[0, 71], [1, 72], [2, 99]],
        "skipped": [[1, 72]],
        "twice": [[0, 71], [1, 72], [2, 71]],
        "backwards": [[1, 72], [0, 71]],
        "offsets against the order": [[0, 72], [1, 71]],
    }.get(bug, [[0, 71], [1, 72]])
    story.then("poll", value=from_start, result={"k1": log})
    story.then("commit_offsets", value={"k1": 1}, result={"k1": 1})
    committed = {"k1": 7} if bug == "never committed" else {"k1": 1}
    story.then("list_committed_offsets", value=["k1"], result=committed)
    for node in ("n1", "n2"):
        is_behind = node == "n2"
        shown = {"k1": log[:1]} if is_behind and bug in ("lost", "not read to the end") else {"k1": log}
        story.then("poll", value=from_start, result=shown, node=node, final=True)
        if is_behind and bug == "lost":
            story.then("poll", value={"k1": 1}, result={}, node=node, final=True)
        known = {} if is_behind and bug == "forgotten" else {"k1": 1}
        story.then("list_committed_offsets", value=["k1"], result=known, node=node, final=True)
    return story


@pytest.mark.parametrize(
    ("bug", "why"),
    [
        ("invented", "Log k1 has 99 at offset 2, but no client had sent it there."),
        ("refused", "Log k1 has 72, but n1 had refused it."),
        ("one offset for two", "Two messages have offset 0 in log k1: 71 and 72."),
        ("twice", "71 is twice in log k1, at offsets 0 and 2."),
        ("skipped", "A poll from offset 0 skipped offset 0 of log k1."),
        ("backwards", "A poll of log k1 from offset 0 returned offset 1, 0."),
        ("offsets against the order", "Log k1 has a new message at offset 0, before older ones."),
        ("lost", "n2 lost the acknowledged message 72, at offset 1 of log k1."),
        ("never committed", "Offset 7 of log k1 counts as committed, but no client had committed it."),
        ("forgotten", "n2 forgot the committed offset 1 of log k1."),
    ],
)
def test_each_planted_bug_is_named(bug, why):
    result = logs(bug).check("kafka")
    assert (result.valid, result.why) == ("fail", why)
    assert result.evidence


def test_a_complete_log_passes():
    assert logs().check("kafka").valid == "pass"
    assert logs("not read to the end").check("kafka").valid == "unknown"
