"""Real storage for built-in patterns: PostgreSQL and MariaDB as databases, and Redis as a message broker.

The core finds both ends in `BACKENDS`. `launch.py` tells the runner how to start a server, and `servers.py` plugs the
clients into a node process: `sql.py` for a database, and `streams.py` for the broker. Simulated nodes use their
built-in storage instead.
"""
