"""A 429 of the load is excused only as far as chaosctl's own requests can explain it."""

from random import Random

import pytest

from chaosctl.recording.rate_limits import find_crowded_out
from chaosctl.recording.records import Operation
from chaosctl.support.units import NS_PER_S, to_ns

LIMIT = 50


def row(index, time_s, node="n1"):
    return Operation(index=index, time=to_ns(time_s), process=0, type="fail", f="read", node=node, retry_after=NS_PER_S)


def rejected_by_limiter(times_s, is_sliding):
    """Return the times at which a limiter rejects, whose window is the last second or the current one."""
    accepted_s, rejected_s = [], set()
    for time_s in sorted(times_s):
        since_s = time_s - 1 if is_sliding else int(time_s)
        if sum(each >= since_s for each in accepted_s[-LIMIT:]) < LIMIT:
            accepted_s.append(time_s)
        else:
            rejected_s.add(time_s)
    return rejected_s


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("is_sliding", [False, True])
@pytest.mark.parametrize("rate", [20, 45, 80])
def test_what_still_counts_is_what_the_load_would_have_lost_alone(rate, is_sliding):
    for seed in range(5):
        random = Random(seed)
        load_s = [(number + 0.5) / rate for number in range(4 * rate)]
        start_s = random.uniform(0, 2)
        own_s = [start_s + random.random() / 10 for _ in range(100)]
        rejected_s = rejected_by_limiter(load_s + own_s, is_sliding)
        limited = [row(index, time_s) for index, time_s in enumerate(load_s) if time_s in rejected_s]
        accepted = [row(-1 - index, time_s) for index, time_s in enumerate(own_s) if time_s not in rejected_s]

        counted = len(limited) - len(find_crowded_out(limited, accepted, []))

        lost_alone = len(rejected_by_limiter(load_s, is_sliding))
        assert counted >= lost_alone if lost_alone else counted == 0


@pytest.mark.parametrize(
    ("own_s", "own_node", "faults_s", "is_excused"),
    [(1.5, "n1", [], True), (0.5, "n1", [], False), (1.5, "n2", [], False), (1.5, "n1", [1.8], False)],
)
def test_only_a_recent_request_to_that_node_since_the_last_fault_explains_a_429(own_s, own_node, faults_s, is_excused):
    found = find_crowded_out([row(1, 2)], [row(0, own_s, own_node)], list(map(to_ns, faults_s)))
    assert bool(found) == is_excused
