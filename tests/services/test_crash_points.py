"""`explore` crashes a program at each step in its files, finds a wrong order of steps, and says what it has covered."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from random import Random
from shutil import copytree

import psutil
import pytest
from typer.testing import CliRunner

from chaosctl.analysis.findings.blame import blame_of
from chaosctl.cli.app import app
from chaosctl.cli.running import run_one
from chaosctl.node.file_points import FileStep, matches
from chaosctl.recording.event_types.runner import FileStepSeen, WriteTorn
from chaosctl.recording.events import events_of
from chaosctl.runner.planning import load_plan
from chaosctl.services.crash_points.chain import GRACEFUL_SHUTDOWN, CrashChain, PlannedCrash, faults_of
from chaosctl.services.crash_points.coverage import PointCoverage
from chaosctl.services.crash_points.file_names import FileNames
from chaosctl.services.crash_points.points import CrashCase, CrashPoint
from chaosctl.services.experiment.step import steps_of
from chaosctl.services.process.call_filter import can_filter
from chaosctl.support.errors import BadInput, ExitCode
from tests import machine
from tests.conftest import HANG_TIMEOUT_S, skip_at_end
from tests.reports.printed import latest_run
from tests.waiting import wait_until

EXAMPLES = Path(__file__).parents[2] / "examples"

needs_filter = pytest.mark.skipif(not can_filter(), reason="this machine cannot hold a call")


def crash(point="", keys="", target="n1"):
    when = f', when.failpoint = "{point}"' if point else ""
    return f'{{ kind = "crash", target = "{target}", at = "600ms", restart_after = "50ms"{when}{keys} }}'


def settings(*faults, wait_for_recovery=True):
    keys = [
        f"faults=[{', '.join(faults)}]",
        f"wait_for_recovery={str(wait_for_recovery).lower()}",
        "grace=0s",
        "workload.timeout=5s",
    ]
    return [*keys, "duration=1s"] if wait_for_recovery else [*keys, "duration=3s", "workload.rate=100"]


def chaosctl(command, file, *overrides):
    options = ["--all"] if command == "run" else []
    result = CliRunner().invoke(app, [command, str(file), *options, *(f"--set={each}" for each in overrides)])
    output = result.stdout
    if command == "explore":
        [document] = Path("results").glob("*/explore/explore.json")
        output += CliRunner().invoke(app, ["report", "--all", str(document.parent.parent)]).stdout
    return result.exit_code, " ".join(output.replace("\\\n", "").split())


def was_starved(exit_code):
    """On a busy machine, the store may get too few writes to reach its snapshot. The test is then skipped."""
    return exit_code == ExitCode.UNKNOWN and skip_at_end(latest_run().verdict.disturbance)


def store_with(old, new):
    """Return the correct example with one line changed."""
    folder = copytree(EXAMPLES / "snapshot", "store")
    program = Path(folder, "store.py")
    assert program.read_text().count(old) == 1
    program.write_text(program.read_text().replace(old, new))
    return Path(folder, "log-last.toml")


# Names.


def general(paths, call="create"):
    steps = [FileStep(call, path) for path in paths]
    names = FileNames(FileStepSeen(step=step, count=1) for step in steps)
    assert all(matches(names.general(step).point("pre"), step.point("pre")) for step in steps)
    return {names.general(step).path for step in steps}


def made_up(length, count, alphabet="abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-"):
    random = Random(1)
    return ["".join(random.choices(alphabet, k=length)) for _ in range(count)]


@pytest.mark.parametrize(
    ("paths", "expected"),
    [
        (["9.log", "10.log", "wal/000000000000001a.wal"], {"#.log", "wal/#.wal"}),
        (["8ef85299-75ba-4387-9d77-a3eda4eec5e7.tmp"], {"#.tmp"}),
        ([f"snapshot.{name}" for name in made_up(6, 2)], {"snapshot.??????"}),
        ([f"{name}.tmp" for name in made_up(8, 16)] + ["manifest.tmp"] * 2, {"????????.tmp", "manifest.tmp"}),
        ([f"objects/{name}/data" for name in made_up(2, 16, "0123456789abcdef")], {"objects/??/data"}),
        (["data.log", "meta.log"] * 2, {"data.log", "meta.log"}),
    ],
)
def test_only_what_a_program_makes_up_becomes_a_wildcard(paths, expected):
    assert general(paths) == expected


# Points in a file.


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("overrides", "error"),
    [
        (settings(crash("truncate log")), 'Add ":pre"'),
        (settings(crash("delete log:pre")), "create, truncate, rename, unlink, write or sync"),
        (settings(crash("store.flush:pre")), "are its file system calls"),
        (settings(crash("recovery.truncate log:pre")), "put a crash"),
        (settings(crash("truncate log:pre", ", sole_copy = true")), "at least three"),
        (settings(crash("truncate log:pre", ', signal = "TERM"')), "past the failpoint"),
        (settings(crash("truncate log:pre").replace('"crash"', '"pause"')), "can only trigger a crash"),
        (settings(crash("n1/truncate log:pre", target="all")), "kills the node that makes the call"),
    ],
)
def test_a_point_that_cannot_work_is_refused(overrides, error):
    with pytest.raises(BadInput, match=error):
        load_plan(EXAMPLES / "snapshot/log-first.toml", seed=1, overrides=overrides, simulate=False)


@needs_filter
@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize("wait_for_recovery", [True, False])
def test_a_crash_at_the_point_loses_writes_only_if_the_order_is_wrong(wait_for_recovery):
    overrides = settings(
        crash("truncate log:post", ", adaptive = true" * wait_for_recovery), wait_for_recovery=wait_for_recovery
    )
    exit_code, screen = chaosctl("run", EXAMPLES / "snapshot/log-first.toml", *overrides)
    if not was_starved(exit_code):
        assert exit_code == 1
        assert latest_run().metrics.find("lost-writes").value
        assert "sync snapshot.new, truncate log." in screen

    exit_code, screen = chaosctl("run", EXAMPLES / "snapshot/log-last.toml", *overrides)
    assert exit_code == 0 or was_starved(exit_code), screen


@needs_filter
@pytest.mark.processes
@pytest.mark.conformance
def test_a_point_that_never_comes_is_no_pass():
    overrides = [*settings(crash("unlink log:pre")), "recovery_timeout=500ms"]
    exit_code, screen = chaosctl("run", EXAMPLES / "snapshot/log-first.toml", *overrides)
    assert exit_code == 4
    assert "its failpoint was never reached" in screen


@needs_filter
@pytest.mark.processes
@pytest.mark.conformance
def test_the_sole_copy_leaves_a_majority_up_while_clients_write_and_while_they_read(tmp_path):
    overrides = settings(crash("write *:post", ", sole_copy = true", target="n3"))
    plan = load_plan(EXAMPLES / "kvd/majority.toml", seed=1, overrides=overrides, simulate=False)
    run = run_one(plan, tmp_path, simulate=False)
    if run.verdict.is_unknown_by_machine and machine.was_busy():
        pytest.skip(run.verdict.disturbance)
    rows = [row for row in run.recording.faults if row.phase != "armed"]
    order = ["applied n1", "applied n3", "applied n2", "healed n1", "healed n3", "healed n2"]
    assert [f"{row.phase} {row.targets[0]}" for row in rows] == order
    answers = [row for row in run.recording.operations if row.type == "ok"]
    assert any(row.f == "write" and rows[0].time < row.time < rows[1].time for row in answers)
    assert {row.node for row in answers if row.f == "read" and rows[4].time < row.time < rows[5].time} == {"n1", "n3"}
    assert run.verdict.verdict != "fail"


@needs_filter
@pytest.mark.processes
@pytest.mark.conformance
def test_no_held_process_outlives_chaosctl():
    """The program tells its ID just before its point, so the signal comes while it is held."""
    file = store_with("def take_snapshot():\n", "def take_snapshot():\n    print('pid', os.getpid())\n")
    overrides = [f"--set={each}" for each in settings(crash("create snapshot.new:post"))]
    with subprocess.Popen([sys.executable, "-m", "chaosctl", "run", file, *overrides], stdout=subprocess.PIPE) as run:
        log = wait_until(lambda: next(Path().glob("results/*/2*/nodes/n1/stderr.log"), None))
        pid = int(wait_until(lambda: log.read_text().partition("pid ")[2].partition("\n")[0]))
        os.kill(run.pid, signal.SIGKILL)
        run.communicate(timeout=HANG_TIMEOUT_S)
    wait_until(lambda: not psutil.pid_exists(pid) or psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)


# Second starts.


def test_each_tear_and_the_last_trial_are_followed_by_a_second_start_in_their_own_step():
    tear, stop_tear, unlink = "tear log:pre", "stop.tear log:pre", "unlink log:post"
    trials = [
        CrashChain("n1", crashes=(PlannedCrash(unlink),)),
        CrashChain("n1", crashes=(PlannedCrash(tear),), is_power_cut=True),
        CrashChain("n1", crashes=(GRACEFUL_SHUTDOWN, PlannedCrash(stop_tear)), is_power_cut=True),
        CrashChain("n1", crashes=(PlannedCrash(unlink),)),
    ]
    parts = []
    for step in steps_of(faults_of(trials)):
        parts.append([[crash.file_point or crash.signal for crash in part] for part in step.parts])
    assert parts == [
        [[unlink]],
        [[tear], ["KILL", tear], ["KILL"]],
        [["TERM", stop_tear], ["KILL", "TERM", stop_tear], ["KILL"]],
        [[unlink], ["KILL"]],
    ]


@needs_filter
@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize("trims", [True, False])
def test_a_second_start_shows_a_recovery_that_leaves_a_torn_record_in_the_log(trims):
    file = store_with(">= 50:", ">= 10**9:")
    program = file.with_name("store.py")
    text = program.read_text().replace("json.dumps([self.path, value])", "json.dumps([self.path, value]).ljust(998)")
    program.write_text(text if trims else text.replace("log.truncate(sum(", "(sum("))
    exit_code, screen = chaosctl("run", file, *settings(crash("tear log:pre", ', disk = "lose-unsynced"'), crash()))
    if "a power cut needs" in screen:
        pytest.skip("this machine cannot cut the power of a disk")
    assert exit_code == (0 if trims else 1)
    if not trims:
        tear = events_of(latest_run().recording, WriteTorn)[0]
        assert tear.file == "log"
        assert f"{tear.boundary - tear.start} of {tear.end - tear.start} bytes" in screen


def test_each_file_in_which_no_write_was_torn_is_named():
    def point(call, file):
        return CrashPoint("store", FileStep(call, file), "pre", "")

    tears = [point("tear", "log"), point("tear", "draft")]
    coverage = PointCoverage(
        points=[*tears, *(point("write", file) for file in ("log", "draft", "meta"))],
        crashes=[CrashCase(tear, is_power_cut=True) for tear in tears],
        missed_points=set(),
        torn_points={tears[0]},
        unseen_writes=set(),
        why_no_power_cuts="",
        has_several_services=False,
    )
    assert re.findall(r"Not tried: torn writes to (.*) \(", "\n".join(coverage.notes())) == ["meta", "draft"]


# Whole searches.


@needs_filter
@pytest.mark.processes
@pytest.mark.conformance
def test_explore_finds_a_bug_in_the_recovery_and_its_file_fails_again():
    file = store_with(
        "log.truncate(sum(len(record) + 1 for record in records))",
        "log.truncate(0); log.writelines(f'{record}\\n' for record in records); log.flush(); os.fsync(log.fileno())",
    )
    exit_code, screen = chaosctl("explore", file)
    assert exit_code == 1
    assert '"truncate log" in its recovery' in screen
    assert chaosctl("run", re.search(r"chaosctl run (\S+)", screen)[1])[0] == 1


@needs_filter
@pytest.mark.processes
@pytest.mark.conformance
def test_explore_ends_although_each_snapshot_has_a_random_name():
    draft = "import tempfile; draft = tempfile.mkstemp(dir='.', prefix='snap-')[1]\n    with open(draft, 'a') as file:"
    file = store_with('with open("snapshot.new", "w") as file:', draft)
    program = file.with_name("store.py")
    program.write_text(program.read_text().replace('os.rename("snapshot.new"', "os.rename(draft"))
    exit_code, screen = chaosctl("explore", file)
    assert exit_code == 0
    assert "Crashed at 8 points" in screen
    assert "- snap-????????: create, rename to snapshot" in screen


@needs_filter
@pytest.mark.processes
@pytest.mark.conformance
def test_a_pass_says_that_no_snapshot_was_seen():
    exit_code, screen = chaosctl("explore", store_with(">= 50:", ">= 10**9:"))
    assert exit_code == 0
    assert "declare an action for that, or lower its threshold" in screen


@needs_filter
@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.skipif(os.geteuid() != 0, reason="only the disk of root can lose a rename")
def test_the_default_plan_names_a_missing_fsync_of_the_directory():
    save = "write_and_sync(open('draft', 'w'), json.dumps(values | {self.path: value})); os.rename('draft', 'snapshot')"
    exit_code, screen = chaosctl(
        "run", store_with('write_and_sync(log, records[-1] + "\\n")', f"{save}; records.clear()")
    )
    assert exit_code == 1
    assert '"draft" to "snapshot"' in screen


@pytest.mark.processes
@pytest.mark.conformance
def test_the_default_plan_finds_a_graceful_shutdown_that_forgets_data():
    handler = "import signal; signal.signal(signal.SIGTERM, lambda *_: (values.clear(), take_snapshot(), os._exit(0)))"
    exit_code, _ = chaosctl("run", store_with("host, port =", f"{handler}\nhost, port ="))
    assert exit_code == 1
    assert "stop-all" in [fault.row.name for fault in blame_of(latest_run()).causes]


@needs_filter
@pytest.mark.processes
@pytest.mark.conformance
def test_explore_crashes_a_program_while_it_stops():
    steps = "os.unlink('snapshot'), take_snapshot(), os._exit(0)"
    handler = f"import signal; signal.signal(signal.SIGTERM, lambda *_: ({steps}))"
    exit_code, screen = chaosctl("explore", store_with("host, port =", f"{handler}\nhost, port ="))
    assert exit_code == 1
    assert "while it stops" in screen
