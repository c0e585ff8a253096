"""A passed check names the work that it has excused, because the end of the run found it in progress."""

import pytest

from tests.analysis.checks.recording_builder import RecordingBuilder

FINISHED = """
    @100 n1 prepared gid=t1 effects={"a0":-5}; n2 prepared gid=t1 effects={"a1":5}
    n1 committed gid=t1; n2 committed gid=t1
"""
HALF_DONE = '@end-10 n1 prepared gid=t2 effects={"a0":-5}; n2 prepared gid=t2 effects={"a1":5}; n1 committed gid=t2'


@pytest.mark.parametrize(
    ("check", "words"),
    [
        ("eventual-atomicity", "1 of 2 transfers"),
        ("atomic-commit", "except 1 transaction"),
        ("no-in-doubt-transactions", "except 1 transaction"),
    ],
)
def test_passed_check_counts_what_was_still_in_progress(check, words):
    excused = RecordingBuilder(FINISHED + HALF_DONE).check(check)
    complete = RecordingBuilder(FINISHED).check(check)
    assert excused.result == complete.result == "pass"
    assert words in excused.why
    assert words not in complete.why
