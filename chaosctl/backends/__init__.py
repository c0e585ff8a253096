"""How the rows and messages of patterns reach real servers: PostgreSQL, MariaDB and Redis.

The process of a node hands these to it (`servers.ServerBackends`); in the simulation the node keeps all by itself.
"""

BACKEND_SERVERS: dict[str, str] = {
    "postgresql": "chaosctl.backends.postgresql_server:PostgreSqlServer",
    "mariadb": "chaosctl.backends.mariadb_server:MariaDbServer",
    "redis": "chaosctl.backends.redis_server:RedisServer",
}
"""The server of each `backend` and `broker`. It is apart from its client, which needs a driver that may be missing."""
