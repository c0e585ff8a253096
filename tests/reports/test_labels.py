"""Placement of arrow labels in message diagrams."""

from itertools import permutations

from chaosctl.reports.html.labels import LabelledArrow, place_labels


def arrow(text, *, shift_x=0, end_y=90):
    return LabelledArrow(x1=100 + shift_x, y1=50, x2=200 + shift_x, y2=end_y, text=text)


def any_overlap(labels):
    return any(first.overlaps(second) for first, second in permutations(labels, 2))


def test_labels_do_not_overlap():
    arrows = [arrow("accept", end_y=90), arrow("learn", end_y=91), arrow("commit", end_y=92)]
    labels = list(place_labels(arrows))
    assert [label.text for label in labels] == ["accept", "learn", "commit"]
    assert not any_overlap(labels)


def test_equal_neighbours_share_a_label():
    labels = place_labels([arrow("beat"), arrow("beat", shift_x=1)])
    assert [label.text for label in labels] == ["beat"]


def test_label_without_room_is_omitted():
    arrows = [arrow(f"word-{number}") for number in range(20)]
    labels = list(place_labels(arrows))
    assert 1 < len(labels) < len(arrows)
    assert not any_overlap(labels)
