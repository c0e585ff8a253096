"""Real storage for built-in patterns: PostgreSQL and MariaDB as databases, and Redis as a message broker.

`servers.ServerBackends` plugs the clients into a node process. Simulated nodes use their built-in storage instead.
"""

BACKEND_SERVERS: dict[str, str] = {
    "postgresql": "chaosctl.services.backends.postgresql_server:PostgreSqlBackend",
    "mariadb": "chaosctl.services.backends.mariadb_server:MariaDbBackend",
    "redis": "chaosctl.services.backends.redis_server:RedisBackend",
}
"""Server classes by name. They are separate from the clients, so they can be loaded when a driver is missing."""
