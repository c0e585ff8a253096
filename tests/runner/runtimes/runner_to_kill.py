"""A runner with nodes that are hard to clean up, for test_leftovers.py. Usage: `python runner_to_kill.py FOLDER`."""

import json
import shlex
import sys
from pathlib import Path

import trio

from chaosctl.node.host import Settings
from chaosctl.runner.runtimes.processes import Processes
from chaosctl.runner.runtimes.runtime import Launch
from chaosctl.runner.runtimes.supervisor import Supervisor

KILL_INTERVAL_S = 0.05
DAEMON = shlex.join([sys.executable, "-Sc", "import os, time; os.setsid(); os.fork() or os.setsid(); time.sleep(1000)"])
COMMANDS = {
    "n1": ("cat",),
    "n2": ("sh", "-c", f"sleep 1000 & {DAEMON} & cat"),  # One child leaves the process group.
    "n3": ("sh", "-c", "trap '' INT TERM HUP; sleep 1000 & cat; wait"),  # Ignores all signals that it can.
    "n4": ("yes",),  # Floods its pipe.
    "n5": None,  # A built-in pattern.
}


async def run(supervisor: Supervisor, folder: Path) -> None:
    """Start the nodes, print "up" once each has written a line, and keep restarting two of them."""
    async with Processes(supervisor) as runtime:
        nodes_up = set()

        def start(node: str, incarnation: int) -> None:
            settings = Settings(
                pattern="raft-election", directory=str(folder / node / "data"), incarnation=incarnation, events=True
            )
            runtime.start(Launch(node, incarnation, COMMANDS[node], settings))
            init = {"type": "init", "msg_id": 1, "node_id": node, "node_ids": list(COMMANDS)}
            runtime.deliver(node, json.dumps({"src": "c0", "dest": node, "body": init}).encode())

        def on_line(node: str, _line: bytes) -> None:
            if node not in nodes_up:
                nodes_up.add(node)
                if len(nodes_up) == len(COMMANDS):
                    print("up", flush=True)

        runtime.on_line = on_line
        runtime.on_exit = lambda node, incarnation, _status: start(node, incarnation + 1)
        for node in COMMANDS:
            start(node, 0)
        while True:
            await trio.sleep(KILL_INTERVAL_S)
            for node in ("n2", "n5"):
                if node in nodes_up:  # On a busy machine, a node needs more than one interval for its first line.
                    runtime.kill(node)


if __name__ == "__main__":
    with Supervisor() as supervisor:
        trio.run(run, supervisor, Path(sys.argv[1]))
