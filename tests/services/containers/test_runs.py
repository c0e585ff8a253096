"""Compose projects on a real engine: true verdicts, the user's own stay untouched, and nothing stays behind."""

import json
import os
import re
import signal
import socket
import subprocess
import threading
from collections import Counter
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

import pytest

from chaosctl.services.containers.engine import connect_to_engine
from chaosctl.support.errors import ExitCode, MissingRequirement
from chaosctl.support.process_tree import descendants
from tests.conftest import skip_at_end
from tests.services.containers.conftest import (
    CHAOSCTL,
    chaosctl,
    copy_project,
    docker,
    text_of_results,
    things_of_chaosctl,
    verdict_of,
)
from tests.waiting import wait_until

# One at a time, because each test looks at all that the engine has.
pytestmark = [pytest.mark.linux, pytest.mark.processes, pytest.mark.xdist_group("containers"), pytest.mark.timeout(900)]


ONE_PROGRAM = """
name = "one"
duration = "10m"
faults = []
settle = "1s"
expect.pending.none = { command = ["sh", "-c", "echo 0"] }
system.compose = "compose.yaml"
system.services.api.operations.order = { get = "/?{id}" }
expect.effects.order = { command = ["sed", "-n", 's/.*GET .?\\([^ ]*\\) .*/\\1/p', "/tmp/log"] }
"""

HTTP_SERVER = {"command": ["sh", "-c", "exec python3 -m http.server 80 2>>/tmp/log"], "ports": ["80"]}


def write_one_program(**settings):
    """Write a project whose only program logs its requests. It has a build, a volume and a mounted folder."""
    api = HTTP_SERVER | {"build": ".", "volumes": ["data:/data", ".:/code"]} | settings
    api = {key: value for key, value in api.items() if value is not None}
    Path("compose.yaml").write_text(json.dumps({"services": {"api": api}, "volumes": {"data": {}}}))
    Path("Dockerfile").write_text("FROM python:3.11\nCOPY Dockerfile /\n")
    Path("chaos.toml").write_text(ONE_PROGRAM)


def state_of_the_users_project():
    containers = json.loads(docker("inspect", *docker("compose", "ps", "--all", "--quiet").split()))
    return {
        "containers": {
            container["Id"]: (container["State"]["StartedAt"], container["State"]["Status"]) for container in containers
        },
        "image": docker("images", "--quiet", "blog-app"),
        "posts": docker("exec", "blog-db", "psql", "-U", "blog", "-c", "SELECT key FROM posts"),
        "files": {path: path.read_text() for path in Path().glob("*.pid")},
    }


@pytest.mark.conformance
def test_every_fault_works_beside_the_same_project_started_by_hand():
    copy_project("blog")
    docker("compose", "build", "web")
    try:
        docker("compose", "up", "--detach")
        wait_until(Path("worker.pid").exists)
        insert = [
            "docker",
            "exec",
            "blog-db",
            "psql",
            "-h",
            "127.0.0.1",
            "-U",
            "blog",
            "-c",
            "INSERT INTO posts VALUES ('mine')",
        ]
        wait_until(lambda: subprocess.run(insert, check=False).returncode == 0)
        before = state_of_the_users_project()

        result = verdict_of("chaos.toml")

        assert state_of_the_users_project() == before
    finally:
        docker("compose", "down", "--volumes", "--rmi=local", "--timeout=0")
        docker("rmi", "blog-app")
    is_disturbed = result["verdict"] == "unknown" and skip_at_end(result["disturbance"])
    assert result["verdict"] == "pass" or is_disturbed, result["why"]
    results = text_of_results()
    assert "stopped by TERM" in results
    assert "blocked a call from mail-worker to smtp.example.com:587" in results
    assert "sesame" not in results


