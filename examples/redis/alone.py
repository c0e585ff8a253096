"""A system description: one Redis server, whose clients read and write keys."""

from redis import Redis

from chaosctl import System


class RedisAlone(System):
    programs = {"redis-server": "redis-server"}  # The program, and the package of Debian that has it.
    ports = (6379,)
    workloads = ("key-value",)

    def start(self):
        host, port = self.node.listen(6379).split(":")
        address = ["--bind", host, "--port", port, "--protected-mode", "no"]
        return [["redis-server", *address, "--dir", self.node.folder, "--appendonly", "no"]]

    def connect(self):
        host, port = self.node.listen(6379).split(":")
        return Redis(host, int(port), socket_timeout=self.timeout, retry=None)

    def is_ready(self, client):
        return client.ping()

    def read(self, client, key):
        value = client.get(key)
        return None if value is None else int(value)

    def write(self, client, key, value):
        client.set(key, value)
