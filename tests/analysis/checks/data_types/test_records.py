"""Records: each rule allows what a correct service may do, and still fails the bug beside it.

`record_histories.py` explains the texts.
"""

import pytest

from chaosctl.analysis.metrics.consistency import checked_reads, lost_writes
from chaosctl.analysis.verdict.accepted_losses import apply_accepted_losses
from chaosctl.reports.details.limits import untested
from tests.analysis.checks.record_histories import records_run

REFUSES_DELETED = {"update_refuses_deleted": True}
EVENTUAL = {"promises": ("eventual",), "allows_stale_reads": True, "nodes": 2}


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        # The tombstone.
        ("create 1 id=5; delete 1; read 1 none", "pass"),
        ("create 1 id=5; delete 1 info; read 1 1; read 1 none", "pass"),
        ("create 1 id=5; read 1 none slow; delete 1", "pass"),
        ("create 1 id=5; read 1 none; delete 1", "fail"),
        ("create 1 id=5; delete 1 fail; read 1 none", "fail"),
        ("create 1 id=5; delete 1 info; read 1 none; read 1 1", "fail"),
        ("create 1 id=5; update 1 2 missing", "fail"),
        ("create 1 id=5; delete 1; update 1 2 missing; read 1 none", "pass"),
        # A request that a proxy may have repeated.
        ("create 1 id=5; delete 1 missing; read 1 none", "pass"),
        ("create 1 id=5; delete 1 missing; read 1 1", "fail"),
        ("create 1 id=5; read 1 none; delete 1 missing", "fail"),
        ("create 1 id=5; update 1 2 missing slow; delete 1 info; read 1 2; read 1 none", "pass"),
        # An ID that is used again.
        ("create 1 id=5; delete 1; create 2 id=5; read 1 2; read 2 2", "pass"),
        ("create 1 id=5; delete 1; create 2 info; read 1 2", "pass"),
        ("create 1 id=5; create 2 id=6; read 1 2", "fail"),
        ("create 1 id=5; delete 1; create 2 id=5; read 2 1", "fail"),
        # An update that races with the delete.
        ("create 1 id=5; delete 1; update 1 2; read 1 none", "pass"),
        ("create 1 id=5; update 1 2; read 1 1; delete 1", "fail"),
        # Attempts.
        ("create 1 id=5; update 1 2 info; update 1 2 fail; read 1 2", "pass"),
        ("create 1 id=5; update 1 2 info; read 1 2; update 1 2", "pass"),
        ("create 1 id=5; update 1 2; update 1 3; update 1 2; read 1 3", "pass"),
        ("create 1 id=5; create 1 fail; read 1 1", "pass"),
        ("create 1 id=5; update 1 2; update 1 3; update 1 2; read 1 2", "fail"),
        ("create 1 id=5; update 1 2 fail; update 1 2 fail; read 1 2", "fail"),
        ("create 1 id=5; update 1 2; update 1 2 fail; read 1 1", "fail"),
        # An update that may have reached the next record with the ID.
        ("create 1 id=5; update 1 2 info; delete 1; create 3 id=5; read 3 2; create 4 id=6; read 4 4", "pass"),
        ("create 1 id=5; update 1 2 info; delete 1; create 3 id=5; create 4 id=6; read 4 none", "fail"),
        ("create 1 id=5; update 1 2; delete 1; create 3 id=5; read 3 2", "fail"),
    ],
)
def test_each_record_is_a_linearizable_register(history, verdict):
    assert records_run(history).check("linearizable").result == verdict


