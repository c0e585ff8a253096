"""A lost write fails the run, whatever the design, the load and the seed, unless the file accepts the loss.

The known answer comes from the fault: `disk = "lose-tail"` takes the last `lost` fsyncs from the only copy of a store,
which has made one fsync for each write.
"""

import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

import chaosctl
from chaosctl.cli.app import app
from chaosctl.reports.screen.of_run import screen_of
from tests.reports.printed import latest_run

CRASH = 'kind = "crash", target = "n1", at = "1s", duration = "100ms"'
FAILOVER = """{ kind = "crash", target = "primary", at = "1s" },
{ kind = "operator", command = "promote", target = "standby", at = "1.2s" }"""
ISOLATION = '{ kind = "partition", shape = "isolate", target = "n1", at = "500ms", duration = "1s" }'

ASYNCHRONOUS = 'pattern = "primary-backup", options = { mode = "asynchronous" }'
SINGLE = 'pattern = "single"'
EVENTUAL = 'pattern = "eventual"'


def write_file(system, faults, workload="", rest=""):
    file = Path("e.toml")
    lines = ('duration = "1.6s"', 'grace = "500ms"', f"system = {{ {system} }}", f"faults = [{faults}]", rest)
    file.write_text("\n".join([*lines, "[workload]", "rate = 50", workload]))
    return file


def simulate(*arguments, seed=1, **keywords):
    return chaosctl.run(write_file(*arguments, **keywords), simulate=True, seed=seed)


def screen(*arguments, **keywords):
    result = CliRunner().invoke(app, ["run", "--simulate", "--seed", "1", str(write_file(*arguments, **keywords))])
    return " ".join(result.output.split())


def losing_last(count):
    return f'{{ {CRASH}, disk = "lose-tail", lost = {count} }}'


def limit(count):
    return f'expect.thresholds = ["lost-writes <= {count}"]'


# A loss is visible.


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(1, 6))
@pytest.mark.parametrize("options", ["keys = 1, reads = 0", "keys = 5, reads = 0.5"])
def test_later_writes_do_not_hide_the_loss_of_a_single_write(options, seed):
    result = simulate(SINGLE, losing_last(1), f"options = {{ {options} }}", seed=seed)
    assert result.checks["durability"].result == "fail"
    assert result.metrics.value("lost-writes") == 1


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(1, 4))
@pytest.mark.parametrize("reads", [0.05, 0.5])
@pytest.mark.parametrize("count", [3, 12])
def test_the_bounds_of_lost_writes_contain_the_true_number(count, reads, seed):
    result = simulate(SINGLE, losing_last(count), f"options.reads = {reads}", seed=seed)
    lost = result.metrics.find("lost-writes")
    assert 0 < lost.value <= count <= lost.extra.get("at_most", lost.value)


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["txn-rw-register", "txn-list-append"])
@pytest.mark.parametrize("seed", range(1, 4))
def test_later_transactions_do_not_hide_a_loss(kind, seed):
    workload = f'kind = "{kind}"\noptions = {{ reads = 0.01, keys = 2, writes_per_key = 4 }}'
    result = simulate('pattern = "txn-store"', losing_last(2), workload, seed=seed)
    assert result.checks["durability"].result == "fail"


@pytest.mark.thorough
@pytest.mark.parametrize("canaries", [0, 10])
def test_many_faults_leave_the_files_keys_in_use_and_the_final_reads_bounded(canaries):
    faults = '{ kind = "pause", target = "n2", at = "100ms", every = "100ms", duration = "50ms" }'
    result = simulate(SINGLE, faults, f"options = {{ keys = 2, reads = 0, canaries = {canaries} }}")
    written = [row.value[0] for row in result.history if row.type == "invoke" and row.f == "write"]
    assert sum(key < 2 for key in written) >= len(written) / 4
    assert len({row.value[0] for row in result.history if row.final}) == 2 + canaries


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(1, 4))
def test_later_faults_use_up_the_canaries_but_destroy_no_evidence(seed):
    wipe = '{ kind = "crash", target = "n1", at = "100ms", duration = "10ms", disk = "wipe" }'
    pauses = '{ kind = "pause", target = "n2", at = "200ms", every = "100ms", duration = "50ms" }'
    workload = "options = { reads = 0, canaries = 10 }"
    assert simulate(SINGLE, f"{wipe}, {pauses}", workload, seed=seed).checks["durability"].result == "fail"
    assert "workload.options.canaries" in screen(SINGLE, pauses, "options = { canaries = 10 }")