@pytest.mark.conformance
def test_services_that_end_by_themselves_run_once_and_a_worker_keeps_running():
    write_one_program()
    commands = {"first": "true", "second": "sleep 1", "create-invoices": "sleep 1000"}
    services = {name: {"image": "python:3.11", "command": command} for name, command in commands.items()}
    Path("compose.override.yaml").write_text(json.dumps({"services": services}))

    process = chaosctl("run", "chaos.toml", "--set=duration=3s")

    assert process.returncode == ExitCode.PASSED, process.stderr + process.stdout
    assert set(re.findall(r"services\.(\S+)\.once=true", process.stderr)) == {"first", "second"}


@pytest.mark.conformance
def test_mariadb_and_rabbitmq_are_read_with_the_projects_logins():
    copy_project("warehouse", "mariadb", "rabbitmq")

    result = verdict_of("chaos.toml")

    assert result["verdict"] == "pass", result["why"]
    assert "sesame" not in text_of_results()


@pytest.mark.conformance
def test_a_crash_and_a_pause_reach_the_container_itself():
    """The program writes a line every 50 ms. Its start and its silence show in its output."""
    ticks = "import time; print('started')\nwhile True: print('tick', time.time()); time.sleep(0.05)"
    write_one_program(command=["sh", "-c", f'python3 -u -c "{ticks}" & {HTTP_SERVER["command"][2]}'])
    pause = '{ kind = "pause", target = "api", at = "1s", duration = "6s" }'
    crash = '{ kind = "crash", target = "api", at = "10s", duration = "1s" }'

    verdict_of("chaos.toml", "--set", "duration=12s", "--set", f"faults=[{pause}, {crash}]")

    _, first_life, _second_life = Path("results/one/latest/nodes/api/stderr.log").read_text().split("started")
    times = [float(line.split()[1]) for line in first_life.splitlines() if line.startswith("tick")]
    assert max(later - earlier for earlier, later in pairwise(times)) > 2


@pytest.mark.conformance
@pytest.mark.parametrize("is_allowed", [False, True])
def test_a_call_to_the_outside_arrives_only_if_the_file_allows_it(is_allowed):
    greetings = []

    def receive_greeting(listener):
        with listener.accept()[0] as connection:
            greetings.append(connection.recv(5))

    with socket.create_server(("", 0)) as outside:
        threading.Thread(target=receive_greeting, args=[outside], daemon=True).start()
        host, port = f"{socket.gethostname()}.".lower(), outside.getsockname()[1]
        call = f"import socket; s = socket.create_connection(('{host}', {port})); s.send(b'hello'); s.recv(1)"
        write_one_program(command=["sh", "-c", f'python3 -c "{call}"; {HTTP_SERVER["command"][2]}'])
        allow = ["--set", f'system.allow=["{host[:-1]}:{port}"]'] * is_allowed

        process = chaosctl("run", "chaos.toml", "--all", "--set", "duration=2s", *allow)

    assert greetings == [b"hello"] * is_allowed
    assert ("blocked a call from api" in process.stdout) != is_allowed


SEND_UDP = """
import socket
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
udp.bind((socket.gethostbyname("api"), 8126))
network = udp.getsockname()[0].rsplit(".", 2)[0]
for host in (f"{network}.0.1", f"{network}.255.255", "255.255.255.255", "224.0.0.1", "statsd.example.com"):
    udp.sendto(b"from a container", (host, 8125))
socket.socket(type=socket.SOCK_DGRAM).sendto(b"inside", udp.getsockname())
print(udp.recv(99), flush=True)
"""

RECEIVE_UDP = """
import socket, sys
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("", 8125))
print(flush=True)
sys.stdin.read()
udp.sendto(b"nothing", ("127.0.0.1", 8125))
print(udp.recv(99).decode())
"""


