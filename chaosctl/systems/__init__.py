"""Servers under test, one file each: how it starts, when it is ready, and how clients use it.

An experiment chooses one with `kind` in `[system.service]`. Each is a subclass of `System`, which system.py explains.
The table names the classes as strings, so that a run imports only the one that it uses.
"""

SYSTEMS: dict[str, str] = {
    "etcd": "chaosctl.systems.etcd:Etcd",
    "galera": "chaosctl.systems.galera:Galera",
    "mariadb": "chaosctl.systems.mariadb:MariaDb",
    "nats": "chaosctl.systems.nats:Nats",
    "postgresql": "chaosctl.systems.postgresql:PostgreSql",
    "rabbitmq": "chaosctl.systems.rabbitmq:RabbitMq",
    "redis-sentinel": "chaosctl.systems.redis_sentinel:RedisSentinel",
    "zookeeper": "chaosctl.systems.zookeeper:ZooKeeper",
}
"""The `System` class for each value of `system.service.kind`."""
