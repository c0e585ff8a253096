"""Real storage for built-in patterns: PostgreSQL and MariaDB as databases, and Redis as a message broker.

`servers.ServerBackends` plugs the clients into a node process. Simulated nodes use their built-in storage instead.
"""
