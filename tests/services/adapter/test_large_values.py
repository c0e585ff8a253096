"""With `value_size`, a service gets large texts, the history keeps small numbers, and a damaged text fails the run."""

import zlib
from pathlib import Path

import pytest
from typer.testing import CliRunner

import chaosctl
from chaosctl.cli.app import app
from chaosctl.experiment.load import load
from chaosctl.runner.catalogue import catalogue
from chaosctl.services.adapter.padding import with_padded_values, without_padding
from chaosctl.support.errors import BadInput

STORE = """
import http.server, json, socketserver, sys

port, bug, sizes_file = sys.argv[1:]
values, messages = {}, []

def stored(text, old):
    print(len(str(text)), file=open(sizes_file, "a"))
    if bug == "cuts":
        return text[:4096]
    if bug == "mixes" and old:
        return text[:4096] + old[4096:]
    return text

class Store(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200 if self.path in ("/", *values) else 404, values.get(self.path))

    def do_PUT(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        old = values.get(self.path)
        if body.get("from", old) != old:
            return self.answer(409)
        values[self.path] = stored(body["value"], old)
        self.answer(200)

    def do_POST(self):
        messages.append(stored(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["value"], None))
        self.answer(200)

    def do_DELETE(self):
        self.answer(*(200, messages.pop(0)) if messages else [404])

    def answer(self, status, value=None):
        self.wfile.write(f"HTTP/1.0 {status} -\\r\\n\\r\\n{json.dumps({'value': value})}".encode())

http.server.HTTPServer.server_bind = socketserver.TCPServer.server_bind  # No reverse DNS lookup.
http.server.HTTPServer.request_queue_size = 64
http.server.HTTPServer(("127.0.0.1", int(port)), Store).serve_forever()
"""

DRIVER = """
from chaosctl import System

class Memory(System):
    ports = (80,)
    workloads = ("key-value",)
    has_text_values = True
    values = {}

    def start(self): return [["sleep", "600"]]
    def connect(self): return object()
    def read(self, client, key): return self.values.get(key)
    def write(self, client, key, value): self.values[key] = value.encode()
"""

READ = 'operations.read = { get = "/{key}", extract = "value", missing = 404 }\n'
WRITE = 'operations.write = { put = "/{key}", body = { value = "{value|text}" } }\n'
CAS = 'operations.cas = { put = "/{key}", body = { from = "{from|text}", value = "{to|text}" } }\n'
QUEUE = """
operations.enqueue = { post = "/", body = { value = "{value|text}" } }
operations.dequeue = { delete = "/", extract = "value", missing = 404 }
"""


def experiment(service: str, size: str = '"5KiB"') -> str:
    return f"""workload.options.value_size = {size}
        workload.rate = 50
        workload.timeout = "10s"
        duration = "1s"
        grace = "0s"
        faults = []
        [system]
        nodes = 1
        [system.service]
        {service}
    """


def program(operations: str, bug: str = "none") -> str:
    start = f'["python3", "store.py", "{{port:80}}", "{bug}", "{Path("sizes").absolute().as_posix()}"]'
    return f'start = {start}\nready = "http://{{listen:80}}/"\n{operations}'


def write_files(text: str) -> str:
    Path("store.py").write_text(STORE)
    Path("driver.py").write_text(DRIVER)
    Path("large.toml").write_text(text)
    return "large.toml"


# Runs.


@pytest.mark.processes
@pytest.mark.thorough
def test_store_gets_texts_of_that_size_and_the_history_keeps_numbers():
    result = chaosctl.run(write_files(experiment(program(READ + WRITE + CAS))))
    assert result.checks["linearizable"].result == "pass"
    assert set(Path("sizes").read_text().split()) == {"5120"}
    successes = [row for row in result.history if row.type == "ok"]
    assert {row.f for row in successes} == {"read", "write", "cas"}
    assert all(isinstance(row.value[1], int | None) for row in successes if row.f == "read")


@pytest.mark.processes
@pytest.mark.thorough
def test_driver_may_return_bytes():
    result = chaosctl.run(write_files(experiment('kind = "driver.py"')))
    assert result.checks["linearizable"].result == "pass"


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize(
    ("operations", "bug", "promise", "description"),
    [
        pytest.param(READ + WRITE, "cuts", [], "cut off after 4096 of 5120 bytes", id="cut off"),
        pytest.param(READ + WRITE, "mixes", ["eventual"], "with wrong bytes from offset 409", id="mixed"),
        pytest.param(QUEUE, "cuts", [], "cut off after 4096 of 5120 bytes", id="queue"),
    ],
)
def test_damaged_value_fails_the_run(operations, bug, promise, description):
    overrides = {"expect.promise": promise, "settle": "0s"} if promise else {}
    result = chaosctl.run(write_files(experiment(program(operations, bug))), overrides=overrides)
    assert result.verdict == "fail"
    assert any(description in check.why for check in result.checks.values() if check.result == "fail")


