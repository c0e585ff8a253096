"""A file in the words of a textbook or another tool gets the line to write, and that line works."""

import re

import pytest
import tomli

from chaosctl.cli.running import run_one
from chaosctl.experiment.load import load
from chaosctl.experiment.toml.dump import dump
from chaosctl.recording.files.run_lookup import find_runs
from chaosctl.runner.catalogue import catalogue
from chaosctl.runner.run import run_in_simulation
from chaosctl.support.errors import BadInput
from tests.cli.commands import run_chaosctl
from tests.conftest import SHORT_PAXOS, plan_of

HEAD = 'name = "x"\nduration = "2s"\n[system]\n'

MAX_ROUNDS = 3
"""The options of a pattern are known only once its name is right, so corrections may take two rounds."""


def errors_of(text):
    with pytest.raises(BadInput) as raised:
        load(text, catalogue())
    return raised.value.diagnostics


def follow(text):
    """Return the experiment after a user has followed the hints. No line that a hint offers may be rejected."""
    offered = set()
    for _ in range(MAX_ROUNDS):
        try:
            return load(text, catalogue())
        except BadInput as rejection:
            errors = rejection.diagnostics
        lines = text.splitlines()
        assert offered.isdisjoint(lines[error.line - 1] for error in errors)
        for error in errors:
            if written := re.search(r"Write (.*?)(?:, and remove (\w+))?\.$", error.what):
                offered.update(written[1].split(" and "))
                lines[error.line - 1] = written[1].replace(" and ", "\n")
                lines = ["" if line.startswith(f"{written[2]} =") else line for line in lines]
            elif meant := re.search(r'unknown [\w ]+ "(.*?)"\..* Did you mean "(.*)"\?', error.what):
                lines[error.line - 1] = lines[error.line - 1].replace(*meant.groups())
            elif option := re.search(r'unknown key "(.*?)"\. Did you mean "(.*)" in \[system.options]', error.what):
                lines[error.line - 1] = lines[error.line - 1].replace(option[1], f"options.{option[2]}")
        text = "\n".join(lines)
    pytest.fail(f"still invalid: {errors}")


def system(keys):
    return HEAD + keys.replace("; ", "\n")


def fault(keys, pattern="raft"):
    return system(f'pattern = "{pattern}"; [[faults]]; at = "1s"; {keys}')


def top(line):
    return f"{line}\n" + system('pattern = "raft"')


GROUPS = 'kind = "partition"; groups = [["leader"], ["rest"]]'
ONE_WAY = 'kind = "partition"; shape = "one-way"; from = ["leader"]; to = ["rest"]'

