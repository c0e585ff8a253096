"""The model checker gets the same script from a user's declared workload as from the built-in one."""

from itertools import count
from pathlib import Path
from typing import NamedTuple

import pytest
from typer.testing import CliRunner

from chaosctl import Invocation, Semantics, Workload
from chaosctl.cli.app import app
from chaosctl.runner.catalogue import load_workload
from chaosctl.runner.workloads.parts.scripts import Scripts
from chaosctl.support.errors import ExitCode

NODES = ("n1", "n2", "n3")


class Declaration(NamedTuple):
    built_in: str
    options: dict[str, float]
    verbs: tuple[str, ...]
    """The load sends only the first two, because the others often need an earlier response."""
    is_keyed: bool


DECLARATIONS = [
    Declaration("key-value", {}, ("write", "read"), is_keyed=True),
    Declaration("key-value", {}, ("write", "read"), is_keyed=False),
    Declaration("key-value", {"cas": 0.2}, ("write", "read", "cas"), is_keyed=True),
    Declaration("key-value", {"deletes": 0.2}, ("write", "read", "delete"), is_keyed=True),
    Declaration("set", {}, ("add", "read", "remove"), is_keyed=True),
    Declaration("g-set", {}, ("add", "read"), is_keyed=False),
    Declaration("g-set", {"removes": 0.2}, ("add", "read", "remove"), is_keyed=False),
    Declaration("counter", {}, ("add", "read"), is_keyed=True),
    Declaration("g-counter", {}, ("add", "read"), is_keyed=False),
    Declaration("queue", {}, ("enqueue", "dequeue"), is_keyed=False),
]


def script_of(workload_type: type[Workload], **options: float) -> list[Invocation]:
    return workload_type(workload_type.Options(**options), NODES, {}).part(Scripts).small_script()


def steps_of(workload_type: type[Workload], script: list[Invocation]) -> list[tuple[str, str]]:
    return [(workload_type.semantics.verbs[each.f], each.node) for each in script]


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(("key_count", "read_ratio"), [(1, 0.5), (10**9, 0), (20, 0.99)])
@pytest.mark.parametrize("declared", DECLARATIONS)
def test_a_declaration_gives_the_steps_of_the_built_in_workload_on_one_key(declared, key_count, read_ratio):
    built_in = load_workload(declared.built_in)
    verbs = {f"my-{verb}": verb for verb in declared.verbs}
    write, read, *_ = verbs

    class Mine(Workload):
        operations = tuple(verbs)
        read_only = frozenset({"my-read"})
        semantics = Semantics(built_in.semantics.data_type, verbs, declared.is_keyed)

        def next(self, _client, random):
            f, value = (read, None) if random.random() < read_ratio else (write, random.randrange(6))
            return Invocation(f, [f"k{random.randrange(key_count)}", value] if declared.is_keyed else value)

    script = script_of(Mine)
    assert steps_of(Mine, script) == steps_of(built_in, script_of(built_in, **declared.options))
    if declared.is_keyed:
        assert len({each.value[0] for each in script}) == 1
    steps = [(verbs[each.f], each.value[1] if declared.is_keyed else each.value) for each in script]
    written = [value for verb, value in steps if verb == declared.verbs[0]]
    assert len(set(written)) == len(written)
    assert all(value == written[0] for verb, value in steps if verb == "remove")
    assert all(value[0] == written[0] for verb, value in steps if verb == "cas")


@pytest.mark.parametrize(("data_type", "write"), [("list-append", "append"), ("rw-register", "w")])
def test_declared_transactions_are_those_of_the_built_in_workload(data_type, write):
    values = count(1)

    class Mine(Workload):
        operations = ("run",)
        semantics = Semantics(data_type, {"run": "txn"})

        def next(self, client, random):
            return Invocation("run", [["r", random.randrange(1000), None], [write, client, next(values)]])

    expected = script_of(load_workload(f"txn-{data_type}"))
    assert [(each.value, each.node) for each in script_of(Mine)] == [(each.value, each.node) for each in expected]


