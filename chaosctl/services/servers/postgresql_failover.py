"""A minimal failover agent in the style of Patroni, since PostgreSQL never promotes a standby by itself.

The agent runs on each node, starts the local server, and polls all servers:

- Only the first two nodes can be primary, and each is the other's synchronous standby. So after a promotion, the old
  primary cannot acknowledge a synchronous commit. Further nodes are asynchronous standbys.
- A standby is promoted if it reaches a majority of nodes, and none of them is a primary or follows one.
- An old primary that finds a newer one is rebuilt as its standby, and loses its unreplicated changes.

PostgreSQL numbers its histories as *timelines*, and each promotion begins a new one. So they serve as terms here.

The program's argument is a `FailoverAgent` as JSON. It imports nothing from chaosctl, so it can run as another user.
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

POLL_S = 0.3
QUERY_TIMEOUT_S = 2

PRIMARY_CANDIDATES = 2
"""Only this many nodes, the first ones, can become the primary."""

MAX_POLLS_BEHIND = 10
"""A standby that has not followed a new primary after this many polls is rebuilt."""

STATE_QUERY = """SELECT NOT pg_is_in_recovery(), CASE
WHEN pg_is_in_recovery() THEN
    coalesce((SELECT received_tli FROM pg_stat_wal_receiver WHERE status = 'streaming'), 0)
ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int END"""
"""Selects a `ReplicationState`. A primary's timeline is the first eight hex digits of the name of its WAL file."""

QUERY_THREADS = ThreadPoolExecutor()


class ReplicationState(NamedTuple):
    """The role of a server in the cluster."""

    is_primary: bool
    timeline: int
    """The timeline that it leads or follows. 0 for a standby that has no primary."""


def query_state(conninfo: str) -> ReplicationState:
    """Return the state of the server with this connection string; raises psycopg.Error."""
    import psycopg  # noqa: PLC0415 - an optional dependency.

    with psycopg.connect(conninfo, connect_timeout=QUERY_TIMEOUT_S, autocommit=True) as connection:
        is_primary, timeline = connection.execute(STATE_QUERY).fetchall()[0]
    return ReplicationState(is_primary, timeline)


class FailoverAgent(NamedTuple):
    """The agent of one node."""

    name: str
    conninfos: dict[str, str]
    """The connection string of each node's server."""
    primary_conninfo: str
    """A connection string that finds the current primary."""
    data_folder: str
    server_command: list[str]
    program_folder: str
    """The folder of pg_ctl and pg_basebackup."""

    def run(self) -> int:
        """Supervise the server until it exits unexpectedly, and return its exit status."""
        if not Path(self.data_folder).exists():
            self._copy_primary()
        server = subprocess.Popen(self.server_command)
        polls_behind = 0
        while server.poll() is None:
            time.sleep(POLL_S)
            states = self._query_all_states()
            if self.name not in states:
                continue  # It is not ready yet.

            own_state = states[self.name]
            # A higher timeline elsewhere means that there is a primary which this server does not follow. An old
            # primary can never follow it, and is rebuilt at once. A standby first gets some time to connect by itself.
            is_behind = any(state.timeline > own_state.timeline for state in states.values())
            polls_behind = polls_behind + 1 if is_behind else 0
            if is_behind and (own_state.is_primary or polls_behind > MAX_POLLS_BEHIND):
                server = self._rebuild(server)
            elif self._should_promote(states):
                subprocess.run([f"{self.program_folder}/pg_ctl", "promote", "-D", self.data_folder], check=False)
        return server.returncode

    def _rebuild(self, server: subprocess.Popen[bytes]) -> subprocess.Popen[bytes]:
        """Replace the server by a new standby of the current primary, and return its process."""
        # SIGQUIT stops the server at once. A clean shutdown would end the wait of commits that no standby has
        # confirmed, and clients could then see data that the rebuild discards.
        server.send_signal(signal.SIGQUIT)
        server.wait()
        # Move the old data aside, because deleting it can take seconds.
        Path(self.data_folder).rename(f"{self.data_folder}-{time.time_ns()}")
        self._copy_primary()
        return subprocess.Popen(self.server_command)

    def _should_promote(self, states: dict[str, ReplicationState]) -> bool:
        """Return whether this server should become the primary. `states` has only the servers that answered."""
        is_candidate = self.name in list(self.conninfos)[:PRIMARY_CANDIDATES]
        reaches_majority = len(states) > len(self.conninfos) // 2
        has_primary = any(state.timeline > 0 for state in states.values())
        return is_candidate and reaches_majority and not has_primary

    def _query_all_states(self) -> dict[str, ReplicationState]:
        """Return the states of all servers that answer."""
        futures = {name: QUERY_THREADS.submit(query_state, conninfo) for name, conninfo in self.conninfos.items()}
        wait(futures.values(), timeout=QUERY_TIMEOUT_S)
        return {name: future.result() for name, future in futures.items() if future.done() and not future.exception()}

    def _copy_primary(self) -> None:
        """Create a standby's data directory from a base backup. Retries until there is a primary."""
        partial_copy = Path(self.data_folder).with_name("copy")  # So that a crash leaves no half-filled data folder.
        source = f"{self.primary_conninfo} application_name={self.name}"
        flags = ["--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--no-slot"]
        command = [f"{self.program_folder}/pg_basebackup", *flags, "--dbname", source, "--pgdata", str(partial_copy)]
        while subprocess.run(command, check=False).returncode != 0:
            shutil.rmtree(partial_copy, ignore_errors=True)
            time.sleep(POLL_S)
        partial_copy.rename(self.data_folder)


if __name__ == "__main__":
    status = FailoverAgent(**json.loads(sys.argv[1])).run()
    # A normal exit would wait for the query threads, which may be stuck on unreachable nodes. The status is negative if
    # a signal has killed the server, and an exit status must be from 0 to 255.
    os._exit(status % 256)
