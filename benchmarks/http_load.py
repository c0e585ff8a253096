"""How much HTTP load can chaosctl offer, and is the latency that it reports the server's?

chaosctl and k6 take turns against one fast server, with as many reads as writes. Each row is the median over the
rounds. chaosctl records every operation and message, as in any run. k6 keeps only its metrics.
"""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple

import chaosctl
from benchmarks.rows import Row, Size

CLIENTS = 16
RATE = 100
ROUNDS = {Size.TINY: 1, Size.NORMAL: 5, Size.LONG: 9}
DURATIONS = {Size.TINY: "1s", Size.NORMAL: "5s", Size.LONG: "10s"}

EXPERIMENT = """
name = "http-load"
grace = "0s"

[system.service.operations]
read = { get = "/kv/{key}", missing = 404 }
write = { put = "/kv/{key}", body = "{value}" }
"""

K6_SCRIPT = """
import http from "k6/http";

export const options = { scenarios: { load: JSON.parse(__ENV.SCENARIO) } };

export default function () {
  const url = `${__ENV.URL}/kv/${__ITER % 5}`;
  if (__ITER % 2) http.get(url);
  else http.put(url, String(__ITER));
}

export function handleSummary({ metrics }) {
  return { stdout: JSON.stringify([metrics.http_reqs.values.rate, metrics.http_req_duration.values.med]) };
}
"""


class Load(NamedTuple):
    """What both tools send. Without a rate, each client sends as fast as it can."""

    url: str
    duration: str
    rate: int | None = None


class Report(NamedTuple):
    """What a tool says about a load."""

    requests_per_s: float
    median_ms: float


def measure(size: Size) -> Iterator[Row]:
    with server() as url:
        steady, full = Load(url, DURATIONS[size], RATE), Load(url, DURATIONS[size])
        if shutil.which("k6"):
            yield _latency(steady, ROUNDS[size])
            yield _throughput(full, ROUNDS[size])
        else:
            yield Row(f"median latency at {RATE} requests/s", _run_chaosctl(steady).median_ms, "ms")
            yield Row("comparison with k6", None, note="k6 is not in the PATH")


def _latency(load: Load, rounds: int) -> Row:
    pairs = [(_run_chaosctl(load).median_ms, _run_k6(load).median_ms) for _ in range(rounds)]
    ours, theirs = map(median, zip(*pairs, strict=True))
    what = f"median latency at {RATE} requests/s, minus that of k6"
    note = f"{ours:.2f} ms; {_k6_version()}: {theirs:.2f} ms"
    return Row(what, ours - theirs, "ms", at_least=-0.5, at_most=0.5, note=note)


def _throughput(load: Load, rounds: int) -> Row:
    pairs = [(_run_chaosctl(load).requests_per_s, _run_k6(load).requests_per_s) for _ in range(rounds)]
    ours, theirs = map(median, zip(*pairs, strict=True))
    note = f"{ours:.0f}/s; {_k6_version()}: {theirs:.0f}/s"
    return Row(f"requests of {CLIENTS} clients, as a share of k6", ours / theirs, at_least=0.4, note=note)


def _run_chaosctl(load: Load) -> Report:
    overrides = {"system.service.endpoints": [load.url], "duration": load.duration, "workload.clients": CLIENTS}
    if load.rate:
        overrides["workload.rate"] = load.rate
    with TemporaryDirectory() as folder:
        file = Path(folder, "http-load.toml")
        file.write_text(EXPERIMENT)
        metrics = chaosctl.run(file, overrides=overrides, results=folder).metrics
    return Report(metrics.value("throughput"), metrics.value("latency-p50"))


def _run_k6(load: Load) -> Report:
    if load.rate:
        scenario = {"executor": "constant-arrival-rate", "rate": load.rate, "preAllocatedVUs": CLIENTS}
    else:
        scenario = {"executor": "constant-vus", "vus": CLIENTS}
    scenario["duration"] = load.duration
    variables = [f"--env=URL={load.url}", f"--env=SCENARIO={json.dumps(scenario)}"]
    command = ["k6", "run", "--quiet", "--no-usage-report", *variables, "-"]
    return Report(*json.loads(subprocess.check_output(command, input=K6_SCRIPT, text=True)))


def _k6_version() -> str:
    return subprocess.check_output(["k6", "version"], text=True).partition("(")[0].strip()


@contextmanager
def server() -> Iterator[str]:
    """Run the server, and yield its URL."""
    command = [sys.executable, str(Path(__file__).with_name("http_server.py"))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        yield f"http://127.0.0.1:{int(process.stdout.readline())}"
