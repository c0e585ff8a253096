"""The process runtime, with small programs such as `cat` and `sh` as nodes.

Each test defines an async scenario, which the `run` fixture calls with a `Cluster`. An incarnation is one life
of a node, counted from 0. The supervisor is the process that starts the nodes.
"""

import itertools
import json
import math
import os
import signal
import sys
import time
import uuid
from collections import defaultdict
from pathlib import Path

import psutil
import pytest
import trio

from chaosctl.node.host import Settings
from chaosctl.runner.runtimes.cpu_probe import MANY_NODES
from chaosctl.runner.runtimes.processes import Processes
from chaosctl.runner.runtimes.runtime import Launch
from chaosctl.runner.runtimes.supervisor import Supervisor
from chaosctl.support.errors import RunError
from chaosctl.support.units import NS_PER_MS
from tests.conftest import HANG_TIMEOUT_S
from tests.runner.runtimes.leftovers import (
    MARK_VARIABLE,
    children_of,
    marked_processes,
    open_pipes_and_sockets,
    wait_for_leftovers,
)

pytestmark = pytest.mark.processes

MIB = 1 << 20
MANY_LINES = 5_000
"""Far more than one read of a pipe returns."""

INIT = b'{"src":"c0","dest":"n1","body":{"type":"init","msg_id":1,"node_id":"n1","node_ids":["n1","n2","n3"]}}'


class Cluster:
    """Starts nodes on a runtime, and records the runtime's callbacks in order."""

    def __init__(self, runtime, folder, supervisor):
        self.runtime = runtime
        self.folder = folder
        self.supervisor_pid = supervisor.process.pid

        self.log = []  # (node, line or "exit"), of all nodes.
        self.lines = defaultdict(list)  # The output of each node.
        self.exits = {}  # The exit status by (node, incarnation).
        self.unread = {}  # How many lines of input each node had left when it exited.
        self.problems = []  # (node, why, line) for each invalid line.

        runtime.on_line = self.on_line
        runtime.on_exit = self.on_exit
        runtime.on_problem = self.on_problem

    def on_line(self, node, line):
        self.log.append((node, line))
        self.lines[node].append(line)

    def on_exit(self, node, incarnation, status):
        self.log.append((node, "exit"))
        self.exits[node, incarnation] = status
        self.unread[node] = self.runtime.unread_line_count(node)

    def on_problem(self, node, why, line):
        self.problems.append((node, why, line))

    def start(self, node, *command, incarnation=0, wipe=False):
        settings = Settings(directory=str(self.folder / node / "data"), incarnation=incarnation)
        self.runtime.start(Launch(node, incarnation, command, settings, wipe))

    def start_built_in(self, node, incarnation=0):
        """Start a node of a built-in pattern, and send it init."""
        directory = str(self.folder / node / "data")
        settings = Settings(pattern="raft-election", directory=directory, incarnation=incarnation)
        self.runtime.start(Launch(node, incarnation, command=None, settings=settings))
        self.runtime.deliver(node, INIT)

    async def wait_for_init_ok(self, node):
        await self.wait_until(lambda: any(b"init_ok" in line for line in self.lines[node]))

    async def wait_for_exit(self, node):
        """Wait until the node's first incarnation has exited."""
        await self.wait_until(lambda: (node, 0) in self.exits)

    async def wait_until(self, condition):
        with trio.fail_after(HANG_TIMEOUT_S):
            while not condition():  # noqa: ASYNC110 - conditions look at other processes too.
                await trio.sleep(0.001)


def is_running(pid):
    """Return whether a process exists. `pid` is a line of output, as from `echo $!`."""
    return psutil.pid_exists(int(pid))


