"""Runs one statement on the shop's database, and keeps its lock for some seconds: DATA STATEMENT [SECONDS]."""

import sqlite3
import sys
import time
from contextlib import closing
from pathlib import Path

from tests.services.generated.shop.store import LOCK_TIMEOUT_S


def migrate(data, statement, lock_s="0"):
    with closing(sqlite3.connect(Path(data).parents[1] / "shop.db", LOCK_TIMEOUT_S, isolation_level=None)) as database:
        database.execute("begin immediate")
        database.execute(statement)
        time.sleep(float(lock_s))
        database.commit()


if __name__ == "__main__":
    migrate(*sys.argv[1:])