def test_a_script_gets_no_canaries_and_its_own_keys_are_read_back():
    file = Path("script.toml")
    file.write_text(f"""system = {{ {SINGLE} }}
faults = [{losing_last(1)}]
workload.script = [{{ at = "900ms", node = "n1", f = "write", value = ["mine", 1] }}]""")
    result = chaosctl.run(file, simulate=True, seed=1)
    assert {row.value[0] for row in result.history if row.f == "write"} == {"mine"}
    assert result.checks["durability"].result == "fail"


@pytest.mark.thorough
def test_a_run_without_writes_does_not_claim_that_none_was_lost():
    text = screen(SINGLE, f"{{ {CRASH} }}", "options.reads = 1")
    assert "durability" not in latest_run().verdict.checks
    assert "no write lost" not in text


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["set", "counter"])
def test_a_write_that_may_still_arrive_is_not_called_lost_and_the_advice_decides(kind):
    faults = '{ kind = "partition", shape = "isolate", target = "n1", at = "1s" }'
    system = f"{EVENTUAL}, options = {{ gossip_interval = '500ms', handoff = false, read_repair = false }}"
    file = write_file(system, faults, f'kind = "{kind}"')
    hasty = chaosctl.run(file, simulate=True, seed=1, overrides={"grace": "0s", "settle": "0s"})
    assert hasty.checks["durability"].result == hasty.verdict == "unknown"
    assert hasty.metrics.value("lost-writes") == 0
    settle = re.search(r'settle = "(\w+)"', hasty.checks["durability"].why)[1]
    assert chaosctl.run(file, simulate=True, seed=1, overrides={"grace": "0s", "settle": settle}).verdict == "pass"


# Only the file can accept a loss.


@pytest.mark.conformance
@pytest.mark.parametrize(("system", "faults"), [(ASYNCHRONOUS, FAILOVER), (EVENTUAL, ISOLATION)])
def test_a_known_trade_off_fails_and_the_screen_gives_the_threshold_that_accepts_it(system, faults):
    text = screen(system, faults)
    assert "✗ FAIL" in text
    advised = re.search(r'thresholds = \["lost-writes <= (\d+)"\]', text)[1]
    accepted = screen(system, faults, rest=limit(advised))
    assert "✓ PASS" in accepted
    assert " lost" in screen_of(latest_run()).answer, "a pass does not hide the loss"
    assert simulate(system, faults, rest=limit(int(advised) - 1)).verdict != "pass"


@pytest.mark.conformance
def test_the_screen_gives_no_threshold_that_would_leave_another_failure():
    system = 'pattern = "primary-backup", options = { failover = "automatic" }'
    is_advised = set()
    for keys in (f"options.keys = {count}" for count in (3, 10, 30)):
        advised = re.search(r'"lost-writes <= (\d+)"', screen(system, ISOLATION, keys))
        result = simulate(system, ISOLATION, keys, limit(advised[1] if advised else 1000))
        assert result.verdict == ("pass" if advised else "fail")
        is_advised.add(bool(advised))
    assert is_advised == {True, False}


@pytest.mark.thorough
def test_an_erased_disk_is_no_trade_off():
    text = screen(EVENTUAL, '{ kind = "crash", target = "all", at = "1s", duration = "100ms", disk = "wipe" }')
    assert "✗ FAIL" in text
    assert "lost-writes <=" not in text


@pytest.mark.thorough
@pytest.mark.rows(ci={"seed": [1, 2]})
@pytest.mark.parametrize("seed", range(1, 9))
@pytest.mark.parametrize(("system", "faults"), [(ASYNCHRONOUS, FAILOVER), (SINGLE, losing_last(6))])
def test_a_generous_rpo_passes_in_every_seed(system, faults, seed):
    assert simulate(system, faults, rest=limit(25), seed=seed).verdict == "pass"


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(1, 6))
def test_a_limit_below_the_true_loss_never_passes(seed):
    assert simulate(SINGLE, losing_last(12), "options.reads = 0.1", limit(11), seed=seed).verdict != "pass"


@pytest.mark.thorough
@pytest.mark.parametrize(
    "expect",
    [
        'expect.thresholds = ["lost-writes <= 25 during faults"]',
        'expect.thresholds = ["lost-writes >= 1"]',
        f'{limit(25)}\nexpect.verdict = "fail"',
    ],
)
def test_no_other_threshold_accepts_a_loss(expect):
    assert simulate(SINGLE, losing_last(3), rest=expect).checks["durability"].result == "fail"


