"""A minimal failover agent in the style of Patroni, since PostgreSQL never promotes a standby by itself.

The agent runs on each node, starts the local server, and polls all servers:

- Only the first two nodes can be primary, and each is the other's synchronous standby. So after a promotion, the old
  primary cannot acknowledge a synchronous commit. Further nodes are asynchronous standbys.
- A standby is promoted if it reaches a majority of nodes and none of them has a primary.
- An old primary that finds a newer one is rebuilt as its standby, and loses its unreplicated changes.

The only argument is a `Member` as JSON. The module imports nothing from chaosctl, so it can run as another user.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import NamedTuple

POLL_S, QUERY_TIMEOUT_S = 0.3, 2

MAX_POLLS_BEHIND = 10
"""A standby that has not followed a new primary after this many polls is rebuilt."""

STATE_QUERY = """SELECT NOT pg_is_in_recovery(), CASE
WHEN pg_is_in_recovery() THEN
    coalesce((SELECT received_tli FROM pg_stat_wal_receiver WHERE status = 'streaming'), 0)
ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int END"""
"""Selects a `State`. A primary's timeline is the first eight hex digits of the name of its WAL file."""

THREADS = ThreadPoolExecutor()


class State(NamedTuple):
    """Whether a server is a primary, and the timeline that it leads or follows; 0 if it has no primary.

    Each promotion begins a new timeline.
    """

    is_primary: bool
    timeline: int


def state_of(server: str) -> State:
    """Return the state of the server with this connection string; raises psycopg.Error."""
    import psycopg  # noqa: PLC0415 - an optional dependency.

    with psycopg.connect(server, connect_timeout=QUERY_TIMEOUT_S, autocommit=True) as connection:
        is_primary, timeline = connection.execute(STATE_QUERY).fetchall()[0]
    return State(is_primary, timeline)


class Member(NamedTuple):
    """The agent of one node."""

    name: str
    servers: dict[str, str]
    """Connection strings by node."""
    primary: str
    """A connection string that finds the current primary."""
    data: str
    """The local data directory."""
    command: list[str]
    """Starts the local server."""
    programs: str
    """The folder of pg_ctl and pg_basebackup."""

    def run(self) -> int:
        """Supervise the server until it exits on its own, and return its exit status."""
        if not Path(self.data).exists():
            self._copy_primary()
        server = subprocess.Popen(self.command)
        polls_behind = 0
        while server.poll() is None:
            time.sleep(POLL_S)
            states = self._states()
            if self.name not in states:
                continue  # It is not ready yet.

            own = states[self.name]
            is_behind = any(state.timeline > own.timeline for state in states.values())
            polls_behind = polls_behind + 1 if is_behind else 0
            if is_behind and (own.is_primary or polls_behind > MAX_POLLS_BEHIND):
                server = self._rebuild(server)
            elif self._should_promote(states):
                subprocess.run([f"{self.programs}/pg_ctl", "promote", "-D", self.data], check=False)
        return server.returncode

    def _rebuild(self, server: subprocess.Popen[bytes]) -> subprocess.Popen[bytes]:
        """Replace the server by a new standby of the current primary, and return its process."""
        server.send_signal(signal.SIGQUIT)  # A clean shutdown would expose unreplicated commits.
        server.wait()
        Path(self.data).rename(f"{self.data}-{time.time_ns()}")  # Deleting it can take seconds.
        self._copy_primary()
        return subprocess.Popen(self.command)

    def _should_promote(self, states: dict[str, State]) -> bool:
        is_candidate = self.name in list(self.servers)[:2]
        reaches_majority = len(states) > len(self.servers) // 2
        has_primary = any(state.timeline for state in states.values())
        return is_candidate and reaches_majority and not has_primary

    def _states(self) -> dict[str, State]:
        """Return the states of all servers that answer."""
        futures = {name: THREADS.submit(state_of, server) for name, server in self.servers.items()}
        wait(futures.values(), timeout=QUERY_TIMEOUT_S)
        return {name: future.result() for name, future in futures.items() if future.done() and not future.exception()}

    def _copy_primary(self) -> None:
        """Create a standby's data directory from a base backup. Retries until there is a primary."""
        copy = Path(self.data).with_name("copy")
        source = f"{self.primary} application_name={self.name}"
        arguments = [
            "--write-recovery-conf",
            "--checkpoint=fast",
            "--no-sync",
            "--no-slot",
            "--dbname",
            source,
            "--pgdata",
            str(copy),
        ]
        while subprocess.run([f"{self.programs}/pg_basebackup", *arguments], check=False).returncode:
            shutil.rmtree(copy, ignore_errors=True)
            time.sleep(POLL_S)
        copy.rename(self.data)


if __name__ == "__main__":
    status = Member(**json.loads(sys.argv[1])).run()
    os._exit(status % 256)  # Do not join threads that are stuck on unreachable nodes.
