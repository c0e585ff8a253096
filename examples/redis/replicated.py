"""A complete system description: a Redis primary with replicas, and no failover."""

from pathlib import Path
from typing import NamedTuple

from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from chaosctl import ErrorCode, Rejected, System, SystemOptions

CAS = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('set', KEYS[1], ARGV[2]) end"


class Client(NamedTuple):
    local: Redis
    primary: Redis


class RedisOptions(SystemOptions, frozen=True):  # The keys of [system.service.options].
    read_replicas: bool = False


class ReplicatedRedis(System):
    programs = {"redis-server": "redis-server"}  # Program: Debian package.
    drivers = {"redis": "redis"}  # Module: pip package.
    ports = (6379,)
    workloads = ("key-value",)
    failure_timeout_s = 60  # Nodes give up on each other after this time.
    Options = RedisOptions

    def start(self):  # Also after each crash.
        config = Path(self.node.folder, "redis.conf")
        config.touch()
        host, port = self.node.listen(6379).split(":")
        flags = "--protected-mode no --appendonly yes --appendfsync always --repl-diskless-sync-delay 0"
        return [["redis-server", config, "--bind", host, "--port", port, *flags.split()]]

    def connect(self):
        # Reach other nodes by address(), so that faults apply.
        local = self.open(self.node.listen(6379))
        return Client(local, local if self.node.name == "n1" else self.open(self.node.address(6379, "n1")))

    def disconnect(self, client):  # Needed only because a Client has no close().
        client.local.close()
        client.primary.close()

    def open(self, address):
        host, port = address.split(":")
        # No retry: a write that the driver repeats can happen twice, and the server would get the blame.
        return Redis(host, int(port), socket_timeout=self.timeout, retry=Retry(NoBackoff(), 0))

    def setup(self, client):  # On each node after its first start, until it raises no exception.
        if self.node.name != "n1":
            client.local.replicaof(*self.node.address(6379, "n1").split(":"))
            client.local.config_rewrite()

    def is_ready(self, client):
        return client.local.ping() and client.local.info().get("master_link_status") != "down"

    def term_led(self, client):  # For target = "leader". Without failovers there is one term.
        return 1 if client.local.info("replication")["role"] == "master" else None

    def read(self, client, key):
        value = (client.local if self.options.read_replicas else client.primary).get(key)
        return None if value is None else int(value)

    def write(self, client, key, value):
        client.primary.set(key, value)

    def cas(self, client, key, old, new):
        if not client.primary.eval(CAS, 1, key, old, new):
            raise Rejected("another value", ErrorCode.PRECONDITION_FAILED)
