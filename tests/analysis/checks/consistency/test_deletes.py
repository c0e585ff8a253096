"""Key-value stores and single sets that delete, and sets whose reads may be only a first page."""

from random import Random

import pytest

from chaosctl.analysis.metrics.consistency import lost_writes
from chaosctl.recording.semantics import Semantics
from tests.analysis.checks.record_histories import FINAL_READS_MS, records_run
from tests.analysis.checks.recording_builder import RecordingBuilder

STORE = Semantics("register", {"get": "read", "put": "write", "drop": "delete"})
SET = Semantics.with_usual_names("set", is_keyed=False)
HTTP = {"has_http_operations": True}


def store_run(text: str, **info_fields) -> RecordingBuilder:
    """Parse consecutive operations on one key, such as "put 7; drop info; get 7 @n2; final". A bare read is a miss."""
    run = RecordingBuilder(semantics=STORE, nodes=2, **info_fields)
    for number, clause in enumerate(text.split(";")):
        f, *words = clause.split()
        value = next((int(word) for word in words if word.isdigit()), None)
        node = next((word[1:] for word in words if word.startswith("@")), "n1")
        outcome = "info" if "info" in words else "ok"
        if "missing" in words:
            outcome = "fail:key-does-not-exist"
        is_final = f == "final"
        begin_ms = 20 * number + FINAL_READS_MS * is_final
        row = {"value": [1, value if f == "put" else None], "result": [1, value], "node": node, "final": is_final}
        run.call("get" if is_final else f, begin_ms, begin_ms + 10, outcome, **row)
    return run


@pytest.mark.parametrize(
    ("history", "linearizable", "no_resurrection", "lost"),
    [
        ("put 7; drop; get; final", "pass", "pass", 0),
        ("put 7; drop; put 8; get 8; drop; final", "pass", "pass", 0),
        ("put 7; drop; put 7; final 7", "pass", "unknown", 0),
        ("put 7 info; drop; final 7", "pass", "unknown", 0),
        ("put 7; drop info; final 7", "pass", "unknown", 0),
        ("put 7; drop; drop missing; final", "pass", "pass", 0),
        ("put 7; drop; final 7", "fail", "fail", 1),
        ("put 7 info; get 7; drop; final 7", "fail", "fail", 0),
        ("put 7; drop missing; final", "fail", "unknown", 1),
    ],
)
def test_a_delete_is_a_write_of_nothing(history, linearizable, no_resurrection, lost):
    run = store_run(history)
    assert run.check("linearizable").result == linearizable
    assert run.check("no-resurrection").result == no_resurrection
    assert lost_writes(run.recording()).lost_count == lost


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize("data_type", ["register", "set"])
@pytest.mark.parametrize(
    ("error", "status", "settings", "allowed"),
    [
        ("key-does-not-exist", 0, {}, {"stays"}),
        ("key-does-not-exist", 0, HTTP, {"goes"}),
        ("key-does-not-exist", 0, HTTP | {"promises": ("eventual",)}, {"stays", "goes"}),
        ("precondition-failed", 404, HTTP, {"stays", "goes"}),
        ("precondition-failed", 409, HTTP, {"stays"}),
    ],
)
@pytest.mark.parametrize("end", ["stays", "goes"])
def test_an_http_delete_that_finds_nothing_may_have_deleted(data_type, error, status, settings, allowed, end):
    stays = end == "stays"
    rejection = {"outcome": f"fail:{error}", "status": status}
    if data_type == "set":
        run = RecordingBuilder(semantics=SET, nodes=1, **settings)
        run.then("add", value=7, result=7).then("remove", value=7, **rejection)
        run.call("read", FINAL_READS_MS, FINAL_READS_MS + 1, result=[7] if stays else [], final=True)
    else:
        run = RecordingBuilder(semantics=STORE, nodes=1, **settings)
        run.then("put", value=[1, 7], result=[1, 7]).then("drop", value=[1, None], **rejection)
        found = [1, 7 if stays else None]
        run.call("get", FINAL_READS_MS, FINAL_READS_MS + 1, value=[1, None], result=found, final=True)

    is_allowed = end in allowed
    assert lost_writes(run.recording()).lost_count == (0 if is_allowed else 1)
    assert (run.check("durability").result != "fail") == is_allowed
    if is_allowed:
        checks = ("linearizable", "set-full", "set-no-stale-reads") if data_type == "set" else ("eventual-consistency",)
        assert [name for name in checks if run.check(name).result == "fail"] == []


