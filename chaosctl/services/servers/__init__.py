"""Servers under test, one file each: how it starts, when it is ready, and how clients use it.

An experiment chooses one with `kind` in `[system.service]`. Each is a subclass of `System`, which system.py explains.
The table names the classes as strings, so that a run imports only the one that it uses.
"""

SYSTEMS: dict[str, str] = {
    "etcd": "chaosctl.services.servers.etcd:Etcd",
    "galera": "chaosctl.services.servers.galera:Galera",
    "mariadb": "chaosctl.services.servers.mariadb:MariaDb",
    "nats": "chaosctl.services.servers.nats:Nats",
    "postgresql": "chaosctl.services.servers.postgresql:PostgreSql",
    "rabbitmq": "chaosctl.services.servers.rabbitmq:RabbitMq",
    "redis-sentinel": "chaosctl.services.servers.redis_sentinel:RedisSentinel",
    "zookeeper": "chaosctl.services.servers.zookeeper:ZooKeeper",
}
"""The `System` class for each value of `system.service.kind`."""