def is_stopped(pid):
    return psutil.Process(int(pid)).status() == psutil.STATUS_STOPPED


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Run an async function with a fresh runtime, and check that it leaves no process behind."""
    mark = uuid.uuid4().hex
    monkeypatch.setenv(MARK_VARIABLE, mark)

    async def with_runtime(scenario, supervisor):
        async with Processes(supervisor) as runtime:
            await scenario(Cluster(runtime, tmp_path, supervisor))

    def run_scenario(scenario):
        with Supervisor() as supervisor:
            trio.run(with_runtime, scenario, supervisor)
        assert [process for process in marked_processes(mark) if not process.startswith(f"{os.getpid()}:")] == []

    return run_scenario


@pytest.mark.thorough
def test_input_and_output_keep_their_order(run):
    async def scenario(cluster):
        cluster.start("n1", "cat")
        expected = [b'{"number":%d}' % number for number in range(MANY_LINES)]
        for line in expected:
            assert cluster.runtime.deliver("n1", line)
        await cluster.wait_until(lambda: len(cluster.lines["n1"]) == MANY_LINES)
        assert cluster.lines["n1"] == expected

    run(scenario)


@pytest.mark.conformance
def test_a_large_cluster_gets_input_only_after_all_nodes_have_started(run):
    slow_start = "i=0; while [ $i -lt 100000 ]; do i=$((i + 1)); done; echo started; exec cat"

    async def scenario(cluster):
        others = [f"n{number}" for number in range(2, 2 + MANY_NODES)]
        cluster.start("n1", "sh", "-c", slow_start)
        for node in others:
            cluster.start(node, "cat")
            cluster.runtime.deliver(node, b"first")
        await cluster.wait_until(lambda: all(cluster.lines[node] for node in others))
        assert cluster.log[0] == ("n1", b"started")

    run(scenario)


@pytest.mark.thorough
def test_exit_status_is_reported_after_all_output(run):
    async def scenario(cluster):
        cluster.start("n1", "sh", "-c", "seq 1 9000; exit 3")
        await cluster.wait_for_exit("n1")
        assert cluster.exits["n1", 0] == 3
        assert len(cluster.lines["n1"]) == 9000
        assert cluster.log[-1] == ("n1", "exit")

    run(scenario)


@pytest.mark.thorough
def test_kill_loses_no_output(run, tmp_path):
    (tmp_path / "lines").write_bytes(b"0123456789\n" * MANY_LINES)  # Less than a pipe holds: written by one call.

    async def scenario(cluster):
        def kill_at_the_first_line(node, line):
            cluster.runtime.kill(node)
            cluster.on_line(node, line)

        cluster.runtime.on_line = kill_at_the_first_line
        script = "import os, time; os.write(1, open('../../lines', 'rb').read()); time.sleep(99)"
        cluster.start("n1", sys.executable, "-c", script)
        await cluster.wait_for_exit("n1")
        assert cluster.exits["n1", 0] == -signal.SIGKILL
        assert len(cluster.lines["n1"]) == MANY_LINES

    run(scenario)


@pytest.mark.thorough
def test_kill_ends_the_process_group(run):
    async def scenario(cluster):
        cluster.start("n1", "sh", "-c", "sleep 1000 & echo $!; wait")
        await cluster.wait_until(lambda: cluster.lines["n1"])
        assert is_running(cluster.lines["n1"][0])
        cluster.runtime.kill("n1")
        await cluster.wait_until(lambda: ("n1", 0) in cluster.exits and not is_running(cluster.lines["n1"][0]))

    run(scenario)


@pytest.mark.thorough
def test_children_are_killed_when_their_node_exits(run):
    async def scenario(cluster):
        cluster.start("n1", "sh", "-c", "sleep 1000 & echo $!; exit 0")
        await cluster.wait_for_exit("n1")
        await cluster.wait_until(lambda: not is_running(cluster.lines["n1"][0]))

    run(scenario)


@pytest.mark.thorough
def test_a_daemonized_child_neither_delays_the_exit_nor_survives_the_run(run):
    async def scenario(cluster):
        daemon = "subprocess.Popen([sys.executable, '-c', 'import time; time.sleep(1000)'], start_new_session=True)"
        cluster.start("n1", sys.executable, "-c", f"import subprocess, sys; {daemon}; sys.exit(5)")
        await cluster.wait_until(lambda: cluster.exits.get(("n1", 0)) == 5)

    run(scenario)  # The fixture checks for leftover processes.


@pytest.mark.thorough
def test_a_node_killed_during_startup_can_restart_immediately(run):
    async def scenario(cluster):
        def start_again(node, incarnation, status):
            cluster.on_exit(node, incarnation, status)
            if incarnation < 3:
                cluster.start(node, "cat", incarnation=incarnation + 1)
                cluster.runtime.kill(node)

        cluster.runtime.on_exit = start_again
        cluster.start("n1", "cat")
        cluster.runtime.kill("n1")
        await cluster.wait_until(lambda: ("n1", 3) in cluster.exits)
        assert set(cluster.exits.values()) == {-signal.SIGKILL}

    run(scenario)


@pytest.mark.thorough
def test_a_paused_node_reads_its_bounded_inbox_after_resuming(run):
    async def scenario(cluster):
        cluster.start("n1", "cat")
        cluster.runtime.deliver("n1", b"awake")
        await cluster.wait_until(lambda: cluster.lines["n1"])
        cluster.runtime.pause("n1")
        line = b"x" * 100
        accepted = 0
        for _ in range(40):  # In pieces, so that the writer can fill the pipe in between.
            accepted += sum(cluster.runtime.deliver("n1", line) for _ in range(1000))
            await trio.sleep(0.002)
        assert 10_000 + 500 < accepted < 12_000  # 64 KiB in the pipe, as much half written, then 10,000 lines.
        assert cluster.lines["n1"] == [b"awake"]
        cluster.runtime.resume("n1")
        await cluster.wait_until(lambda: len(cluster.lines["n1"]) == accepted + 1)

    run(scenario)


@pytest.mark.thorough
@pytest.mark.parametrize("pauses_only_children", [False, True])
def test_a_pause_stops_the_parent_of_a_server_unless_it_is_our_adapter(run, pauses_only_children):
    """PostgreSQL's first process accepts connections. If it went on, a paused server would serve new clients."""

    async def scenario(cluster):
        command = ("sh", "-c", "sleep 1000 & echo $$; echo $!; wait")
        settings = Settings(directory=str(cluster.folder / "data"))
        cluster.runtime.start(
            Launch("db", 0, command, settings, has_detached_children=True, pauses_only_children=pauses_only_children)
        )
        await cluster.wait_until(lambda: len(cluster.lines["db"]) == 2)
        parent, child = cluster.lines["db"]

        cluster.runtime.pause("db")
        await cluster.wait_until(lambda: is_stopped(child) and is_stopped(parent) != pauses_only_children)

    run(scenario)


