"""Commands take time and may fail. The schedule still keeps the order of the file, and never makes things worse."""

from itertools import permutations
from random import Random
from typing import NamedTuple

import pytest

from chaosctl.support.units import NS_PER_S
from tests.faults.fake_run import WORKLOAD_END_S, FakeRun

LONG_AFTER_S = 500
SEEDS = 200


class Drawn(NamedTuple):
    """A fault with the times that the file gives it, and those that its commands take."""

    table: dict
    begin_s: int
    end_s: int
    start_takes_s: int
    end_takes_s: int


def command(name, start="started:0", end="over:0", **keys):
    return {"kind": "command", "name": name, "start": [start], "end": end.split(), **keys}


def pause(name, **keys):
    return {"kind": "pause", "name": name, "target": "n1", **keys}


def draw_faults(random):
    """Return commands and pauses at whole seconds, so that many begin or end together. Some follow another one."""
    faults = []
    for number in range(random.randint(2, 6)):
        followed = random.choice([None, None, *(fault for fault in faults if fault.end_s < 12)])
        at_s = random.randint(0, 3 if followed else 12)
        duration_s = random.randint(1, 5)
        keys = {"at": f"{at_s}s", "duration": f"{duration_s}s"}
        if followed:
            keys["after"] = followed.table["name"]
            at_s += followed.end_s
        takes_s = (random.choice([0, 1, 4]), random.choice([0, 1, 7]))
        table = command(f"f{number}", f"started:{takes_s[0]}", f"over:{takes_s[1]}", **keys)
        if number and random.random() < 0.3:
            table, takes_s = pause(f"f{number}", **keys), (0, 0)
        faults.append(Drawn(table, at_s, at_s + duration_s, *takes_s))
    return faults


def may_be_in_force(run, fault):
    return tuple(run.row(phase, fault.table["name"]).time / NS_PER_S for phase in ("applied", "healed"))


def is_in_force(run, fault):
    applied_s, healed_s = may_be_in_force(run, fault)
    return applied_s + fault.start_takes_s, healed_s - fault.end_takes_s


def overlap(first, second):
    return min(first[1], second[1]) - max(first[0], second[0])


@pytest.mark.thorough
@pytest.mark.parametrize("late_s", [0, 0.004])
def test_faults_that_the_file_keeps_apart_stay_apart_and_the_others_overlap(late_s):
    slack_s = 20 * late_s
    for seed in range(SEEDS):
        faults = draw_faults(Random(seed))
        run = FakeRun(*(fault.table for fault in faults), late_s=late_s).at(LONG_AFTER_S)
        for first, second in permutations(faults, 2):
            in_file_s = overlap((first.begin_s, first.end_s), (second.begin_s, second.end_s))
            if first.end_s <= second.begin_s:
                assert may_be_in_force(run, first)[1] <= may_be_in_force(run, second)[0], seed
            elif in_file_s > 0:
                assert overlap(is_in_force(run, first), is_in_force(run, second)) >= in_file_s - slack_s, seed


@pytest.mark.thorough
def test_each_fault_is_in_force_for_its_duration_and_longer_only_for_an_overlap():
    for seed in range(SEEDS):
        faults = draw_faults(Random(seed))
        run = FakeRun(*(fault.table for fault in faults)).at(LONG_AFTER_S)
        for fault in faults:
            since_s, until_s = is_in_force(run, fault)
            others_begin_s = [other.begin_s for other in faults if other is not fault]
            if any(fault.begin_s <= begin_s < fault.end_s for begin_s in others_begin_s):
                assert until_s - since_s >= fault.end_s - fault.begin_s, seed
            else:
                assert until_s - since_s == fault.end_s - fault.begin_s, seed


def test_repetitions_and_the_end_of_the_load_shift_by_the_time_of_the_commands():
    run = FakeRun(command("a", "started:3", "over:1", at="4s", every="7s", duration="2s")).at(31)
    assert run.history() == [(4, "applied"), (10, "healed"), (15, "applied"), (21, "healed"), (26, "applied")]
    assert run.at(32).schedule.shift_ns == 12 * NS_PER_S
    assert run.schedule.time_until_ns(WORKLOAD_END_S * NS_PER_S) == 0
    assert not any(row.is_cut_short for row in run.rows)


def test_a_short_fault_with_slow_commands_does_not_prolong_the_one_around_it():
    run = FakeRun(pause("a", at="1s", duration="9s"), command("b", "started:3", "over:3", at="2s", duration="1s"))
    assert run.at(30).history() == [(1, "applied"), (2, "applied"), (9, "healed"), (10, "healed")]


def test_a_fault_without_a_duration_lasts_until_the_shifted_end_of_the_load():
    run = FakeRun(command("a", "started:3", "over:1", at="1s")).at(22)
    assert run.schedule.time_until_ns(WORKLOAD_END_S * NS_PER_S) == NS_PER_S
    assert run.end(23).at(30).history() == [(1, "applied"), (24, "healed")]


def test_no_fault_begins_and_none_is_prolonged_while_an_end_is_failing():
    flaky = command("flaky", end="end-failed:1 over:8", at="1s", duration="1s")
    run = FakeRun(flaky, pause("around", at="1s", duration="4s"), pause("later", at="4s", duration="2s")).at(30)
    assert run.history("flaky") == [(1, "applied"), (10, "healed")]
    assert run.history("around") == [(1, "applied"), (5, "healed")]
    assert run.history("later") == [(12, "applied"), (14, "healed")]


def test_a_trigger_that_fires_during_an_end_waits_for_it():
    triggered = pause("b", when={"event": "voted"}, duration="2s")
    run = FakeRun(command("a", end="over:5", at="1s", duration="1s"), triggered)
    run.at(3).emit("n1", "voted")
    assert run.at(30).history("b") == [(7, "applied"), (9, "healed")]


@pytest.mark.parametrize(
    ("commands", "aborted_s", "why"),
    [
        ({"start": "start-failed:1"}, 3, 'the start of "a" failed'),
        ({"end": "end-failed:0 given-up:5 over:5"}, 8, '"a" was not undone'),
    ],
)
def test_a_command_that_fails_for_good_ends_all_faults_and_the_load(commands, aborted_s, why):
    failing = command("a", **commands, at="2s", every="2s", duration="1s")
    run = FakeRun(pause("earlier", at="1s"), failing, pause("later", at="3s")).at(aborted_s)
    assert run.schedule.time_until_ns(WORKLOAD_END_S * NS_PER_S) == 0
    assert run.at(30).history("a") == [(2, "applied"), (aborted_s, "healed")]
    assert run.history("earlier") == [(1, "applied"), (aborted_s, "healed")]
    assert run.row("never", "later").why == why


def test_later_faults_wait_until_each_holder_has_released_the_schedule():
    run = FakeRun(command("a", at="2s", duration="1s")).at(1)
    run.schedule.hold("first")
    run.schedule.hold("second")
    run.at(4).schedule.release("first")
    run.at(6).schedule.release("second")
    assert run.at(30).history() == [(7, "applied"), (8, "healed")]


def test_faults_with_the_same_time_begin_in_the_order_of_the_file_after_the_wait_for_health():
    run = FakeRun(*(command(name, "started:1", at="1s", duration="2s") for name in ("first", "second", "third")))
    run.schedule.require_admission()
    run.at(3).schedule.admit()
    assert [(row.name, row.time) for row in run.rows] == [(name, 3 * NS_PER_S) for name in ("first", "second", "third")]