@pytest.mark.conformance
def test_udp_does_not_reach_the_engines_machine_and_is_named():
    write_one_program(command=["sh", "-c", f"python3 /code/send.py; {HTTP_SERVER['command'][2]}"])
    Path("send.py").write_text(SEND_UDP)
    on_host = ["docker", "run", "--rm", "--interactive", "--network=host", "python:3.11", "python3", "-c", RECEIVE_UDP]
    with subprocess.Popen(on_host, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as receiver:
        receiver.stdout.readline()

        process = chaosctl("run", "chaos.toml", "--all", "--set", "duration=1s")

        assert receiver.communicate()[0] == "nothing\n"
    assert "blocked UDP from api to statsd.example.com:8125" in process.stdout
    assert ".0.1:8125" in process.stdout
    assert "b'inside'" in text_of_results()


@pytest.mark.conformance
def test_a_volume_that_is_bound_to_a_folder_is_copied_and_a_label_is_kept():
    command = f"rm /data/litter; cat /data/greeting; {HTTP_SERVER['command'][2]}"
    write_one_program(command=["sh", "-c", command], volumes=["data:/data", "./seed:/seed:ro,Z"])
    options = {"type": "none", "o": "bind", "device": "./seed"}
    Path("compose.override.yml").write_text(json.dumps({"volumes": {"data": {"driver_opts": options}}}))
    Path("seed").mkdir()
    Path("seed/greeting").write_text("hello from the folder\n")
    Path("seed/litter").touch()

    with subprocess.Popen([*CHAOSCTL, "run", "chaos.toml"], stdout=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: "hello from the folder" in text_of_logs())
            (container,) = json.loads(docker("inspect", docker("ps", "--quiet", "--filter", "name=-api$").strip()))
        finally:
            process.terminate()

    assert Path("seed/litter").exists()
    assert [mount["Mode"] for mount in container["Mounts"] if mount["Destination"] == "/seed"] == ["ro,z"]


def text_of_logs():
    return "".join(log.read_text() for log in Path("results").rglob("stderr.log"))


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"build": None, "image": "localhost:1/missing"}, "api needs the image localhost:1/missing"),
        ({"build": {"context": ".", "dockerfile": "Broken"}}, "no compiler"),
        ({"healthcheck": {"test": "echo no licence; false"}}, "no licence"),
        ({"command": ["sh", "-c", "echo no settings; exit 7"]}, "api: no settings"),
    ],
)
def test_a_project_that_does_not_start_says_why(settings, message):
    write_one_program(**settings)
    Path("Broken").write_text("FROM python:3.11\nRUN echo no compiler; false\n")

    process = chaosctl("run", "chaos.toml", "--set", "duration=1s", "--set", "system.services.api.start_timeout=20s")

    assert process.returncode == ExitCode.RUN_ERROR
    assert message in process.stderr
    assert not things_of_chaosctl()
    assert not docker("ps", "--all", "--quiet", "--filter", "status=exited")


@pytest.mark.conformance
def test_a_program_with_restart_may_exit_at_its_first_start():
    command = f"test -e /tried || {{ touch /tried; exit 1; }}; {HTTP_SERVER['command'][2]}"
    write_one_program(command=["sh", "-c", command], restart="on-failure")

    result = verdict_of("chaos.toml", "--set", "duration=2s")

    assert result["checks"]["effects"]["result"] == "pass"

    # The next start sends the `setup`, so a wrong one ends the run.
    wrong_setup = 'system.services.api.setup=[{ get = "/missing" }]'
    process = chaosctl("run", "chaos.toml", "--set", "duration=2s", "--set", wrong_setup)
    assert process.returncode == ExitCode.RUN_ERROR
    assert "/missing" in process.stderr


