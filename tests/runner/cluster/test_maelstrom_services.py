"""The consistency guarantees of Maelstrom's services: lin-kv, seq-kv, lww-kv and lin-tso.

The three key-value stores are linearizable, sequentially consistent and last-writer-wins. lin-tso hands out
increasing timestamps. "cas" is compare-and-set.
"""

from random import Random

import pytest

from chaosctl.node.messages import ErrorCode
from chaosctl.runner.cluster.maelstrom_services import KEPT_STATES, create_services


@pytest.fixture
def call():
    """Return a function that sends a request, and returns the reply's error code, value, timestamp or type."""
    random = Random(7)
    by_name = create_services(lambda: random)

    def request(service, kind, src="n1", **fields):
        body = {name.rstrip("_"): value for name, value in fields.items()}  # `from` is a keyword.
        reply = by_name[service].answer(src, {"type": kind, **body})
        return next(reply[field] for field in ("code", "value", "ts", "type") if field in reply)

    return request


@pytest.mark.parametrize("service", ["lin-kv", "seq-kv"])
def test_key_value_store_reads_writes_and_swaps(call, service):
    assert call(service, "read", key=1) == ErrorCode.KEY_DOES_NOT_EXIST
    assert call(service, "cas", key=1, from_=0, to=1) == ErrorCode.KEY_DOES_NOT_EXIST
    assert call(service, "cas", key=1, from_=0, to=1, create_if_not_exists=True) == "cas_ok"
    assert call(service, "cas", key=1, from_=0, to=2) == ErrorCode.PRECONDITION_FAILED
    assert call(service, "cas", key=1, from_=True, to=2) == ErrorCode.PRECONDITION_FAILED
    assert call(service, "write", key="1", value=[3]) == "write_ok"
    assert (call(service, "read", key=1), call(service, "read", key="1")) == (1, [3])


def test_seq_kv_has_read_your_writes_and_bounded_staleness(call):
    for value in range(200):
        call("seq-kv", "write", key="x", value=value, src="n1")
        assert call("seq-kv", "read", key="x", src="n1") == value
        read = call("seq-kv", "read", key="x", src=f"n{value + 2}")  # A new client may get the oldest state.
        assert read == ErrorCode.KEY_DOES_NOT_EXIST or value - KEPT_STATES < read <= value


def test_seq_kv_reads_are_monotonic(call):
    seen = -1
    for value in range(100):
        call("seq-kv", "write", key="x", value=value, src="n1")
        read = call("seq-kv", "read", key="x", src="n2")
        if read != ErrorCode.KEY_DOES_NOT_EXIST or seen >= 0:
            assert read >= seen
            seen = read
    assert seen < 99  # Without stale reads, monotonicity would be trivial.


def test_lww_kv_loses_acknowledged_writes(call):
    reads = []
    for value in range(100):
        call("lww-kv", "write", key="x", value=value)
        reads.append(call("lww-kv", "read", key="x"))
    assert reads != list(range(100))


def test_lin_tso_counts(call):
    assert [call("lin-tso", "ts") for _ in range(3)] == [0, 1, 2]


@pytest.mark.parametrize("service", ["lin-kv", "seq-kv", "lww-kv", "lin-tso"])
def test_an_unknown_request_is_not_supported(call, service):
    assert call(service, "drop", key=1) == ErrorCode.NOT_SUPPORTED


@pytest.mark.parametrize("service", ["lin-kv", "seq-kv"])
def test_missing_field_is_null_as_in_maelstrom(call, service):
    call(service, "cas", key=1, to=5, create_if_not_exists=True)
    assert call(service, "cas", key=1, to=6) == ErrorCode.PRECONDITION_FAILED
    call(service, "write", key=1)
    call(service, "cas", key=1, to=7)
    assert call(service, "read", key=1) == 7
