"""What each promise of a service allows, and what it still forbids.

`store` explains the notation of reads and writes, which all use one key. `Story`, in `stories.py`, builds the
recordings.
"""

import pytest

from chaosctl.verdict.decide import judge_check
from tests.checkers.stories import Story


def store(text):
    """Parse `w1 r1 r R1`: a write, a read, a miss, a final read. `@n2` names the node, and `?` means no answer."""
    story = Story()
    for word in text.split():
        operation, _, node = word.partition("@")
        number = int(operation[1]) if operation[1:] else None
        is_write = word.startswith("w")
        story.then(
            "write" if is_write else "read",
            is_answered="?" not in word,
            value=[0, number if is_write else None],
            result=[0, number],
            node=node or "n1",
            final=word[0] == "R",
        )
    return story.recording()


@pytest.mark.parametrize(
    ("text", "cache", "eventual"),
    [
        ("w1 w2 r2 R2", "pass", "pass"),
        ("w1 r1 R", "pass", "fail"),
        ("w1 w2 r1 R2", "fail", "pass"),
        ("w1 w2 R1", "fail", "fail"),
        ("w1 w2@n2 R1 R1@n2", "fail", "pass"),
        ("w1 w2@n2 R1 R2@n2", "fail", "fail"),
        ("w1? w2 R1", "pass", "pass"),
        ("w1 r7 R1", "fail", "fail"),
    ],
)
def test_a_cache_may_forget_and_an_eventual_store_may_lag(text, cache, eventual):
    assert [judge_check(name, store(text)).valid for name in ("cache-reads", "eventual-reads")] == [cache, eventual]


@pytest.mark.parametrize(
    ("text", "valid"),
    [
        ("+1 =1 +2 =3", "pass"),
        ("+1 +2 =1 =3", "fail"),
        ("+1 +4? =1 =5", "pass"),
        ("+1 +4? =5 =1", "fail"),
        ("+4? =4 +2 =4", "fail"),
    ],
)
def test_indeterminate_adds_do_not_hide_a_lost_one(text, valid):
    """`+1` adds 1, `+4?` is an add without an answer, and `=3` reads 3."""
    story = Story()
    for word in text.split():
        number = int(word.strip("+=?"))
        if word.startswith("+"):
            story.then("add", is_answered="?" not in word, value=number, result=number)
        else:
            story.then("read", result=number)
    assert story.check("counter-current").valid == valid
