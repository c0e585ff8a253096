"""MariaDB with Galera: each node takes writes, and sends what a transaction has written to all others when it commits.

K. Kingsbury, "Jepsen: MariaDB Galera Cluster 12.1.2" (2026): without any fault, updates are lost and reads are stale.
"""

import re
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from chaosctl.errors import RunError
from chaosctl.linux.users import make_folder
from chaosctl.systems.mariadb import PORT, MariaDb, MariaDbOptions

if TYPE_CHECKING:
    from pymysql import Connection

GROUP, MISSED, COPIES = 4567, 4568, 4444
"""Ports for transactions, for those that a node has missed, and for copies of all data."""

POSITION = re.compile(r"Recovered position: (\S+)")


class GaleraOptions(MariaDbOptions, frozen=True):
    """How the servers are configured, in MariaDB's words."""

    innodb_flush_log_at_trx_commit: Literal[0, 1] = 1
    """1: a node syncs a commit before it acknowledges it. 0: it syncs each second, as Galera's manual recommends."""
    wsrep_sync_wait: Literal[0, 1] = 0
    """1: before a transaction reads, its node applies all earlier commits."""


class Galera(MariaDb):
    """MariaDB on several nodes, all of which take writes. Clients use transactions, or a set.

    After a crash of all nodes, Galera continues by itself if all of them belonged to the cluster until then.
    """

    programs: ClassVar[dict[str, str]] = MariaDb.programs | {"rsync": "rsync"}
    ports: ClassVar[tuple[int, ...]] = (PORT, GROUP, MISSED, COPIES)
    is_cluster: ClassVar[bool] = True
    failure_timeout_s: ClassVar[float] = 5.0  # Galera's default `evs.suspect_timeout`.
    defaults: ClassVar[dict[str, str]] = {"network": "packets", "start_timeout": "3m"}  # Nodes know no ports of others.
    Options = GaleraOptions

    def start(self) -> list[list[str]]:
        """Return the command of a node. The first one makes the data, and the others copy it."""
        folder, names = Path(self.node.folder, "mariadb"), self.node.names
        is_restart = folder.exists()
        members = names if is_restart or self.node.name != names[0] else []  # Without members, it is a new cluster.
        if members:
            make_folder(folder, "mysql")
        ((*command,),) = super().start()
        command += [
            f"--innodb-flush-log-at-trx-commit={self.options.innodb_flush_log_at_trx_commit}",
            "--innodb-autoinc-lock-mode=2",
            "--binlog-format=ROW",
            "--wsrep-on=ON",
            "--wsrep-provider=/usr/lib/galera/libgalera_smm.so",
            "--wsrep-cluster-name=chaosctl",
            f"--wsrep-cluster-address=gcomm://{','.join(self.node.address(GROUP, name) for name in members)}",
            f"--wsrep-node-address={self.node.listen(GROUP).partition(':')[0]}",
            f"--wsrep-node-name={self.node.name}",
            "--wsrep-sst-method=rsync",
            f"--wsrep-sync-wait={self.options.wsrep_sync_wait}",
        ]
        return [[*command, f"--wsrep-start-position={_position(command)}"] if is_restart else command]

    def is_ready(self, client: "Connection[Any]") -> bool:
        """Return whether this node has all data and belongs to a majority."""
        with client.cursor() as cursor:
            cursor.execute("SHOW STATUS LIKE 'wsrep_local_state_comment'")
            return ("wsrep_local_state_comment", "Synced") in cursor.fetchall()


def _position(command: list[str]) -> str:
    """Return the last commit that a crashed server has kept, so that it copies only what it has missed."""
    done = subprocess.run([*command, "--wsrep-recover"], check=False, capture_output=True, text=True)
    found = POSITION.search(done.stderr)
    if not found:
        raise RunError(f"mariadbd could not recover after a crash: {done.stderr.strip()[-500:]}")
    return found[1]
