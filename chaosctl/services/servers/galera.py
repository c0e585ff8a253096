"""MariaDB with Galera: every node accepts writes, and replicates a transaction's write set when it commits.

The write set is the rows that the transaction has changed. Galera's settings start with "wsrep", for write-set
replication. This module only adds the cluster to `MariaDb`, which starts the server and has the clients' operations.

K. Kingsbury, "Jepsen: MariaDB Galera Cluster 12.1.2" (2026): updates are lost and reads are stale, even without faults.
"""

import re
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from chaosctl.services.process.users import create_server_folder
from chaosctl.services.servers.mariadb import PORT, MariaDb, MariaDbOptions
from chaosctl.support.errors import RunError

if TYPE_CHECKING:
    from pymysql import Connection

REPLICATION_PORT = 4567
INCREMENTAL_TRANSFER_PORT = 4568
"""A node that rejoins receives the commits that it missed here. Galera calls this IST."""
SNAPSHOT_TRANSFER_PORT = 4444
"""A new node receives a full copy of the data here. Galera calls this SST."""

RECOVERED_POSITION = re.compile(r"Recovered position: (\S+)")
MAX_STDERR_CHARS = 500


class GaleraOptions(MariaDbOptions, frozen=True):
    """Server settings, under MariaDB's names."""

    innodb_flush_log_at_trx_commit: Literal[0, 1] = 1
    """1: a node fsyncs a commit before it acknowledges it. 0: it fsyncs each second, as Galera's manual recommends."""
    wsrep_sync_wait: Literal[0, 1] = 0
    """1: before a transaction reads, its node applies all earlier commits."""


class Galera(MariaDb):
    """MariaDB on several nodes, all of which take writes. Clients use transactions, or a set.

    After a crash of all nodes, Galera continues by itself if all of them belonged to the cluster until then.
    """

    programs: ClassVar[dict[str, str]] = MariaDb.programs | {"rsync": "rsync"}
    ports = (PORT, REPLICATION_PORT, INCREMENTAL_TRANSFER_PORT, SNAPSHOT_TRANSFER_PORT)
    is_cluster = True
    failure_timeout_s = 5.0  # Galera's default `evs.suspect_timeout`.
    defaults: ClassVar[dict[str, str]] = {"network": "packets", "start_timeout": "3m"}  # Peers use fixed ports.
    Options = GaleraOptions
    options: GaleraOptions

    @classmethod
    def promises(cls, workload: str, options: Any, node_count: int) -> tuple[str, ...]:  # noqa: ARG003 - a hook.
        """Without `wsrep_sync_wait`, a node reads before it has applied the commits of the others."""
        return ("eventual",) if node_count > 1 and not options.wsrep_sync_wait else ()

    def start(self) -> list[list[str]]:
        """The first node creates the data and bootstraps the cluster. The others join it."""
        folder = Path(self.node.folder, "mariadb")
        is_restart = folder.exists()
        if self.node.is_first and not is_restart:
            peers = ""  # Without peers, Galera starts a new cluster.
        else:
            peers = ",".join(self.node.address(REPLICATION_PORT, name) for name in self.node.names)
            # `MariaDb.start` creates a database only if the folder is missing. A joining node gets its data from a
            # peer, so we create the folder first, empty.
            create_server_folder(folder, "mysql")

        (command,) = super().start()
        command += self._cluster_arguments(peers) + self._setting_flags()  # Of two values, the last counts.
        if is_restart:
            command.append(f"--wsrep-start-position={_recover_position(command)}")
        return [command]

    def _cluster_arguments(self, peers: str) -> list[str]:
        """Return the arguments that turn on write-set replication (wsrep) with these addresses."""
        host = self.node.listen_address(REPLICATION_PORT).host
        return [
            f"--innodb-flush-log-at-trx-commit={self.options.innodb_flush_log_at_trx_commit}",
            "--innodb-autoinc-lock-mode=2",  # Galera requires this lock mode, and the row format below.
            "--binlog-format=ROW",
            "--wsrep-on=ON",
            "--wsrep-provider=/usr/lib/galera/libgalera_smm.so",
            "--wsrep-cluster-name=chaosctl",
            f"--wsrep-cluster-address=gcomm://{peers}",
            f"--wsrep-node-address={host}",
            f"--wsrep-node-name={self.node.name}",
            "--wsrep-sst-method=rsync",
            f"--wsrep-sync-wait={self.options.wsrep_sync_wait}",
        ]

    def is_ready(self, client: "Connection[Any]") -> bool:
        """Return whether this node has all data and belongs to a majority."""
        with client.cursor() as cursor:
            cursor.execute("SHOW STATUS LIKE 'wsrep_local_state_comment'")
            return ("wsrep_local_state_comment", "Synced") in cursor.fetchall()


def _recover_position(command: list[str]) -> str:
    """Return the last commit that a crashed server has kept, so that it copies only what it has missed."""
    result = subprocess.run([*command, "--wsrep-recover"], check=False, capture_output=True, text=True)
    match = RECOVERED_POSITION.search(result.stderr)
    if not match:
        raise RunError(f"mariadbd could not recover after a crash: {result.stderr.strip()[-MAX_STDERR_CHARS:]}")
    return match[1]
