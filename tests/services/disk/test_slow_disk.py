"""A slow disk holds back every way to sync and nothing else, keeps no process alive, and gives no empty pass."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaosctl.cli.app import app
from chaosctl.services.process.call_filter import can_filter

pytestmark = [pytest.mark.processes, pytest.mark.skipif(not can_filter(), reason="this machine cannot hold a call")]

STALLED_DISK = """
import os, queue, signal, subprocess, sys, time
from pathlib import Path
from chaosctl.services.adapter.call_dispatcher import CallDispatcher
from chaosctl.services.disk.slow_disk import DISK_CALLS, SlowDisk
from chaosctl.support.process_tree import signal_tree

effects = queue.SimpleQueue()
disk = SlowDisk(DISK_CALLS, lambda: effects.put(None))
dispatcher = CallDispatcher(sys.exit, disk=disk)

def start(code, delay_s=3600):
    disk.set_delay(delay_s)
    opening = "from os import *; import mmap; file = open('file', O_RDWR | O_CREAT); write(file, b'a'); "
    return dispatcher.run(lambda: subprocess.Popen([sys.executable, "-S", "-c", opening + code]))
"""

SYNCS = [
    "fsync(file)",
    "fdatasync(file)",
    "fsync(open('.', O_RDONLY))",
    "mmap.mmap(file, 1).flush()",
    "write(dup(open('file', O_WRONLY | O_SYNC)), b'b')",
    "pwrite(open('file', O_WRONLY | O_DSYNC), b'b', 0)",
    "pwritev(file, [b'b'], 0, RWF_DSYNC)",
]


def with_stalled_disk(script):
    """Return the output, once every process has closed it. A filter is for good, so this needs a new process."""
    return subprocess.check_output([sys.executable, "-c", STALLED_DISK + script], text=True, timeout=100)


@pytest.mark.thorough
def test_only_syncs_wait_and_for_their_delay_or_until_the_repair():
    with_stalled_disk(f"""
assert start("pwrite(file, b'b', 0); write(pipe()[1], b'b'); write(open(devnull, O_RDWR | O_SYNC), b'b')").wait() == 0
assert effects.empty()
for code in {SYNCS}:
    program = start(code)
    effects.get()
    assert program.poll() is None, code
    disk.set_delay(0)
    assert program.wait() == 0, code
began_s = time.monotonic()
assert start("fsync(file); fsync(file)", 0.1).wait() == 0 and time.monotonic() - began_s >= 0.2
""")


@pytest.mark.thorough
def test_a_program_in_a_stalled_sync_can_be_paused_and_killed():
    with_stalled_disk("""
program = start("import _thread, time; fork() and wait(); _thread.start_new_thread(time.sleep, (200,)); fsync(file)")
effects.get()
child = int(Path(f"/proc/{program.pid}/task/{program.pid}/children").read_text())
signal_tree(program.pid, signal.SIGSTOP)
while not any(") T " in stat.read_text() for stat in Path(f"/proc/{child}/task").glob("*/stat")):
    time.sleep(0.01)
signal_tree(program.pid, signal.SIGKILL)
""")


@pytest.mark.thorough
def test_a_stalled_sync_fails_when_its_holder_is_gone():
    script = "start('import atexit; atexit.register(mkdir, \"woke\"); fsync(file)'); effects.get(); os._exit(0)"
    with_stalled_disk(script)
    assert Path("woke").exists()


PROGRAM = """
import os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def do_POST(self):
        with open("orders", "a") as orders:
            print(self.path[1:], file=orders, flush=True)
            if "SYNCS" in os.environ:
                os.fsync(orders)
        self.do_GET()

HTTPServer(("127.0.0.1", int(sys.argv[1])), Api).serve_forever()
"""

EXPERIMENT = """name = "disk"
duration = "300ms"
grace = "0s"
settle = "0s"
faults = [{ kind = "disk", mode = "slow", sync = "10ms", target = "api", at = "0s" }]
workload = { rate = 10, timeout = "30s" }
expect.effects.order.command = ["cat", "orders"]
expect.pending.nothing.command = ["echo", "0"]
[system.services.api]
start = [PYTHON, "app.py", "{port:80}"]
ready = "http://{listen:80}/"
operations.order = { post = "/{id}" }
""".replace("PYTHON", json.dumps(sys.executable))


def report_of(*overrides):
    for name, text in {"orders": "", "app.py": PROGRAM, "disk.toml": EXPERIMENT}.items():
        Path(name).write_text(text)
    result = CliRunner().invoke(app, ["run", "disk.toml", *(f"--set={override}" for override in overrides)])
    return result.output or str(result.exception)


@pytest.mark.thorough
def test_a_program_that_never_syncs_does_not_pass():
    assert "UNKNOWN" in report_of()
    assert "saw no fsync" in Path("results/disk/latest/verdict.json").read_text()


@pytest.mark.conformance
def test_a_program_that_syncs_passes():
    assert "PASS" in report_of("duration=3s", "system.environment.SYNCS=yes")


def test_what_cannot_work_is_refused_before_the_run(monkeypatch):
    monkeypatch.setattr("chaosctl.services.deployment.subject.can_filter", lambda: False)
    assert "The fault disk cannot run here" in report_of()
    assert not list(Path().glob("results/*/*/nodes"))
