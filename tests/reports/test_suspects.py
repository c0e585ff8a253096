"""Without control runs, the story and the diagram of a failure still show the fault that did the damage."""

from random import Random
from typing import NamedTuple

import pytest

from chaosctl.analysis.findings.suspects import suspects_of_check
from chaosctl.experiment.values import toml_text
from chaosctl.reports.details.anomalies import failed_checks
from chaosctl.reports.screen.steps import steps_of
from chaosctl.reports.sequence.of_run import diagram_of
from chaosctl.reports.sequence.steps import Note, StepRank
from chaosctl.reports.wording.formatting import time_text
from chaosctl.support.units import NS_PER_MS

MAX_HARMLESS = 12
SLOT_MS = 200
"""Each harmless fault has a slot of its own, in which it starts and ends."""


class Harm(NamedTuple):
    """A system, and a fault at n1 that makes it lose the write which n1 acknowledges around that time."""

    system: dict
    fault: dict
    start_ms: int
    """When the fault starts, from the write."""
    length_ms: int
    reader: str = "n1"


FAILOVER = {"pattern": "primary-backup", "options": {"mode": "synchronous", "failover": "automatic"}}
HARMS = {
    "unsynced": Harm({"pattern": "single", "broken": "ack-before-fsync"}, {"kind": "crash"}, 10, 50),
    "wipe": Harm({"pattern": "single"}, {"kind": "crash", "disk": "wipe"}, 100, 50),
    "lost-tail": Harm({"pattern": "single"}, {"kind": "crash", "disk": "lose-tail"}, 100, 50),
    "split-brain": Harm(FAILOVER, {"kind": "partition", "shape": "isolate"}, -1200, 1500, reader="n2"),
}

HARMLESS = [
    {"kind": "pause"},
    {"kind": "crash"},
    {"kind": "partition", "shape": "isolate"},
    {"kind": "delay", "amount": "2ms"},
]


def experiment_of(harm, seed):
    """Return an experiment, and when its harmful fault starts. The harmless ones come before and after it."""
    random = Random(seed)
    count = seed % (MAX_HARMLESS + 1)
    earlier_count = random.randint(0, count)
    write_ms = (earlier_count + 2) * SLOT_MS - min(0, harm.start_ms)
    harm_ms = write_ms + harm.start_ms
    later_ms = harm_ms + harm.length_ms + 2 * SLOT_MS
    read_ms = later_ms + (count - earlier_count + 1) * SLOT_MS

    faults = [harm.fault | {"name": "harmful", "target": "n1", "at": f"{harm_ms}ms", "duration": f"{harm.length_ms}ms"}]
    starts_ms = [SLOT_MS * (slot + 1) for slot in range(earlier_count)]
    starts_ms += [later_ms + SLOT_MS * slot for slot in range(count - earlier_count)]
    for start_ms in starts_ms:
        place = {"target": random.choice(["n1", "n2", "n3"]), "at": f"{start_ms}ms", "duration": "20ms"}
        faults.append(random.choice(HARMLESS) | place | {"name": f"harmless-{start_ms}"})
    script = [
        {"at": f"{write_ms}ms", "f": "write", "value": [1, 7], "node": "n1"},
        {"at": f"{read_ms}ms", "f": "read", "value": 1, "node": harm.reader},
    ]
    file = {
        "seed": seed,
        "duration": f"{read_ms + SLOT_MS}ms",
        "grace": "500ms",
        "system": harm.system,
        "disk": {"sync": "20ms"},
        "workload": {"script": script},
        "faults": faults,
    }
    return "".join(f"{key} = {toml_text(value)}\n" for key, value in file.items()), harm_ms * NS_PER_MS


def assert_shows_the_harmful_fault(simulated, harm, seed):
    experiment, harm_ns = experiment_of(HARMS[harm], seed)
    run = simulated(experiment)
    assert not run.controls

    first, *_ = suspects_of_check(run, next(iter(failed_checks(run))))
    notes = [step for step in diagram_of(run).steps if isinstance(step, Note) and step.rank is StepRank.ESSENTIAL]

    assert first.fault.row.name == "harmful"
    assert time_text(harm_ns) in [step.when for step in steps_of(run)]
    assert harm_ns in [note.time_ns for note in notes if note.kind == "fault"]


@pytest.mark.thorough
@pytest.mark.parametrize("harm", ["unsynced", "split-brain"])
def test_the_harmful_fault_is_shown_among_twelve_harmless_ones(simulated, harm):
    assert_shows_the_harmful_fault(simulated, harm, MAX_HARMLESS)


@pytest.mark.conformance
@pytest.mark.parametrize("seed", range(3 * (MAX_HARMLESS + 1)))
@pytest.mark.parametrize("harm", HARMS)
def test_the_harmful_fault_is_shown_at_any_position(simulated, harm, seed):
    assert_shows_the_harmful_fault(simulated, harm, seed)
