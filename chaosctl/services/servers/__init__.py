"""The servers that chaosctl can start, one class each: how it starts, when it is ready, and how clients use it.

A service chooses one with `kind`. Each is a subclass of `System`, which system.py explains. The same class serves when
the server is tested, when it stands beside an application, and when it stores the data of a pattern.

The table names the classes as strings, so that a run imports only the one that it uses.
"""

SYSTEMS: dict[str, str] = {
    "etcd": "chaosctl.services.servers.etcd:Etcd",
    "galera": "chaosctl.services.servers.galera:Galera",
    "mariadb": "chaosctl.services.servers.mariadb:MariaDb",
    "nats": "chaosctl.services.servers.nats:Nats",
    "postgresql": "chaosctl.services.servers.postgresql:PostgreSql",
    "rabbitmq": "chaosctl.services.servers.rabbitmq:RabbitMq",
    "redis": "chaosctl.services.servers.redis:Redis",
    "redis-sentinel": "chaosctl.services.servers.redis_sentinel:RedisSentinel",
    "zookeeper": "chaosctl.services.servers.zookeeper:ZooKeeper",
}
"""The `System` class for each `kind`."""
