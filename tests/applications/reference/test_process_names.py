"""A word that every restart changes is no difference, in any request. All other words stay compared."""

from dataclasses import replace

import msgspec
import pytest

from chaosctl.applications.oracle.judge import judge_trials
from chaosctl.applications.records.trials import ReferenceRun
from chaosctl.applications.records.warm_up import KnownRequest
from tests.applications.oracle.recordings import CANCEL, COMMIT, OK, PAY, app, changed, new


def rows(note):
    return [new("orders", note=note)]


def shop(paid, cancelled):
    """Return an instance whose two requests write these notes in the warm-up."""
    paying = app(rows(paid), others=[KnownRequest(name=CANCEL, messages=[COMMIT])])
    return paying.with_reference_runs([CANCEL], rows(cancelled))


def restarted(run, *notes):
    """Add a series of PAY, whose second restart comes after the first note."""
    series = [
        ReferenceRun(requests=[PAY], answers=[OK], changes=rows(note), begins_series=number == 0)
        for number, note in enumerate(notes)
    ]
    return replace(run, reference_runs=(*run.reference_runs, *series))


def told(run, other):
    names = judge_trials(other.recording(), ()).reference.process_names()
    return replace(run, warm_up=msgspec.structs.replace(run.warm_up, process_names=sorted(names)))


def passes(run, note, request):
    return run.fault(rows(note), request=request, reference_run_count=6).verdict() == "pass"


@pytest.mark.parametrize("notes", [(17, 42, 58, 99), ("w17", "w42", "w58", "w99")])
def test_a_name_that_one_request_has_proven_is_known_for_another(notes):
    usual, first, second, later = notes
    assert not passes(shop(usual, usual), later, CANCEL)
    assert passes(restarted(shop(usual, usual), first, second, second), later, CANCEL)


def test_other_values_in_that_column_stay_compared():
    run = restarted(shop("w17", "customer"), "w42", "w58", "w58")
    assert passes(run, "customer", CANCEL)
    assert not passes(run, "w99", CANCEL)


def test_another_instance_knows_its_own_names_and_still_compares_the_words_beside_them():
    first = restarted(shop("paid by w17", "void by w17"), "paid by w42", "paid by w58", "paid by w58")
    other = told(shop("paid by w3", "void by w3"), first)
    assert passes(other, "paid by w99", PAY)
    assert passes(other, "void by w99", CANCEL)
    assert not passes(other, "void by w99", PAY)
    assert not passes(other, "paid by w3", CANCEL)


@pytest.mark.parametrize(
    ("note", "is_right"), [("paid by w99", True), ("void by w99", False), ("paid by w99 twice", False), (None, False)]
)
def test_after_a_crash_an_update_may_replace_the_name_that_it_usually_writes_again(note, is_right):
    first = restarted(shop("paid by w17", ""), "paid by w42", "paid by w58", "paid by w58")
    shipping = app([changed("orders", state=("paid", "sent"))])
    update = [changed("orders", state=("paid", "sent"), note=("paid by w3", note))]
    assert shipping.fault(update).verdict() != "pass"
    assert (told(shipping, first).fault(update).verdict() == "pass") == is_right


@pytest.mark.parametrize(
    "notes",
    [(0, 0, 0), (11, 12, 13), (0, 10, 10), (10, 0, 0), (0, None, None), (11, 12)],
    ids=["lasting", "growing", "passing", "late", "emptied", "too few runs"],
)
def test_harm_is_no_name(notes):
    harmed = restarted(shop(10, 10), *notes)
    assert not passes(harmed, 5, CANCEL)
    assert not passes(told(shop(10, 10), harmed), 5, PAY)


@pytest.mark.parametrize(
    ("steps", "later", "is_right"),
    [
        ([(96, 100), (92, 96), (84, 88), (84, 88)], (70, 74), True),
        ([(96, 100), (92, 96), (84, 88), (84, 88)], (70, 78), False),
        ([(0, 17), (0, 42), (0, 58), (0, 58)], (0, 99), True),
    ],
    ids=["stock", "stock raised twice", "process ID"],
)
def test_a_number_that_drifts_between_restarts_is_a_name_only_if_its_step_changes(steps, later, is_right):
    usual, *after_restarts = ([changed("items", value=step)] for step in steps)
    run = app(usual)
    series = [
        ReferenceRun(requests=[PAY], answers=[OK], changes=changes, begins_series=number == 0)
        for number, changes in enumerate(after_restarts)
    ]
    run = replace(run, reference_runs=(*run.reference_runs, *series))
    verdict = run.fault([changed("items", value=later)], reference_run_count=6).verdict()
    assert (verdict == "pass") == is_right
