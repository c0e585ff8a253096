"""A user's own files work as docs/extend.md says, from a working directory that is not theirs.

FILES are the code blocks of that page, by the file name in their first comment, and examples/extensions. The main
example is ids.py, a pattern that hands out IDs. BUGGY_IDS, as on the page, replies before it syncs. FIXED_IDS syncs
first.
"""

import ast
import asyncio
import json
import re
import runpy
import shutil
import textwrap
from pathlib import Path

import pytest
import trio

import chaosctl
from chaosctl.experiment.load import load_file
from chaosctl.experiment.toml.dump import dump
from chaosctl.runner.catalogue import catalogue
from chaosctl.search.pool.dask import DaskPool
from chaosctl.search.seed_job import SeedJob, run_seed
from tests.cli.commands import ON_PROCESSES, run_chaosctl
from tests.runner.whole_program import echo_experiment

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "extend.md").read_text(encoding="utf-8")
REFERENCE = (ROOT / "docs" / "reference" / "python.md").read_text(encoding="utf-8")
FILES = dict(re.findall(r"```(?:python|toml)\n# (\S+)\n(.*?)```", PAGE, re.DOTALL))
FILES |= {file.name: file.read_text(encoding="utf-8") for file in (ROOT / "examples" / "extensions").glob("*.*")}
SYNC_LINE = "        await self.store.sync()\n"
BUGGY_IDS = FILES["ids.py"]
FIXED_IDS = BUGGY_IDS.replace(SYNC_LINE, "").replace("        await self.reply", f"{SYNC_LINE}        await self.reply")
ALWAYS_UNSYNCED = {"disk.sync": "200ms"}  # A node gets a request every 60 ms, so every crash loses a write.


@pytest.fixture
def repository(tmp_path):
    """Return a folder with all FILES. The working directory is its parent."""
    folder = tmp_path / "repository"
    folder.mkdir()
    for name, text in FILES.items():
        (folder / name).write_text(text)
    return folder


def simulate(file, overrides=None, **options):
    return chaosctl.run(file, simulate=True, seed=1, overrides=overrides, **options)


def write_with_sibling(folder, code):
    """Save the pattern so that ids.py imports its role from a package beside it."""
    role, name, declaration = code.partition("IDS =")
    (folder / "protocol").mkdir(exist_ok=True)
    (folder / "protocol" / "__init__.py").write_text("from .roles import Counter, Pattern")
    (folder / "protocol" / "roles.py").write_text(role)
    (folder / "ids.py").write_text(f"from protocol import Counter, Pattern\n{name}{declaration}")


# The examples of the page.


@pytest.mark.processes
@pytest.mark.conformance
def test_the_bug_is_found_shrunk_and_keeps_ci_red_until_it_is_fixed(repository, monkeypatch):
    monkeypatch.chdir(repository)
    for line, exit_code in zip(re.findall(r"\n(?:    |\$ )chaosctl ([^#\n]*)", PAGE), (1, 0, 0, 0), strict=True):
        run_chaosctl(line, exit_code=exit_code)
    [shrunk] = Path("results/ids/shrink").glob("*.toml")
    run_chaosctl(f"run --simulate {shrunk}", exit_code=1)
    shutil.copy(shrunk, "shrunk.toml")

    monkeypatch.chdir(shutil.copytree(repository, repository.with_name("checkout")))
    for code, exit_code in ((BUGGY_IDS, 1), (FIXED_IDS, 0)):  # The second sweep must not resume the first.
        write_with_sibling(Path(), code)
        for line in re.findall(r"- run: chaosctl (.*)", PAGE):
            run_chaosctl(line, exit_code=exit_code)
        assert (chaosctl.run("shrunk.toml", simulate=True).verdict == "fail") == (code == BUGGY_IDS)


@pytest.mark.thorough
def test_python_examples_pass_with_the_fixed_pattern(repository):
    (repository / "ids.py").write_text(FIXED_IDS)
    examples = runpy.run_path(str(repository / "test_ids.py"))
    examples["test_ids_survive_a_crash"]()
    examples["test_a_stale_read_is_found"]()