MEANINGS = [
    (system('pattern = "2pc"; participants = 3'), system('pattern = "two-phase-commit"; roles.resource-manager = 3')),
    (system('pattern = "paxos"; proposers = 2'), system('pattern = "paxos"; roles.proposer = 2')),
    (system('pattern = "cp-store"; ndoes = 5'), system('pattern = "multi-paxos"; nodes = 5')),
    (system('pattern = "cold-standby"'), system('pattern = "leader-workers"; options.standby = "cold"')),
    (system('pattern = "no-partition"'), system('pattern = "primary-backup"; options.failover = "automatic"')),
    (system('pattern = "election"; algorithm = "ring"'), system('pattern = "ring"')),
    (system('pattern = "lease"; ttl = "1s"'), system('pattern = "lease"; options.duration = "1s"')),
    (
        system('pattern = "master-slave"; replication = "async"'),
        system('pattern = "primary-backup"; options.mode = "asynchronous"'),
    ),
    (
        system('pattern = "tcc"; nodes = 3; roles.participant = 4'),
        system('pattern = "tcc"; roles.participant = 4'),
    ),
    (fault('type = "kill"; node = "n1"'), fault('kind = "crash"; target = "n1"')),
    (fault('kind = "restart"; target = "n1"'), fault('kind = "crash"; target = "n1"; duration = "500ms"')),
    (fault('kind = "isolate"; nodes = ["n1"]'), fault('kind = "partition"; shape = "isolate"; target = ["n1"]')),
    (fault('kind = "drop"; percent = 1'), fault('kind = "loss"; probability = 0.01')),
    (fault('kind = "slow"; delay_ms = 30'), fault('kind = "delay"; amount = "30ms"')),
    (fault(f'{GROUPS}; end = "1.5s"'), fault(f'{GROUPS}; duration = "500ms"')),
    (fault(f'{GROUPS}; interval = "100ms"; repeat = 5'), fault(f'{GROUPS}; every = "100ms"; count = 5')),
    (
        fault(f'{GROUPS}; every = "200ms"; duration = "100ms"; until = "1.7s"'),
        fault(f'{GROUPS}; every = "200ms"; duration = "100ms"; count = 4'),
    ),
    (system('pattern = "outbox"; idempotent = false'), system('pattern = "outbox"; broken = "not-idempotent"')),
    (system('pattern = "tcc"; idempotent = false'), system('pattern = "tcc"; broken = "not-idempotent"')),
    (system('pattern = "saga"; suspension = false'), system('pattern = "saga"; broken = "accepts-late-step"')),
    (system('pattern = "outbox"; variant = "not-idempotent"'), system('pattern = "outbox"; broken = "not-idempotent"')),
    (
        system('pattern = "cold-standby"; boot_time = "1s"'),
        system('pattern = "leader-workers"; options.standby = "cold"; options.startup_time = "1s"'),
    ),
    (fault(f'{GROUPS}; direction = "to"'), fault(ONE_WAY)),
    (fault(ONE_WAY.replace('shape = "one-way"', "one_way = true")), fault(ONE_WAY)),
    (fault('kind = "crash"; on = "vote"', "xa"), fault('kind = "crash"; when.message = "vote"', "two-phase-commit")),
    (
        'expect.thresholds = ["takeover-time < 1s"]\n' + fault(GROUPS),
        'expect.thresholds = ["failover-time < 1s"]\n' + fault(GROUPS),
    ),
    (
        system('pattern = "raft"; options.heartbeat = "20ms"'),
        system('pattern = "raft"; options.heartbeat_interval = "20ms"'),
    ),
    (system('pattern = "outbox"; tries = 2'), system('pattern = "outbox"; options.max_attempts = 2')),
    (fault('kind = "slow-disk"; target = "n1"'), fault('kind = "disk"; target = "n1"; mode = "slow"; sync = "50ms"')),
    (fault('kind = "disk-full"; target = "n1"'), fault('kind = "disk"; target = "n1"; mode = "full"')),
    (top('expect.thresholds = ["outage < 1s"]'), top('expect.thresholds = ["downtime < 1s"]')),
]


@pytest.mark.rows(quick=6)
@pytest.mark.parametrize(("guess", "meaning"), MEANINGS, ids=range(len(MEANINGS)))
def test_the_hints_lead_to_the_experiment_that_was_meant(guess, meaning):
    assert dump(follow(guess)) == dump(load(meaning, catalogue()))


