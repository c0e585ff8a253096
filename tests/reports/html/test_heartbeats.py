"""Which recurring messages the reader of a page can hide as heartbeats."""

import base64
import gzip
import json

import msgspec
import pytest

from chaosctl.reports.html.sequence import figure_of_run
from tests.analysis.metrics.run_builder import RunBuilder

ROUNDS = 20


@pytest.mark.parametrize(
    ("usual", "in_round_10", "shown_rounds"),
    [
        ({"entries": []}, {"entries": [7]}, [10]),
        ({"view": [1, "n1"], "entries": {}}, {"view": [1, "n1"], "entries": {"k": 7}}, [0, 10]),
        ({"value": 1}, {"value": 2}, [0, 10, 11]),
    ],
)
def test_a_message_that_brings_data_and_its_response_are_no_heartbeats(store, usual, in_round_10, shown_rounds):
    builder = RunBuilder(records_causes=True).call(0, 5).fault(995, 996, targets=["n3"])
    for number in range(ROUNDS):
        body = msgspec.Raw(json.dumps(in_round_10 if number == 10 else usual).encode())
        at_ms, request, response = 100 * number, 2 * number + 1, 2 * number + 2
        builder.message(at_ms, "n1", "n2", id=request, type="sync", msg_id=request, body=body)
        builder.message(at_ms + 1, "n1", "n2", "delivered", id=request)
        builder.message(at_ms + 1, "n2", "n1", id=response, type="synced", in_reply_to=request, body=msgspec.Raw(b"{}"))
        builder.message(at_ms + 2, "n2", "n1", "delivered", id=response)

    log = json.loads(gzip.decompress(base64.b64decode(figure_of_run(store(builder), [], []).log)))
    arrows = [row for row in log["rows"] if row["text"].startswith("sync")]
    assert len(arrows) == 2 * ROUNDS
    shown = [row["time_ns"] // 100_000_000 for row in arrows if not row.get("is_periodic")]
    assert shown == sorted(2 * shown_rounds)