@pytest.mark.thorough
def test_the_inbox_is_limited_to_64_mib(run):
    async def scenario(cluster):
        cluster.start("n1", "cat")
        cluster.runtime.pause("n1")
        line = b"x" * 1_000_000
        assert sum(cluster.runtime.deliver("n1", line) for _ in range(100)) == math.ceil(64 * MIB / len(line))

    run(scenario)


@pytest.mark.thorough
def test_user_modules_do_not_shadow_the_standard_library(run):
    Path("selectors.py").write_text("raise SystemExit('the wrong module')")

    async def scenario(cluster):
        cluster.start_built_in("n1")
        await cluster.wait_for_init_ok("n1")

    run(scenario)


@pytest.mark.thorough
def test_unread_lines_of_a_killed_node_are_counted(run):
    async def scenario(cluster):
        cluster.start("n1", "sh", "-c", "read line; read line; echo ready; sleep 1000")
        for number in range(3000):
            cluster.runtime.deliver("n1", b"%040d" % number)
        await cluster.wait_until(lambda: cluster.lines["n1"])
        await trio.sleep(0.01)  # The pipe fills.
        cluster.runtime.kill("n1")
        await cluster.wait_for_exit("n1")
        assert cluster.unread["n1"] == 3000 - 2  # A shell's read takes one byte at a time from a pipe.

    run(scenario)


@pytest.mark.thorough
def test_an_overlong_line_is_reported_and_skipped(run):
    async def scenario(cluster):
        cluster.start("n1", sys.executable, "-c", "print('before'); print('y' * 3_000_000); print('after')")
        await cluster.wait_for_exit("n1")
        assert cluster.lines["n1"] == [b"before", b"after"]
        assert [(node, why, len(line)) for node, why, line in cluster.problems] == [("n1", "line-too-long", 1024)]

    run(scenario)


@pytest.mark.thorough
def test_an_unfinished_line_is_reported_on_exit(run):
    async def scenario(cluster):
        cluster.start("n1", "printf", "whole\\nhalf")
        await cluster.wait_for_exit("n1")
        assert cluster.lines["n1"] == [b"whole"]
        assert cluster.problems == [("n1", "unfinished-line", b"half")]

    run(scenario)