@pytest.mark.parametrize(
    ("history", "lost", "stale"),
    [
        ("create 1 id=5; delete 1; read 1 none; final 1 none", 0, 0),
        ("create 1 id=5; read 1 none; final 1 1", 0, 1),
        ("create 1 id=5; create 1 id=5; crash; final 1 none", 1, 0),
        ("create 1 id=5; update 1 2; update 1 2; crash; read 1 1; final 1 1", 1, 1),
        ("create 1 id=5; update 1 2 info; final 1 1", 0, 0),
        ("create 1 id=5; delete 1; crash; final 1 1", 1, 0),
        ("create 1 id=5; crash; read 1 1; delete 1 missing; final 1 none", 0, 0),
        ("create 1 id=5; delete 1 missing; crash; final 1 1", 1, 0),
    ],
)
def test_lost_writes_and_stale_reads_are_counted(history, lost, stale):
    run = records_run(history)
    assert lost_writes(run.recording()).lost_count == lost
    assert sum(read.is_stale for read in checked_reads(run.recording())) == stale
    assert run.check("durability").result == ("fail" if lost else "pass")


@pytest.mark.parametrize(
    ("history", "settings", "verdict"),
    [
        ("create 1 id=5; delete 1; read 1 none", {}, "pass"),
        ("create 1 id=5; delete 1; read 1 1; final 1 none", {}, "fail"),
        ("create 1 id=5; delete 1 slow; read 1 1; read 1 none", {}, "pass"),
        ("create 1 id=5; delete 1; create 2 id=5; read 1 2", {}, "pass"),
        ("create 1 id=5; delete 1 info; read 1 1", {}, "unknown"),
        ("create 1 id=5; delete 1; create 2 id=6; delete 2 missing; crash; final 1 none; final 2 2", {}, "fail"),
        ("create 1 id=5; delete 1; create 2 id=6; delete 2 missing at=n2; final 1 none; final 2 2", EVENTUAL, "pass"),
        ("create 1 id=5; read 1 1; delete 1", {}, "unknown"),
        ("create 1 id=5; delete 1 slow; update 1 2; read 1 2", {}, "pass"),  # An upsert.
        ("create 1 id=5; delete 1 slow; update 1 2; read 1 2", {"options": REFUSES_DELETED}, "fail"),
        ("create 1 id=5; delete 1; read 1 1 at=n2; final 1 none; final 1 none at=n2", EVENTUAL, "pass"),
        ("create 1 id=5 at=n2; delete 1; final 1 1; final 1 1 at=n2", EVENTUAL, "fail"),
        ("create 1 id=5; update 1 2 at=n2; delete 1; final 1 2; final 1 2 at=n2", EVENTUAL, "pass"),
        ("create 1 id=5; update 1 2 at=n2; read 1 2; delete 1; final 1 2; final 1 2 at=n2", EVENTUAL, "fail"),
    ],
)
def test_a_deleted_record_stays_deleted(history, settings, verdict):
    assert records_run(history, **settings).check("no-resurrection").result == verdict


REUSE = "create 7 id=9; delete 7; create 8 id=9; read 7 8"
RACE = "create 1 id=5; delete 1 slow; update 1 2"
LATE = "create 1 id=5; update 1 2 info; delete 1"


@pytest.mark.parametrize(
    ("history", "verdict", "unjudged_count"),
    [
        (f"{RACE}; final 1 2", "fail", 0),  # Only another ID was used again.
        (f"{RACE}; read 1 2; create 3 id=5; final 1 3; final 3 3", "fail", 0),
        (f"{RACE} slow; create 3 id=5; final 1 2; final 3 2", "pass", 2),
        (f"{LATE}; create 3 id=5; final 1 2; final 3 2", "pass", 2),
        (f"{LATE}; create 3 id=5; final 1 3; final 3 3", "pass", 0),
        (f"{LATE}; read 1 2; create 3 id=5; final 1 3; final 3 3", "fail", 0),
        (f"{LATE}; create 3 id=5; delete 3; final 1 2; final 3 2", "fail", 0),
        (f"{LATE}; create 3 id=5; crash; final 1 1; final 3 1", "fail", 0),
        # An indeterminate create may have got the ID.
        (f"create 3 info; {RACE}; final 1 2", "pass", 1),
        (f"create 3 fail; {RACE}; final 1 2", "fail", 0),
        (f"{RACE}; create 3 info; final 1 2", "fail", 0),
        (f"create 3 info; {RACE}; final 1 2; list 2 3 8", "fail", 0),
        (f"create 3 info; {RACE}; create 4 id=6; delete 4 slow; update 4 5; final 1 2; final 4 5", "fail", 1),
    ],
)
def test_a_late_update_is_excused_only_if_its_own_id_may_have_gone_to_another(history, verdict, unjudged_count):
    run = records_run(f"{REUSE}; {history}", options=REFUSES_DELETED)
    assert run.check("no-resurrection").result == verdict
    assert run.check("unique-ids").counts.get("unjudged_records", 0) == unjudged_count
    counted = [int(note.split()[0]) for note in untested(run.recording()) if note[0].isdigit()]
    assert sum(counted) == unjudged_count