@pytest.mark.processes
@pytest.mark.conformance
@pytest.mark.parametrize(
    ("write", "size", "has_note"),
    [
        pytest.param(WRITE, "0", True, id="small texts"),
        pytest.param(WRITE, '"1KiB"', False, id="large texts"),
        pytest.param(WRITE.replace("|text", ""), "0", False, id="numbers"),
    ],
)
def test_the_report_names_the_option_only_if_it_would_help(write, size, has_note):
    screen = CliRunner().invoke(app, ["run", "--all", write_files(experiment(program(READ + write), size))]).output
    assert "PASS" in screen
    assert ("workload.options.value_size" in screen) == has_note


# The texts.


def text_of(value: object, size: int = 100) -> str:
    return with_padded_values({"type": "write", "key": 0, "value": value}, size)["value"]


@pytest.mark.parametrize("size", [1, 100])
@pytest.mark.parametrize("value", [0, 17, -3, "a word", [1, 2]])
def test_any_value_of_a_script_comes_back(value, size):
    assert without_padding(text_of(value, size), size) == value


def test_compression_leaves_more_than_half():
    assert len(zlib.compress(text_of(17, 8192).encode())) > 4096


@pytest.mark.parametrize(
    ("answer", "recorded"),
    [
        (None, None),
        ([text_of(17), text_of(18)], [17, 18]),
        (text_of(17)[:99], "17 cut off after 99 of 100 bytes"),
        (f'"{text_of(17)}"'[:51], "17 cut off after 50 of 100 bytes"),  # The JSON string itself is cut off.
        (text_of(17) + "b", "17 with wrong bytes from offset 100"),
        (text_of(17)[:40] + "\0" * 60, "17 with wrong bytes from offset 40"),
        ("x" * 100, "100 bytes that begin with 'xxxxxxxxxxxxxxxx'"),
        (17, "2 bytes that begin with '17'"),
    ],
    ids=["missing", "siblings", "cut", "cut JSON", "longer", "zeroed", "foreign", "no padding"],
)
def test_only_the_whole_text_counts_as_its_value(answer, recorded):
    assert without_padding(answer, 100) == recorded


# Files.


def error_of(text: str) -> str:
    try:
        load(text, catalogue(), file="large.toml")
    except BadInput as error:
        return str(error).splitlines()[0]
    return ""


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("request_keys", "is_text"),
    [
        ('put = "/{key}", body = "{value}"', True),
        ('put = "/{key}/{value}"', True),
        ('put = "/{key}", body = "value={value}"', True),
        ('put = "/", body = { key = "{key}", value = "{value|base64}" }', True),
        ("""put = "/", body = '{"key": {key}, "value": "{value}"}'""", True),
        ("""put = "/", body = '{"key": {key}, "value": {value}}'""", False),
        ('put = "/{key}", body = { value = "{value}" }', False),
        ('put = "/", body = { rows = [["{key}", "{value}"]] }', False),
    ],
)
def test_json_number_cannot_be_large(request_keys, is_text):
    error = error_of(experiment(program(f"{READ}operations.write = {{ {request_keys} }}")))
    expected = (
        "large.toml:1:1: workload.options.value_size: needs values that are text, but `write` sends {value} as a JSON "
        'number. If your API takes text, write "{value|text}".'
    )
    assert error == ("" if is_text else expected)


@pytest.mark.parametrize(
    ("system", "problem"),
    [
        ('system.pattern = "raft"', "these nodes get numbers"),
        ('system.command = ["./node"]\nworkload.kind = "key-value"', "these nodes get numbers"),
        ('system.service.kind = "postgresql"', 'unknown option "value_size"'),
        ('system.service.kind = "integers.py"', "has_text_values = True"),
    ],
)
def test_system_without_text_rejects_the_option(system, problem):
    Path("integers.py").write_text(DRIVER.replace("has_text_values = True", ""))
    error = error_of(f'workload.options.value_size = "8KiB"\nduration = "1s"\nfaults = []\n{system}')
    assert error.startswith("large.toml:1:1: workload.options.value_size: ")
    assert problem in error


@pytest.mark.parametrize(
    ("size", "problem"),
    [('"8kb"', 'such as "100B", "8KiB"'), ('"4097KiB"', "at most 4MiB"), ("-1", "must not be negative")],
)
def test_wrong_size_is_an_error(size, problem):
    assert problem in error_of(experiment('kind = "etcd"', size))