def test_the_sends_to_one_log_alternate_with_polls_of_it():
    class Mine(Workload):
        operations = ("put", "fetch")
        read_only = frozenset({"fetch"})
        semantics = Semantics("log", {"put": "send", "fetch": "poll"})

        def next(self, client, random):
            key = str(random.randrange(20))
            return random.choice((Invocation("put", [key, client]), Invocation("fetch", {key: 0})))

    script = script_of(Mine)
    assert [each.f for each in script] == ["put", "fetch"] * 3
    assert len({next(iter(each.value)) for each in script}) == 1


def test_values_that_contradict_the_declaration_stay_as_they_are():
    class Mine(Workload):
        operations = ("put",)
        semantics = Semantics("register", {"put": "write"})

        def next(self, _client, _random):
            return Invocation("put", 7)

    assert {each.value for each in script_of(Mine)} == {7}


MANY_KEYS = """
from chaosctl import Invocation, Outcome, Semantics, Workload

class Mine(Workload):
    operations = ("get", "put")
    read_only = frozenset({"get"})
    semantics = Semantics("register", {"get": "read", "put": "write"})

    def next(self, client, random):
        f = random.choice(self.operations)
        return Invocation(f, [random.randrange(1000), random.getrandbits(32) if f == "put" else None])

    def request(self, invocation):
        key, value = invocation.value
        return {"type": self.semantics.verbs[invocation.f], "key": key, "value": value}

    def outcome(self, invocation, reply):
        key, value = invocation.value
        return Outcome("ok", [key, reply.get("value", value)])
"""


@pytest.mark.conformance
def test_verify_finds_a_read_before_the_fsync_with_a_workload_of_many_keys(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("mine.py").write_text(MANY_KEYS)
    Path("own.toml").write_text("""
    system = { pattern = "single", broken = "read-before-fsync", nodes = 1 }
    workload.kind = "mine.py"
    verify = { operations = 4, crashes = 1, slow_syncs = 1 }
    """)
    result = CliRunner().invoke(app, ["verify", "own.toml"])
    assert result.exit_code == 1, result.output
    assert "linearizable" in result.output


STORE = """
from typing import Any
from chaosctl import Message, Pattern, Role

class Read(Message):
    key: Any

class ReadOk(Message):
    value: Any

class Write(Message):
    key: Any
    value: Any

class WriteOk(Message):
    pass

class Store(Role):
    async def start(self):
        self.values = {}

    async def on_read(self, read: Read):
        value = self.values.get(read.key)
        if self.node_id != "n1" and (BUG != "stale cache" or read.key not in self.values):
            value = self.values[read.key] = (await self.rpc("n1", Read(key=read.key), 1, ReadOk)).value
        await self.reply(read, ReadOk(value=value))

    async def on_write(self, write: Write):  # The script sends each write to n1.
        if BUG != "no overwrite" or write.key not in self.values:
            self.values[write.key] = write.value
        await self.reply(write, WriteOk())

STORE = Pattern(name="store", summary="x", roles={"s": Store}, workloads=("mine.py",), checks=("linearizable",))
"""


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("bug", "values", "exit_code"),
    [
        ("no overwrite", [None, {"state": "on"}], ExitCode.REGRESSED),
        ("no overwrite", ["on"], ExitCode.UNKNOWN),
        pytest.param("stale cache", [1, 2], ExitCode.REGRESSED, marks=pytest.mark.conformance),
        pytest.param("none", [None, "on"], ExitCode.PASSED, marks=pytest.mark.conformance),
    ],
)
def test_verify_passes_no_register_with_a_basic_bug(bug, values, exit_code, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("mine.py").write_text(MANY_KEYS.replace("random.getrandbits(32)", f"random.choice({values})"))
    Path("store.py").write_text(f"{STORE}BUG = {bug!r}")
    Path("own.toml").write_text('system = { pattern = "store.py", nodes = 2 }\nverify.timers = 0')
    result = CliRunner().invoke(app, ["verify", "own.toml", "--workers", "1"])
    assert result.exit_code == exit_code, result.output