@pytest.mark.parametrize(
    ("between", "verdict"),
    [
        ("update 1 2 at=n2; delete 1; read 1 none", "pass"),
        ("update 1 2 at=n2; delete 1; read 1 none; read 1 2", "pass"),
        ("update 1 2 fail; update 1 2 at=n2; delete 1", "pass"),
        ("update 1 2; delete 1", "fail"),
        # n2 has had both, and the delete has won. Only a crash can have made it forget the update instead.
        ("update 1 2 at=n2; read 1 2 at=n2; delete 1; read 1 none at=n2; crash", "fail"),
        ("update 1 2 at=n2; delete 1; read 1 2 at=n2; read 1 none at=n2", "fail"),
        ("update 1 2 at=n2; read 1 2 at=n2; delete 1; crash; read 1 none at=n2", "pass"),
    ],
)
def test_only_a_concurrent_update_may_win_against_a_delete(between, verdict):
    history = f"create 1 id=5; {between}; final 1 2; final 1 2 at=n2"
    assert records_run(history, **EVENTUAL).check("no-resurrection").result == verdict
    without_promise = records_run(history, **EVENTUAL | {"promises": ()})
    assert without_promise.check("durability").result == "fail"


@pytest.mark.parametrize(
    ("reads", "counted_as_stale"),
    [
        ("read 1 1; read 1 none", True),
        ("read 1 none; read 1 1", False),
        ("crash; read 1 1", False),
        ("final 1 1", False),
    ],
)
def test_a_delete_that_was_only_late_is_no_loss(reads, counted_as_stale):
    (damage,) = records_run(f"create 1 id=5; delete 1; {reads}").check("no-resurrection").damage
    assert ("stale-reads" in damage.counted_as) == counted_as_stale


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        ("create 1 id=5; read 1 none at=n2; update 1 2; final 1 2; final 1 2 at=n2", "pass"),
        ("create 1 id=5; delete 1; read 1 1 at=n2; final 1 none; final 1 none at=n2", "pass"),
        ("create 1 id=5; delete 1; create 2 id=5; read 2 1 at=n2; final 2 2; final 2 2 at=n2", "pass"),
        ("create 1 id=5; update 1 2; update 1 3 at=n2; final 1 2; final 1 2 at=n2", "pass"),
        ("create 1 id=5; read 1 1; final 1 none; final 1 none at=n2", "fail"),
        ("create 1 id=5; delete 1; final 1 none; final 1 1 at=n2", "fail"),
        ("create 1 id=5; update 1 2 at=n2; final 1 1; final 1 1 at=n2", "fail"),  # No create wins against an update.
    ],
)
def test_eventually_consistent_records_converge(history, verdict):
    run = records_run(history, **EVENTUAL)
    assert run.check("eventual-consistency").result == verdict
    assert run.check("durability").result == verdict


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        ("create 1 id=5; create 2 id=6", "pass"),
        ("create 1 id=5; create 1 id=5; create 2 id=a", "pass"),
        ("create 1 id=5; delete 1; create 2 id=5", "pass"),
        ("create 1 id=5; delete 1 missing; create 2 id=5", "pass"),
        ("create 1 id=5; create 2 id=5 slow; delete 1 info", "pass"),
        ("create 1 id=5; create 2 id=5; delete 1", "fail"),
        ("create 1 id=5; delete 1 fail; create 2 id=5", "fail"),
        ("create 1 id=5; delete 1; create 2 id=5; create 3 id=5", "fail"),
        ("create 1 id=5; create 2 info", "unknown"),
    ],
)
def test_two_records_never_share_an_id(history, verdict):
    assert records_run(history).check("unique-ids").result == verdict


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        ("create 1 id=5; create 1 id=5", "pass"),
        ("create 1 id=5; create 1 fail", "pass"),
        ("create 1 info; create 1 id=5", "pass"),
        ("create 1 id=5; crash; create 1 id=6", "fail"),
        ("create 1 id=5 slow; create 1 id=6", "fail"),
        ("create 1 id=5; create 2 id=6", "unknown"),
        ("create 1 id=5; create 1 id=6 slow; delete 1", "unknown"),
        ("create 1 id=5; update 1 2; update 1 3; update 1 2; read 1 3", "pass"),
        ("create 1 id=5; update 1 2 info; update 1 3; update 1 2; read 1 2", "pass"),
        ("create 1 id=5; update 1 2; update 1 3; update 1 2; read 1 2", "fail"),
        ("create 1 id=5; update 1 2; update 1 3; crash; read 1 3; update 1 2; read 1 2", "fail"),
    ],
)
def test_a_repeated_write_has_no_second_effect(history, verdict):
    assert records_run(history).check("at-most-once").result == verdict