@pytest.mark.thorough
def test_the_election_passes_until_a_leader_needs_no_majority(repository):
    result = simulate(repository / "turns.toml")
    assert result.verdict == "pass", result.why
    (repository / "turns.py").write_text(FILES["turns.py"].replace("majority(len(self.nodes))", "1"))
    checks = simulate(repository / "turns.toml").checks
    assert checks["elected-by-quorum"].result == checks["leader-is-followed"].result == "fail"
    assert checks["leader-is-followed"].why in " ".join(PAGE.split())
    assert re.search(r"def leader_is_followed[^`]+", PAGE)[0] in FILES["turns.py"]


@pytest.mark.thorough
def test_clients_ask_only_the_serving_role_wherever_it_is_placed(repository):
    changes = {"system.pattern": "relay.py", "faults": [], "duration": "200ms", "grace": "200ms"}
    for roles, front in (({}, "n1"), ({"front": ["n3"], "worker": ["n1", "n2"]}, "n3")):
        result = simulate(repository / "turns.toml", changes | {"system.roles": roles})
        assert result.verdict == "pass", result.why
        assert {row.node for row in result.history} == {front}


@pytest.mark.conformance
def test_run_works_inside_an_event_loop(repository):
    async def verdict():
        return simulate(repository / "ids.toml", ALWAYS_UNSYNCED, results="results").verdict

    assert trio.run(verdict) == asyncio.run(verdict()) == "fail"


@pytest.mark.processes
@pytest.mark.thorough
def test_real_processes_run_inside_an_event_loop():
    Path("echo.toml").write_text(echo_experiment("wrong"))

    async def run():
        return chaosctl.run("echo.toml")

    assert asyncio.run(run()).verdict == "fail"


def test_type_checkers_see_the_public_names():
    stub = ast.parse(Path(chaosctl.__file__).with_suffix(".pyi").read_text())
    names = {alias.name for node in stub.body if isinstance(node, ast.ImportFrom) for alias in node.names}
    assert names == {name for name in chaosctl.__all__ if hasattr(chaosctl, name)} == set(chaosctl.__all__)


@pytest.mark.thorough
def test_own_fault_metric_and_workload_work_together(repository):
    result = simulate(repository / "own.toml")
    assert result.as_expected, result.why
    assert result.metrics.value("busiest_node.py") == pytest.approx(1 / 3, abs=0.1)
    harmless = simulate(repository / "own.toml", {"faults[0].field": "no-such-field"})
    assert harmless.verdict == "unknown", "a fault that changed nothing proves nothing"
    assert chaosctl.check(harmless.history)
    assert not chaosctl.check(result.history)


@pytest.mark.conformance
def test_check_example_sees_an_edit_of_an_imported_file(repository):
    for code, verdict in ((BUGGY_IDS, "fail"), (FIXED_IDS, "pass")):
        write_with_sibling(repository, code.replace('checks=("unique-ids",)', 'checks=("ids_grow.py",)'))
        assert simulate(repository / "ids.toml", ALWAYS_UNSYNCED).checks["ids_grow.py"].result == verdict


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("\ndef (", r"ids.py:2:1: SyntaxError"),
        ("\n\nimport no_such_module", r"ids.py:3:1: ModuleNotFoundError"),
        ("raise SystemExit(0)", r"ids.py:1:1: SystemExit"),
        ("from chaosctl.patterns.consensus.raft import RAFT", "must have one Pattern"),
        (BUGGY_IDS.replace('checks=("unique-ids"', 'checks=("uniqe-ids"'), 'Did you mean "unique-ids"'),
    ],
    ids=["syntax", "import", "exit", "no pattern", "unknown check"],
)
def test_an_invalid_file_is_bad_input(repository, code, message):
    (repository / "ids.py").write_text(code)
    with pytest.raises(chaosctl.BadInput, match=message):
        simulate(repository / "ids.toml")


@pytest.mark.parametrize("needs", ['("ok:generate",)', "(Succeeded,)", 'Succeeded("generate")'])
def test_needs_of_the_wrong_type_are_bad_input(repository, needs):
    write_with_sibling(repository, FIXED_IDS.replace('checks=("unique-ids",)', 'checks=("ids_grow.py",)'))
    check = repository / "ids_grow.py"
    check.write_text(check.read_text().replace('(Succeeded("generate"),)', needs))
    with pytest.raises(chaosctl.BadInput, match="`needs` must be a tuple"):
        simulate(repository / "ids.toml")


# A pattern that replicates in the background, and a workload for it.