@pytest.mark.thorough
def test_a_flooding_node_does_not_starve_another(run):
    async def scenario(cluster):
        cluster.start("n1", "yes", '{"src":"n1","dest":"n2","body":{"type":"flood"}}')
        cluster.start("n2", "cat")
        for number in range(50):
            cluster.runtime.deliver("n2", b"%d" % number)
            await cluster.wait_until(lambda number=number: len(cluster.lines["n2"]) > number)

    run(scenario)


@pytest.mark.conformance
@pytest.mark.parametrize("line", ["x", "request 17 " + "x" * 500], ids=["many lines", "many bytes"])
def test_a_flood_on_stderr_is_thinned_and_hides_no_later_line(run, tmp_path, line):
    async def scenario(cluster):
        flood = f"yes {line} | head -c 30000000"
        cluster.start("n1", "sh", "-c", f"(echo I complain; {flood}; echo; echo I give up; {flood}) >&2")
        await cluster.wait_for_exit("n1")

    run(scenario)
    log = (tmp_path / "n1" / "stderr.log").read_bytes()
    assert log.startswith(f"I complain\n{line}\n".encode())
    assert b"\nI give up\n" in log
    assert len(log) < 11 * MIB
    assert log.count(b"\n") < 150_000
    assert b"lines were dropped" in log[-100:]


@pytest.mark.thorough
def test_each_line_on_stderr_has_its_time_across_restarts(run, tmp_path):
    bounds_ns = []

    async def scenario(cluster):
        for word in ("first", "second"):
            bounds_ns.append(cluster.runtime.now_ns())
            cluster.exits.clear()
            cluster.start("n1", "sh", "-c", f"printf {word} >&2; kill -9 $$")
            await cluster.wait_for_exit("n1")
        bounds_ns.append(cluster.runtime.now_ns())

    run(scenario)
    assert (tmp_path / "n1" / "stderr.log").read_text() == "first\nsecond\n"
    first_end, first_ns, second_end, second_ns = map(int, (tmp_path / "n1" / "stderr.times").read_text().split())
    assert (first_end, second_end) == (6, 13)
    assert bounds_ns[0] < first_ns < bounds_ns[1] < second_ns < bounds_ns[2]


@pytest.mark.thorough
def test_command_runs_in_its_data_directory_and_finds_its_settings(run, tmp_path):
    Path("my_node.py").write_text("import os; print(os.getcwd()); print(os.environ['CHAOSCTL_NODE'])")

    async def scenario(cluster):
        cluster.start("n1", sys.executable, "my_node.py", incarnation=4)
        await cluster.wait_until(lambda: len(cluster.lines["n1"]) == 2)
        assert Path(cluster.lines["n1"][0].decode()) == tmp_path / "n1" / "data"
        assert json.loads(cluster.lines["n1"][1])["incarnation"] == 4

    run(scenario)


@pytest.mark.thorough
def test_wipe_deletes_the_data_of_one_node_only(run):
    async def scenario(cluster):
        for node in ("n1", "n2"):
            cluster.start(node, "sh", "-c", "mkdir -p deep; echo kept >deep/file")
        await cluster.wait_until(lambda: len(cluster.exits) == 2)
        for node in ("n1", "n2"):
            cluster.start(node, "sh", "-c", "cat deep/file || echo nothing", incarnation=1, wipe=node == "n1")
        await cluster.wait_until(lambda: len(cluster.exits) == 4)
        assert (cluster.lines["n1"], cluster.lines["n2"]) == ([b"nothing"], [b"kept"])

    run(scenario)


@pytest.mark.thorough
def test_a_missing_program_is_a_run_error(run):
    async def scenario(cluster):
        with pytest.raises(RunError, match="no such program: no-such-program"):
            cluster.start("n1", "no-such-program", "--option")

    run(scenario)


@pytest.mark.thorough
def test_a_missing_interpreter_exits_127_with_a_message(run, tmp_path):
    script = tmp_path / "script"
    script.write_text("#!/no/such/interpreter\n")
    script.chmod(0o755)

    async def scenario(cluster):
        cluster.start("n1", str(script))
        await cluster.wait_until(lambda: cluster.exits.get(("n1", 0)) == 127)

    run(scenario)
    assert "cannot execute" in (tmp_path / "n1" / "stderr.log").read_text()