@pytest.mark.parametrize(
    ("error", "is_retried_put", "verdict"),
    [
        ("precondition-failed", True, "pass"),
        ("not-supported", True, "pass"),
        ("precondition-failed", False, "fail"),
        ("temporarily-unavailable", True, "fail"),
    ],
)
def test_a_rejected_update_may_show_only_if_a_proxy_may_have_repeated_it(error, is_retried_put, verdict):
    records = Semantics.with_usual_names("records", is_keyed=True)
    run = RecordingBuilder(semantics=records, nodes=1, retried_puts=("update",) if is_retried_put else ())
    run.then("create", value=[7, 7], result=[7, 7, 16]).then("update", f"fail:{error}", value=[7, 8])
    run.then("read", value=[7, None], result=[7, 8])
    assert run.check("linearizable").result == verdict


@pytest.mark.parametrize(("retried_puts", "verdict"), [(("create",), "pass"), (("update",), "fail"), ((), "fail")])
def test_a_rejected_create_may_be_listed_only_if_a_proxy_may_have_repeated_it(retried_puts, verdict):
    run = records_run("create 1 id=1; create 2 fail; final 1 1; list 1 2", retried_puts=retried_puts)
    assert run.check("list-matches-reads").result == verdict


def test_a_write_after_a_delete_can_be_lost():
    run = store_run("put 7; drop; put 8; final")
    assert run.check("linearizable").result == "fail"
    assert lost_writes(run.recording()).lost_count == 1


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        ("put 7; drop; get 7 @n2; final; final @n2", "pass"),
        ("put 7; drop; final 7; final 7 @n2", "fail"),
        ("put 7 @n2; get 7; drop; final 7; final 7 @n2", "fail"),
        ("put 7 @n2; drop; final 7; final 7 @n2", "unknown"),
    ],
)
def test_an_eventual_delete_covers_what_its_node_has_seen(history, verdict):
    assert store_run(history, promises=("eventual",)).check("no-resurrection").result == verdict


@pytest.mark.thorough
def test_a_correct_store_passes_however_its_deletes_overlap():
    for seed in range(300):
        random = Random(seed)
        run = RecordingBuilder(semantics=STORE, nodes=1)
        state = None
        for number in range(8):  # Each takes effect at its own instant, and overlaps those around it.
            f = random.choice(("get", "put", "drop"))
            outcome = random.choice(("ok", "ok", "info"))
            if f == "drop" and state is None and random.getrandbits(1):
                outcome = "fail:key-does-not-exist"
            if f != "get" and (outcome == "ok" or random.getrandbits(1)):
                state = number if f == "put" else None
            argument = [1, number if f == "put" else None]
            begin_ms, end_ms = 100 + 10 * number - random.uniform(0, 40), 100 + 10 * number + random.uniform(0, 40)
            run.call(f, begin_ms, end_ms, outcome, value=argument, result=[1, state] if f == "get" else argument)
        run.call("get", FINAL_READS_MS, FINAL_READS_MS + 1, value=[1, None], result=[1, state], final=True)
        for check in ("linearizable", "eventual-consistency", "no-resurrection", "durability"):
            assert run.check(check).result != "fail", (seed, check)


@pytest.mark.parametrize(
    ("removal", "final", "failed"),
    [
        ("ok", [2], set()),
        ("info", [2], set()),
        ("info", [1, 2], set()),
        ("ok", [1, 2], {"no-resurrection", "set-no-stale-reads", "durability"}),
        ("fail", [2], {"set-full", "set-no-stale-reads", "durability"}),
        ("ok", [], {"set-full", "set-no-stale-reads", "durability"}),
    ],
)
def test_a_single_set_may_remove(removal, final, failed):
    run = RecordingBuilder(semantics=SET, nodes=1)
    run.then("add", value=1, result=1).then("add", value=2, result=2).then("remove", removal, value=1, result=1)
    run.call("read", FINAL_READS_MS, FINAL_READS_MS + 1, result=final, final=True)
    checks = ("set-full", "set-no-stale-reads", "no-resurrection", "durability")
    assert {name for name in checks if run.check(name).result == "fail"} == failed


@pytest.mark.parametrize(("final", "verdict"), [(8, "pass"), (None, "fail"), (7, "fail")])
def test_a_cas_from_no_value_may_follow_a_delete(final, verdict):
    run = RecordingBuilder(semantics=Semantics.with_usual_names("register"))
    run.call("write", 0, 10, "ok", value=[1, 7], result=[1, 7])
    run.call("delete", 20, 30, "ok", value=[1, None], result=[1, None])
    run.call("cas", 40, 50, "ok", value=[1, [None, 8]], result=[1, [None, 8]])
    run.call("read", 60, 70, "ok", value=[1, None], result=[1, final])
    assert run.check("linearizable").result == verdict
