"""`PointCounters` is the file in which a node process counts its passes of each named point, such as "a.b:pre".

A fault may wait for the third pass, so the counts must survive a crash. A second object on the same file stands for a
restart.
"""

from chaosctl.runner.runtimes.node_process import PointCounters


def test_the_latest_counts_are_read_back(tmp_path):
    counters = PointCounters(tmp_path / "points")
    for name, count in (("voter.decision:pre", 1), ("voter.sync:post", 7), ("voter.decision:pre", 12)):
        counters.write(name, count)
    assert PointCounters(tmp_path / "points").read() == {"voter.decision:pre": 12, "voter.sync:post": 7}


def test_counts_continue_after_a_restart(tmp_path):
    PointCounters(tmp_path / "points").write("a.b:pre", 1)
    after_restart = PointCounters(tmp_path / "points")
    after_restart.write("a.c:pre", 1)
    after_restart.write("a.b:pre", 2)
    assert PointCounters(tmp_path / "points").read() == {"a.b:pre": 2, "a.c:pre": 1}