GOSSIP_PATTERN = """
from chaosctl import Message, Pattern, Role

class Add(Message): element: int
class AddOk(Message): pass
class Read(Message): pass
class ReadOk(Message): value: list[int]
class Gossip(Message): elements: list[int]

class Replica(Role):
    async def start(self):
        self.elements = set()
        for peer in self.nodes:
            self.spawn(self.gossip, peer)

    async def gossip(self, peer):
        while True:
            await self.sleep(0.9)
            await self.send(peer, Gossip(elements=sorted(self.elements)))

    async def on_gossip(self, gossip: Gossip):
        self.elements.update(gossip.elements)

    async def on_add(self, add: Add):
        self.elements.add(add.element)
        await self.reply(add, AddOk())

    async def on_read(self, read: Read):
        await self.reply(read, ReadOk(value=sorted(self.elements)))

SET = Pattern("set", "Gossip", {"replica": Replica}, workloads=("g-set",), checks=("set-full",))
"""
ADDS_WORKLOAD = """
from chaosctl import Invocation, Outcome, Workload

class Adds(Workload):
    operations = ("read", "add")
    def next(self, client, random): return Invocation(random.choice(self.operations), random.getrandbits(48))
    def request(self, invocation): return {"type": invocation.f, "element": invocation.value}
    def outcome(self, invocation, reply): return Outcome("ok", reply.get("value", invocation.value))
"""
FINAL_READS_METHOD = textwrap.indent(re.findall(r"def final\(.*\n.*", REFERENCE)[0], "    ")


@pytest.mark.thorough
@pytest.mark.parametrize("workload", ["g-set", "adds.py"])
def test_a_pattern_gets_time_to_replicate_in_the_background(repository, workload):
    (repository / "adds.py").write_text(ADDS_WORKLOAD + FINAL_READS_METHOD)
    skips_a_node = GOSSIP_PATTERN.replace("in self.nodes", "in self.nodes[1:]")
    for code, verdict in ((GOSSIP_PATTERN, "pass"), (skips_a_node, "fail")):
        (repository / "ids.py").write_text(code)
        result = simulate(repository / "ids.toml", {"faults": [], "workload.kind": workload})
        assert result.verdict == verdict, result.why


@pytest.mark.thorough
def test_a_workload_without_final_reads_is_told_to_add_them(repository):
    (repository / "adds.py").write_text(ADDS_WORKLOAD)
    (repository / "ids.py").write_text(GOSSIP_PATTERN)
    result = simulate(repository / "ids.toml", {"faults": [], "workload.kind": "adds.py"})
    assert result.verdict == "unknown"
    assert "In adds.py, let `final()` return" in result.why


def test_spawning_a_coroutine_shows_the_line_and_the_right_call(repository):
    (repository / "ids.py").write_text(GOSSIP_PATTERN.replace("self.gossip, peer", "self.gossip(peer)"))
    with pytest.raises(chaosctl.ChaosctlError, match=r"ids.py, line 14: TypeError: write spawn\(task, argument\)"):
        simulate(repository / "ids.toml")


@pytest.mark.thorough
def test_own_node_fault_pauses_its_node(repository):
    (repository / "ids.py").write_text(FIXED_IDS)
    freeze = {"kind": "freeze.py", "target": "n1", "duration": "2s"}
    result = simulate(repository / "ids.toml", {"faults": [freeze]})
    assert result.verdict == "pass", result.why
    assert result.metrics.value("latency-max") > 1.5, "an early request waits for most of the pause"


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("file", "method"), [("own_keys.py", "request"), ("corrupt.py", "impose"), ("busiest_node.py", "measure")]
)
def test_an_async_method_that_would_never_run_is_bad_input(repository, file, method):
    (repository / file).write_text(FILES[file].replace(f"def {method}", f"async def {method}"))
    with pytest.raises(chaosctl.BadInput, match=rf"{file}:\d+: write `def {method}` without"):
        simulate(repository / "own.toml")


# Errors in the user's code.


def plant_error(file, before):
    """Insert a division by zero, and return what a message must say about it."""
    head, statement, tail = file.read_text().partition(before)
    file.write_text(f"{head}1 / 0; {statement}{tail}")
    return f"{file.name}, line {len(head.splitlines())}: ZeroDivisionError"