@pytest.mark.parametrize(
    ("history", "verdict"),
    [
        ("create 1 id=5; update 1 2; create 3 id=6; delete 3; final 1 2; final 3 none; list 2", "pass"),
        ("create 1 id=5; final 1 1; list 1 99 99", "pass"),
        ("create 1 id=5; create 2 info; final 1 1; list 2 1", "pass"),
        ("create 1 id=5; delete 1; create 2 id=5; final 1 2; final 2 2; list 2", "pass"),
        ("create 1 id=5; create 2 id=5; final 1 2; final 2 2; list 2", "pass"),  # That is for `unique-ids`.
        ("create 1 id=5; create 2 fail; final 1 1; list 2 1", "fail"),
        ("create 1 id=5; final 1 1; list", "fail"),
        ("create 1 id=5; final 1 1; list 1 1", "fail"),
        ("create 1 id=5; update 1 2; final 1 2; list 1", "fail"),
        ("create 1 id=5; delete 1; final 1 none; list 1", "fail"),
        ("create 1 id=5; final 1 1; list 1 info", "unknown"),
        ("create 1 id=5; final 1 1 info; list", "unknown"),
    ],
)
def test_the_final_list_has_what_the_reads_find(history, verdict):
    assert records_run(history).check("list-matches-reads").result == verdict


TWINS = "create 1 id=5 slow; create 1 id=5"


