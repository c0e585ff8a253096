"""Logs of messages: one mistake a history, and the same history without it."""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story


def logs(mistake: str = "") -> Story:
    """Two messages in log k1 and how they are read, through two nodes; `mistake` changes one answer."""
    story, after = Story(nodes=2), {"k1": 0}
    first, second = (1, 0) if mistake == "offsets against the order" else (0, 1)
    story.call("send", 0, 5, value=["k1", 71], result=first)
    story.call(
        "send",
        10,
        15,
        "fail:temporarily-unavailable" if mistake == "refused" else "ok",
        value=["k1", 72],
        result=0 if mistake == "one offset for two" else second,
    )
    log = {
        "invented": [[0, 71], [1, 72], [2, 99]],
        "skipped": [[1, 72]],
        "twice": [[0, 71], [1, 72], [2, 71]],
        "backwards": [[1, 72], [0, 71]],
        "offsets against the order": [[0, 72], [1, 71]],
    }.get(mistake, [[0, 71], [1, 72]])
    story.call("poll", 20, 25, value=after, result={"k1": log})
    story.call("commit_offsets", 30, 35, value={"k1": 1}, result={"k1": 1})
    never = {"k1": 7} if mistake == "never committed" else {"k1": 1}
    story.call("list_committed_offsets", 40, 45, value=["k1"], result=never)
    for node in ("n1", "n2"):
        is_behind = node == "n2"
        shown = {"k1": log[:1]} if is_behind and mistake in ("lost", "not read to the end") else {"k1": log}
        story.call("poll", 50, 55, value=after, result=shown, node=node, final=True)
        if is_behind and mistake == "lost":
            story.call("poll", 60, 65, value={"k1": 1}, result={}, node=node, final=True)
        known = {} if is_behind and mistake == "forgotten" else {"k1": 1}
        story.call("list_committed_offsets", 70, 75, value=["k1"], result=known, node=node, final=True)
    return story


@pytest.mark.parametrize(
    ("mistake", "why"),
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
def test_each_mistake_with_a_log_is_found_and_named(mistake, why):
    found = judge_check("kafka", logs(mistake).recording())
    assert (found.valid, found.why) == ("fail", why)
    assert found.evidence


def test_a_log_is_right_when_every_node_shows_all_of_it_in_the_end():
    assert judge_check("kafka", logs().recording()).valid == "pass"
    assert judge_check("kafka", logs("not read to the end").recording()).valid == "unknown"