@pytest.mark.thorough
def test_without_an_engine_the_run_says_so(monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", "unix:///nowhere.sock")
    with pytest.raises(MissingRequirement, match=r"No Docker engine responds at /nowhere\.sock"):
        connect_to_engine()


def start_and_wait_for(name_filter):
    """Start a long run, and return its process once a container with such a name runs."""
    write_one_program()
    process = subprocess.Popen([*CHAOSCTL, "run", "chaos.toml"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_until(lambda: docker("ps", "--quiet", "--filter", f"name={name_filter}"))
    return process


@pytest.mark.conformance
@pytest.mark.parametrize(
    ("moment", "number"),
    [("chaosctl-", signal.SIGINT), ("-api$", signal.SIGKILL)],
    ids=["while it builds", "while it runs"],
)
def test_nothing_stays_behind_after_a_signal(moment, number):
    process = start_and_wait_for(moment)

    process.send_signal(number)
    process.wait()

    wait_until(lambda: not things_of_chaosctl())


@pytest.mark.conformance
def test_the_next_start_removes_orphans_but_not_the_containers_of_a_living_run():
    process = start_and_wait_for("-api$")
    first_things = things_of_chaosctl()
    short_run = ("run", "chaos.toml", "--set", "duration=1s")

    chaosctl(*short_run)
    assert things_of_chaosctl() == first_things

    for pid in [*descendants(process.pid), process.pid]:  # The clean-up process is among them.
        os.kill(pid, signal.SIGKILL)
    process.wait()
    assert things_of_chaosctl()

    chaosctl(*short_run)
    assert not things_of_chaosctl()


OURS = "label=chaosctl.owner"


@pytest.mark.conformance
def test_runs_side_by_side_share_only_the_image_and_a_later_one_builds_anew():
    """Each run lasts until it is interrupted. Its program logs which build it has."""
    command = ["sh", "-c", f"cat /build; {HTTP_SERVER['command'][2]}"]
    write_one_program(command=command, ports=["8080:80"], build={"context": ".", "no_cache": True})
    Path("Dockerfile").write_text("FROM python:3.11\nRUN echo build $(cat /proc/sys/kernel/random/uuid) >/build\n")

    def builds():
        return Counter(re.findall(r"build (\S+)\n", text_of_logs()))

    def programs():
        return json.loads(docker("inspect", *docker("ps", "--quiet", "--filter", "name=-api$").split()))

    with ExitStack() as stack:

        def start():
            run = stack.enter_context(subprocess.Popen([*CHAOSCTL, "run", "chaos.toml"], stdout=subprocess.DEVNULL))
            stack.callback(run.terminate)
            return run

        runs = [start() for _ in range(3)]
        wait_until(lambda: builds().total() == 3)
        assert len(builds()) == 1
        sources = [mount["Source"] for program in programs() for mount in program["Mounts"]]
        assert len(set(sources)) == len(sources) == 6
        networks = json.loads(docker("inspect", *docker("network", "ls", "--quiet", "--filter", OURS).split()))
        assert [len(network["Containers"]) for network in networks] == [1, 1, 1]

        later_run = start()
        wait_until(lambda: len(builds()) == 2)
        later_run.terminate()
        later_run.wait()

        for count, run in zip((2, 1), runs, strict=False):
            run.terminate()
            run.wait()
            assert [bool(docker("images", "--quiet", each["Config"]["Image"])) for each in programs()] == [True] * count
    wait_until(lambda: not things_of_chaosctl())


@pytest.mark.conformance
@pytest.mark.parametrize(("image", "verdict"), [("minio", "pass"), ("python:3.11", "fail")])
def test_a_crash_empties_the_tmpfs_of_a_program_but_not_that_of_a_store(image, verdict):
    docker("tag", "python:3.11", "minio")  # chaosctl knows a store by its image.
    try:
        write_one_program(build=None, image=image, volumes=None, tmpfs=["/tmp:size=8m"])  # noqa: S108 - in the container.
        crash = '[{ kind = "crash", target = "api", at = "1s", restart_after = "100ms" }]'
        Path("chaos.toml").write_text(ONE_PROGRAM.replace('"10m"', '"4s"').replace("faults = []", f"faults = {crash}"))
        before = things_of_chaosctl()
        assert verdict_of("chaos.toml")["verdict"] == verdict
        assert things_of_chaosctl() <= before
    finally:
        docker("rmi", "minio")