@pytest.mark.parametrize(
    ("history", "failed"),
    [
        (f"{TWINS}; final 1 1; list 1", []),
        (f"{TWINS}; final 1 1; list 1 1", ["at-most-once"]),
        ("create 1 info; create 1 id=5; update 1 2; final 1 2; list 1 2", ["at-most-once"]),
        ("create 1 info; create 1 info; create 2 id=6; final 2 2; list 1 1 2", ["at-most-once"]),
        ("create 1 id=5 slow; create 1 id=6; delete 1; final 1 none; list 1", ["at-most-once"]),
        (f"{TWINS}; create 2 id=7; create 2 id=7; delete 2; final 1 1; final 2 none; list 1 1 2", ["at-most-once"]),
        # A list that repeats records, or keeps deleted ones.
        (f"{TWINS}; create 2 id=6; final 1 1; final 2 2; list 1 1 2 2", ["list-matches-reads"]),
        (f"{TWINS}; update 1 2; final 1 2; list 2 2", ["list-matches-reads"]),
        (f"{TWINS}; delete 1; final 1 none; list 1", ["list-matches-reads"]),
        (f"{TWINS}; midlist 1 1; final 1 1; list 1", []),
        (f"{TWINS}; midlist 1 1", ["at-most-once"]),
        (f"{TWINS}; create 2 id=6 slow; midlist 1 1", []),
        # Both bugs at once.
        (f"{TWINS}; update 1 2; final 1 2; list 1 1", ["at-most-once", "list-matches-reads"]),
    ],
)
def test_two_records_for_one_create_fail_at_most_once_and_not_the_list(history, failed):
    run = records_run(history)
    assert [name for name in ("at-most-once", "list-matches-reads") if run.check(name).result == "fail"] == failed


@pytest.mark.parametrize(("recovery_timeout_s", "verdict"), [(60, "unknown"), (10, "fail")])
def test_a_list_may_lag_for_as_long_as_a_recovery_may_take(recovery_timeout_s, verdict):
    """The list comes 15 s after the update."""
    settings = {"recovery_timeout_ns": recovery_timeout_s * 10**9}
    history = "create 1 id=5; update 1 2; final 1 2; list 1"
    assert records_run(history, **settings).check("list-matches-reads").result == verdict
    assert records_run(f"{history}; list 2", **settings).check("list-matches-reads").result == "pass"


@pytest.mark.parametrize("check", ["linearizable", "durability", "no-resurrection", "list-matches-reads"])
def test_findings_name_a_record_by_its_id(check):
    history = "create 7001 id=abc; update 7001 8; delete 7001; crash; read 7001 8; final 7001 8; list"
    result = records_run(history).check(check)
    told = " ".join([result.why, *(piece.text for piece in result.evidence)])
    assert result.result == "fail"
    assert "abc" in told
    assert "7001" not in told


@pytest.mark.parametrize(("other_read", "still_failing"), [("read 3 3", set()), ("read 3 none", {"linearizable"})])
def test_an_accepted_loss_excuses_the_id_that_it_frees(other_read, still_failing):
    history = (
        f"create 1 id=5; crash; create 2 id=5; create 3 id=6; {other_read}; final 1 2; final 2 2; final 3 3; list 2 3"
    )
    run = records_run(history, accepted_lost_writes=1)
    checks = {name: run.check(name) for name in ("durability", "linearizable", "unique-ids", "list-matches-reads")}
    judged = apply_accepted_losses(run.recording(), checks, must_fail=())
    assert {name for name, check in judged.checks.items() if check.result != "pass"} == still_failing


@pytest.mark.parametrize(
    ("history", "is_waived"),
    [
        ("delete 1; crash; final 1 1; final 3 3", True),
        # Record 3 is the one lost write. The delete of 1 is none, because an update has revived its record.
        ("update 3 4; delete 1 slow; update 1 2; crash; final 1 2; final 3 3", False),
        ("update 3 4; delete 1; crash; read 1 1; final 1 none; final 3 3", False),
        ("delete 1; create 2 id=5; crash; read 1 1; final 1 none; final 2 none; final 3 3", False),
    ],
)
def test_a_threshold_excuses_only_the_deletes_that_it_counts(history, is_waived):
    run = records_run(f"create 1 id=5; create 3 id=6; {history}", options=REFUSES_DELETED, accepted_lost_writes=1)
    checks = {name: run.check(name) for name in ("durability", "no-resurrection")}
    judged = apply_accepted_losses(run.recording(), checks, must_fail=())
    assert lost_writes(run.recording()).lost_count == 1
    assert "durability" in judged.waived
    assert ("no-resurrection" in judged.waived) == is_waived
    assert is_waived or judged.checks["no-resurrection"].result == "fail"