@pytest.mark.rows(quick=2)
@pytest.mark.parametrize("pattern", ["raft", "outbox", "tcc", "leader-workers"])
@pytest.mark.parametrize("mistake", [('"n1"', '"n9"'), ("[system]", "[system]\nbroken = 'zzz'")])
def test_another_mistake_does_not_change_which_metrics_are_offered(pattern, mistake):
    text = 'expect.thresholds = ["zzz == 0"]\n' + fault('kind = "partition"; groups = [["n1"], ["rest"]]', pattern)
    (alone,) = errors_of(text)
    assert alone.what in [error.what for error in errors_of(text.replace(*mistake))]


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("key", "columns"),
    [
        ("matrix.nodes = [2, 4]", ["nodes=2", "nodes=4"]),
        ("matrix.rate = [10, 20]", ["rate=10", "rate=20"]),
        ("matrix.workload.clients = [2, 4]", ["clients=2", "clients=4"]),
        ("matrix.max_attempts = [3, 7]", ["max_attempts=3", "max_attempts=7"]),
        ('vary."system.broken" = ["none", "not-idempotent"]', ["correct", "not-idempotent"]),
    ],
)
def test_a_matrix_gets_the_command_that_compares_its_variants(key, columns, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    text = "workload.rate = 10\n" + fault('kind = "duplicate"', "outbox")
    (tmp_path / "x.toml").write_text(text)
    with pytest.raises(BadInput) as raised:
        load(f"{key}\n{text}", catalogue(), file="x.toml")
    (error,) = raised.value.diagnostics
    output = run_chaosctl(error.what.partition("run: chaosctl ")[2] + " --seeds 1")
    assert all(column in output for column in columns), output


def test_a_metric_that_a_pattern_lacks_points_to_no_workload_that_it_lacks_too():
    (error,) = errors_of('expect.thresholds = ["stale-reads == 0"]\n' + system('pattern = "lease"'))
    assert "key-value" not in error.what
    assert "fenced-writes" in error.what


def test_a_restart_after_a_crash_becomes_its_duration():
    (error,) = errors_of(fault('kind = "crash"; target = "n1"; [[faults]]; kind = "restart"; at = "1.75s"'))
    assert 'Write duration = "750ms" in faults[0], and remove this fault.' in error.what


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("guess", "listed"),
    [
        (system('pattern = "kv-store"'), "eventual"),
        (system('pattern = "split-brain"; voting = true'), "quorum (majority | none)"),
        (fault(f"{GROUPS}; dura = true"), "Valid: kind, target, groups"),
        (fault(f'{GROUPS}; duration = "100ms"; until = "1.7s"'), "Remove it"),
        (fault('kind = "crash"; target = "n7"'), "n1, n2, n3"),
        (top('expect.thresholds = ["latency-p90 < 1s"]'), "latency-p95"),
        (top('expect.thresholds = ["split-brains == 0"]'), "election-safety"),
        (top('expect.thresholds = ["takeover-time < 1s"]'), "failover-time cannot be measured: there are no faults"),
        (fault('kind = "crash"; when.event = "published"', "outbox"), 'message = "published"'),
        (
            'expect.thresholds = ["siblings < 2"]\nworkload.kind = "set"\n' + system('pattern = "eventual"'),
            "with key-value",
        ),
        (fault('kind = "crash"; target = "n1"; on = "nothing"'), "Valid: kind, target"),
        (top("seeds = 10"), "--seeds 10"),
        (top('expect.thresholds = ["error-rate < 1%"]'), "availability > 99%"),
        (system('pattern = "lease"; options.zzz = 1'), "chaosctl list patterns lease"),
        (system('pattern = "outbox"; idempotent = true'), "always on"),
    ],
)
def test_a_name_that_is_only_similar_gets_the_valid_ones(guess, listed):
    (error,) = errors_of(guess)
    assert listed in error.what
    assert not re.search("Did you mean|Write", error.what)


def test_an_unknown_pattern_or_kind_hides_no_other_mistake():
    errors = errors_of(fault('kind = "meteor"; node = "n1"; duration = 3', pattern="blockchain"))
    assert [error.path for error in errors] == [
        "system.pattern",
        "faults[0].kind",
        "faults[0].node",
        "faults[0].duration",
    ]


@pytest.mark.thorough
@pytest.mark.parametrize("kind", catalogue().faults)
def test_a_wrong_fault_is_followed_by_a_right_one(kind):
    *_, last = errors_of(fault(f'kind = "{kind}"; zzz = 1'))
    keys = tomli.loads("fault = " + last.note.partition(": ")[2])["fault"]
    example = catalogue().load_fault(kind).model_validate(keys)
    assert list(example.written_out(node_count=3).contradictions()) == []


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize("name", ["脑裂", "выборы-2", "चुनाव"])
def test_name_in_any_script_names_its_results(name, tmp_path):
    folder = run_one(plan_of(SHORT_PAXOS.replace("ask", name)), tmp_path, simulate=True).folder
    assert folder.parent == tmp_path / name
    assert [found.resolve() for found in find_runs([name], tmp_path)] == [folder]


@pytest.mark.parametrize(("key", "is_of_partition"), [("from", True), ("dest", False)])
def test_a_key_belongs_only_to_the_faults_that_accept_it(key, is_of_partition):
    (error,) = errors_of(fault(f'kind = "crash"; target = "n1"; {key} = "n2"'))
    assert ("It belongs to" in error.what) == is_of_partition


@pytest.mark.thorough
@pytest.mark.rows(ci=slice(0, None, 2))
@pytest.mark.parametrize(
    ("pattern", "threshold"), [("raft", "availability <= 5%"), ("eventual", "convergence-time < 500ms")]
)
def test_a_threshold_without_its_phase_gets_the_words_with_which_it_passes(pattern, threshold):
    def judge(text):
        split = fault('kind = "partition"; groups = [["n1"], ["n2"], ["n3"]]; duration = "800ms"', pattern)
        run = run_in_simulation(plan_of(f'workload.rate = 40\nexpect.thresholds = ["{text}"]\n{split}'), None)
        return run.verdict.thresholds[0]

    [words] = re.findall(r'If you meant "(.*)"', judge(threshold).evidence[-1].text)
    assert judge(f"{threshold} {words}").result == "pass"
