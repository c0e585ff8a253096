"""Diagrams and steps have the times and the order of the recording."""

from itertools import combinations

import pytest

from chaosctl.analysis.facts.run.row_order import rows_by_time, rows_in_order
from chaosctl.reports.html.log_steps import steps_of_rows
from chaosctl.reports.screen.steps import steps_of
from chaosctl.reports.sequence.arrows import IGNORED
from chaosctl.reports.sequence.of_run import diagram_of
from chaosctl.reports.sequence.steps import Arrow, actors_of
from chaosctl.reports.wording.formatting import time_text
from tests.reports.run_files import BUILT_IN, Files
from tests.reports.sequence.rows import assert_has_rows, rows_as_text


def acted_ns(step):
    """Return when each lifeline took this step. A row may join the steps of several."""
    return dict.fromkeys(actors_of(step), step.time_ns) | dict(step.joined_ns)


@pytest.mark.conformance
@pytest.mark.parametrize("name", BUILT_IN)
def test_rows_and_steps_are_in_the_recorded_order(shipped):
    nodes = shipped.recording.info.nodes
    sent = [row for row in Files(shipped.folder).rows("messages.jsonl.gz") if row["status"] == "sent"]
    responses_sent = {(row["process"], row["time"]) for row in sent if row["dest"] not in nodes}
    steps = [row.step for row in diagram_of(shipped).rows() if not row.is_fold]

    for step in steps:
        if isinstance(step, Arrow) and step.is_answer and step.receivers[0] not in nodes:
            assert (step.senders[0], step.time_ns) in responses_sent, step
    for above, below in combinations(steps, 2):
        assert above.time_ns <= below.time_ns
        # Nothing that a node did, and no message to it, stands above an earlier step of that node.
        for node in set(above.lifelines) & set(actors_of(below)) & set(nodes):
            latest_ns = acted_ns(above).get(node, max(acted_ns(above).values()))
            assert latest_ns <= acted_ns(below)[node], (above, below)

    recorded = {time_text(row.time) for row in rows_by_time(shipped.recording)}
    times = [line.when for line in steps_of(shipped) if line.when.endswith(" s")]
    assert set(times) <= recorded
    assert times == sorted(times, key=lambda time: float(time.removesuffix(" s")))


@pytest.mark.thorough
def test_a_leader_that_needs_no_quorum_responds_above_the_acknowledgement(simulated):
    lines = rows_as_text(simulated("split-brain/no-quorum"))
    assert_has_rows(lines, ["client>n5 withdraw", "n5>client ok", "n3>n5 append ok"])


@pytest.mark.thorough
def test_the_second_response_to_a_duplicate_request_is_not_drawn_as_lost(simulated):
    recording = simulated("""
    name = "duplicate"
    duration = "600ms"
    system = { pattern = "orders", broken = "not-idempotent" }
    workload.script = [{ at = "400ms", node = "n1", f = "order", value = 0 }]
    faults = [{ kind = "duplicate", from = "clients", at = "350ms", duration = "200ms" }]
    """).recording
    arrows = [step for step in steps_of_rows(recording, list(rows_in_order(recording))) if isinstance(step, Arrow)]
    assert [arrow.receivers for arrow in arrows if arrow.remark == IGNORED] == [("client",)]
    assert not any(arrow.lost for arrow in arrows)