@pytest.mark.thorough
def test_a_killed_supervisor_is_a_run_error_and_leaves_no_process(tmp_path, monkeypatch):
    mark = uuid.uuid4().hex
    monkeypatch.setenv(MARK_VARIABLE, mark)

    async def scenario(supervisor):
        async with Processes(supervisor) as runtime:
            cluster = Cluster(runtime, tmp_path, supervisor)
            cluster.start("n1", "sh", "-c", "sleep 1000 & echo up; wait")
            await cluster.wait_until(lambda: cluster.lines["n1"])
            supervisor.process.kill()
            await trio.sleep(HANG_TIMEOUT_S)

    with Supervisor() as supervisor, pytest.raises(RunError, match="process that starts the nodes exited"):
        trio.run(scenario, supervisor)
    assert wait_for_leftovers(mark) == []


@pytest.mark.thorough
def test_timers_fire_in_order_and_never_early(run):
    async def scenario(cluster):
        runtime = cluster.runtime
        start_ns = runtime.now_ns()
        fired = []

        def schedule(name, after_ms):
            due_ns = start_ns + after_ms * NS_PER_MS
            return runtime.call_at(due_ns, lambda: fired.append(name if runtime.now_ns() >= due_ns else "too early"))

        schedule("c", after_ms=6)
        schedule("a", after_ms=2)
        schedule("d", after_ms=6)
        schedule("b", after_ms=4)
        schedule("cancelled", after_ms=3).cancel()
        end_ns = start_ns + 7 * NS_PER_MS
        await runtime.sleep_until(end_ns)

        assert runtime.now_ns() >= end_ns
        await cluster.wait_until(lambda: len(fired) == 4)
        assert fired == ["a", "b", "c", "d"]

    run(scenario)


@pytest.mark.thorough
def test_after_a_stall_a_timer_still_fires_before_a_later_sleep_ends(run):
    async def scenario(cluster):
        runtime = cluster.runtime
        fired = []
        for number in range(10):  # trio wakes tasks in a random order.
            start_ns = runtime.now_ns()
            runtime.call_at(start_ns + NS_PER_MS, lambda: time.sleep(0.005))
            runtime.call_at(start_ns + 3 * NS_PER_MS, lambda number=number: fired.append(number))
            await runtime.sleep_until(start_ns + 4 * NS_PER_MS)
            assert number in fired

    run(scenario)


@pytest.mark.thorough
def test_exceptions_propagate_unwrapped(run):
    async def scenario(cluster):
        cluster.start("n1", "cat")
        raise RunError("it is mine")

    with pytest.raises(RunError, match="it is mine"):
        run(scenario)


@pytest.mark.thorough
def test_a_built_in_node_answers_init_after_each_restart(run):
    async def scenario(cluster):
        for incarnation in range(3):
            cluster.start_built_in("n1", incarnation)
            await cluster.wait_for_init_ok("n1")
            cluster.runtime.kill("n1")
            await cluster.wait_until(lambda i=incarnation: cluster.exits.get(("n1", i)) == -signal.SIGKILL)
            cluster.lines.clear()

    run(scenario)


@pytest.mark.thorough
@pytest.mark.linux
def test_forked_nodes_share_no_descriptors(run):
    """An inherited descriptor would keep a pipe open, so its reader would never see EOF."""

    async def scenario(cluster):
        for node in ("n1", "n2", "n3"):
            cluster.start_built_in(node)
        await cluster.wait_until(
            lambda: len(cluster.lines) == 3
        )  # A node closes inherited descriptors before it answers.

        supervisor_pipes = open_pipes_and_sockets(cluster.supervisor_pid)
        node_pipes = [open_pipes_and_sockets(pid) for pid in children_of(cluster.supervisor_pid)]
        for one, other in itertools.combinations([supervisor_pipes, *node_pipes], 2):
            assert not one.keys() & other.keys()
        for pipes in node_pipes:
            assert all(len(modes) == 1 for modes in pipes.values()), "a node has only one end of each pipe"

    run(scenario)