def test_an_accepted_loss_excuses_no_violation_on_another_key():
    """The broken primary serves a stale read of key 1, and its disk loses a write to key 0."""
    file = Path("two-bugs.toml")
    file.write_text("""duration = "3s"
system = { pattern = "primary-backup", broken = "local-reads" }
expect.thresholds = ["lost-writes <= 5"]
workload.script = [
  { at = "100ms", node = "n1", f = "write", value = [1, 1] },
  { at = "510ms", node = "n2", f = "write", value = [1, 2] },
  { at = "520ms", node = "n1", f = "read", value = 1 },
  { at = "1900ms", node = "n2", f = "write", value = [0, 3] },
]
faults = [
  { kind = "partition", groups = [["n1"], ["n2", "n3"]], at = "490ms", duration = "300ms" },
  { kind = "operator", command = "promote", target = "n2", at = "495ms" },
  { kind = "crash", target = ["n1", "n2"], at = "2s", duration = "100ms", disk = "lose-tail", lost = 1 },
]""")
    result = chaosctl.run(file, simulate=True, seed=1)
    assert result.metrics.value("lost-writes") == 1
    assert "durability" not in result.checks
    assert result.verdict == "fail"
    assert "key 1" in result.checks["linearizable"].why


def test_an_accepted_loss_excuses_no_divergence():
    file = Path(chaosctl.__file__).parents[1] / "experiments/eventual/fixed-peer.toml"
    overrides = {"expect": {"thresholds": ["lost-writes <= 5"]}}
    assert chaosctl.run(file, simulate=True, overrides=overrides).checks["convergence"].result == "fail"


@pytest.mark.conformance
def test_explore_accepts_the_loss_that_the_file_accepts():
    def exit_code(file, seeds):
        return CliRunner().invoke(app, ["explore", f"--seeds={seeds}", "--limit=8", "--workers=1", str(file)]).exit_code

    workload = 'kind = "key-value"'
    system = f'{EVENTUAL}, options = {{ conflict = "last-writer-wins" }}'
    assert exit_code(write_file(system, ISOLATION, workload), seeds=1000) == 1
    accepting = write_file(system, ISOLATION, workload, limit(1))
    assert exit_code(accepting, seeds=8) == 0


# No pass comes with damage.

STORES = [
    (SINGLE, "options.reads = 0.05"),
    ('pattern = "primary-backup", options = { failover = "automatic" }', "options.reads = 0.05"),
    (EVENTUAL, ""),
    ('pattern = "txn-store"', 'kind = "txn-rw-register"'),
    (ASYNCHRONOUS, ""),
    (EVENTUAL, 'kind = "set"'),
    (EVENTUAL, 'kind = "counter"'),
    ('pattern = "quorum-register", options = { r = 1, w = 1 }', ""),
    ('pattern = "raft"', "options.reads = 0.05"),
    ('pattern = "split-brain", options = { quorum = "none" }', ""),
    ('pattern = "orders"', ""),
    ('pattern = "leader-workers"', ""),
]


@pytest.mark.thorough
@pytest.mark.rows(ci=6)
@pytest.mark.parametrize(("system", "workload"), STORES)
def test_no_run_passes_with_a_lost_write(system, workload):
    when = 'at = "750ms", duration = "600ms"'
    erase_all = f'{{ kind = "crash", target = "all", disk = "wipe", {when} }}'
    assert simulate(system, erase_all, workload).verdict == "fail"  # Whatever was written before is gone.
    for kind in ('"crash"', '"crash", disk = "wipe"', '"partition", shape = "isolate"', '"pause"'):
        result = simulate(system, f'{{ kind = {kind}, target = "n1", {when} }}', workload)
        lost = result.metrics.find("lost-writes")
        assert result.verdict == "fail" or not (lost and lost.value), kind


@pytest.mark.thorough
def test_the_story_of_a_conflict_tells_only_the_write_that_it_explains():
    Path("skew.toml").write_text("""
        duration = "3s"
        seed = 7
        system = { pattern = "eventual", options = { timestamps = "wall", gossip_interval = "200ms" } }
        workload.rate = 30
        faults = [{ kind = "clock", target = "n2", offset = "-30s", at = "1s", duration = "1s" }]
    """)
    CliRunner().invoke(app, ["run", "--simulate", "skew.toml"])
    story = "\n".join(step.text for step in screen_of(latest_run()).steps)
    assert re.findall(r"acknowledged write (\d+)", story) == re.findall(r"dropped write (\d+)", story) != []