@pytest.mark.conformance
@pytest.mark.parametrize("runtime", ["--simulate", pytest.param("--slowdown 1", marks=ON_PROCESSES)])
def test_an_error_in_a_role_fails_the_run_with_its_line(repository, runtime):
    write_with_sibling(repository, FIXED_IDS)
    place = plant_error(repository / "protocol" / "roles.py", "self.last += 1")
    run_chaosctl(f"run {runtime} --set recovery_timeout=1s repository/ids.toml", exit_code=1)
    why = json.loads(run_chaosctl("report --json --all"))["verdict"]["why"]
    assert f"Error in your code: {place}" in why
    assert "on_exit" not in why, "a restart would hide the error"


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("file", "statement"),
    [("own_keys.py", "key, value ="), ("corrupt.py", "effect.change"), ("busiest_node.py", "nodes =")],
)
def test_an_error_outside_of_nodes_shows_its_line(repository, file, statement):
    place = plant_error(repository / file, statement)
    with pytest.raises(chaosctl.ChaosctlError, match=f"^Error in your code: {place}"):
        simulate(repository / "own.toml")


# Which copy of the user's code runs.


@pytest.mark.thorough
def test_a_run_folder_cannot_bring_code(repository):
    folder = simulate(repository / "own.toml", {"workload.rate": 10}, results="results").folder
    run_chaosctl(f"check {folder}")
    for name in ("own_keys.py", "corrupt.py", "busiest_node.py"):
        (folder / name).write_text("open('executed', 'w').close()")
    for options in ("--all", "--json", "--markdown", "--html --junit junit.xml"):
        run_chaosctl(f"report {folder} {options}")
    for name in ("check", "replay", "shrink"):
        with pytest.raises(chaosctl.BadInput, match="you have never run"):
            run_chaosctl(f"{name} {folder}")
    assert not Path("executed").exists()


@pytest.mark.conformance
def test_experiments_in_one_command_keep_their_modules_apart(repository):
    write_with_sibling(repository, BUGGY_IDS)
    write_with_sibling(shutil.copytree(repository, Path("fixed")), FIXED_IDS)
    run_chaosctl("run --simulate --seed 1 --set disk.sync=200ms repository/ids.toml fixed/ids.toml", exit_code=1)


@pytest.mark.processes
@pytest.mark.conformance
def test_a_baseline_guards_the_code_in_another_checkout(repository, monkeypatch):
    monkeypatch.setattr("chaosctl.search.baselines.simulated.SEEDS", range(12))
    (repository / "ids.py").write_text(FIXED_IDS)
    (repository / "ids.toml").write_text('highlight = ["busiest_node.py"]\n' + FILES["ids.toml"])
    run_chaosctl("run --simulate --save-baseline repository/ids.toml")
    slower = FIXED_IDS.replace(SYNC_LINE, 3 * f"{SYNC_LINE}        await self.sleep(0.02)\n")
    for name, code, exit_code in (("same", f"{FIXED_IDS}# A comment.", 0), ("slower", slower, 1)):
        (shutil.copytree(repository, Path(name)) / "ids.py").write_text(code)
        run_chaosctl(f"run --simulate --seed 1 --baseline {name}/ids.toml", exit_code=exit_code)


@pytest.mark.processes
@pytest.mark.conformance
def test_explore_and_compare_use_own_files(repository):
    (repository / "ids.py").write_text(
        FIXED_IDS.replace('self.store.get("last", int, 0)', "0")
    )  # Only a crash shows it.
    run_chaosctl("explore repository/ids.toml --set workload.rate=2 --set system.nodes=1", exit_code=1)
    run_chaosctl("run --simulate results/ids/latest/experiment.toml", exit_code=1)
    (repository / "ids.py").write_text(FIXED_IDS)
    assert "busiest_node.py" in run_chaosctl("compare repository/own.toml repository/ids.toml --seeds 2 --json")


@pytest.mark.processes
@pytest.mark.conformance
def test_dask_workers_need_no_files_and_keep_no_old_ones(repository):
    distributed = pytest.importorskip("distributed")
    with distributed.LocalCluster(n_workers=1, threads_per_worker=1, dashboard_address=None) as cluster:
        for code, verdict in ((BUGGY_IDS, "fail"), (FIXED_IDS, "pass")):
            write_with_sibling(repository, code)
            text = dump(load_file(repository / "ids.toml", catalogue(), ["disk.sync=200ms"]))
            hidden = repository.rename("hidden")
            [(_, result)] = DaskPool(run_seed, cluster.scheduler_address).run([SeedJob(text, 1)])
            assert result.verdict == verdict
            hidden.rename(repository)
