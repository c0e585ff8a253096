"""The file that counts how often a node has reached each crash point."""

from chaosctl.runtimes.node_process import Counters


def test_the_latest_counts_are_read_back(tmp_path):
    counters = Counters(tmp_path / "points")
    for name, count in (("voter.decision:pre", 1), ("voter.sync:post", 7), ("voter.decision:pre", 12)):
        counters.write(name, count)
    assert Counters(tmp_path / "points").read() == {"voter.decision:pre": 12, "voter.sync:post": 7}


def test_counts_continue_after_a_restart(tmp_path):
    Counters(tmp_path / "points").write("a.b:pre", 1)
    again = Counters(tmp_path / "points")
    again.write("a.c:pre", 1)
    again.write("a.b:pre", 2)
    assert Counters(tmp_path / "points").read() == {"a.b:pre": 2, "a.c:pre": 1}
