"""Placement of arrow labels in message diagrams."""

from chaosctl.reports.html.labels import placed


def test_labels_do_not_overlap():
    labels = list(placed([(100, 50, 200, 90, "accept"), (100, 50, 200, 91, "learn"), (100, 50, 200, 92, "commit")]))
    assert [label.text for label in labels] == ["accept", "learn", "commit"]
    assert not any(one.is_over(other) for one in labels for other in labels if one is not other)


def test_equal_neighbours_share_a_label():
    assert len(list(placed([(100, 50, 200, 90, "beat"), (101, 50, 201, 90, "beat")]))) == 1


def test_label_without_room_is_omitted():
    crowd = [(100.0, 50.0, 200.0, 90.0, f"word-{number}") for number in range(20)]
    labels = list(placed(crowd))
    assert 1 < len(labels) < 20
    assert not any(one.is_over(other) for one in labels for other in labels if one is not other)
