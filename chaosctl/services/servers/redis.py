"""Redis: a single server for an application, or the message broker of a pattern. To test Redis, see redis_sentinel.py.

By default Redis only takes occasional snapshots, so a crash loses acknowledged messages. With an append-only file it
writes before it answers, and syncs every second or every time (Redis manual, "Redis persistence").
"""

import json
import re
import time
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar
from uuid import uuid4

from chaosctl.node.facts import BrokerSync
from chaosctl.services.containers.container import Login
from chaosctl.services.process.programs import find_program
from chaosctl.services.servers.queries import BacklogQuery, RedisQuery, TablesQuery
from chaosctl.services.servers.system import System, SystemOptions
from chaosctl.services.servers.tables import MAX_CELL_CHARS, PART_COUNT, Row, TableRows, TablesReading
from chaosctl.services.traffic.labels import mask_name

if TYPE_CHECKING:
    from redis import Connection

PORT = 6379

PROTOCOL = 2
"""The version of RESP. redis-py 8 would choose 3, in which hashes and scores have other shapes."""

SOCKET_FILE = "redis.sock"
"""The Unix socket of a pattern's broker, in its data folder."""

PERSISTENCE_FLAGS: dict[BrokerSync, tuple[str, ...]] = {
    "default": ("--appendonly", "no"),
    "everysec": ("--appendonly", "yes", "--appendfsync", "everysec"),
    "always": ("--appendonly", "yes", "--appendfsync", "always"),
}

DURABILITY_PROMISES: dict[BrokerSync, str] = {
    "default": "snapshots alone (RDB): acknowledged from memory",
    "everysec": "append-only file: written before it is acknowledged, fsync every second",
    "always": "append-only file: written, with an fsync, before it is acknowledged",
}
"""What Redis has done with a message before it acknowledges the message."""

COLLECTION_SIZES_IN_LUA = """
redis.call('SELECT', ARGV[1])
local sizes, commands = {}, {list = 'LLEN', set = 'SCARD', zset = 'ZCARD', hash = 'HLEN'}
for _, key in ipairs(redis.call('SCAN', 0, 'COUNT', 100000)[2]) do
    local kind = redis.call('TYPE', key).ok
    if commands[kind] then
        table.insert(sizes, {key, redis.call(commands[kind], key)})
    elseif kind == 'stream' then
        for _, group in ipairs(redis.call('XINFO', 'GROUPS', key)) do
            local pending, last_delivered, lag = group[6], group[8], group[12]
            if not lag then
                local rest = redis.call('XRANGE', key, last_delivered, '+', 'COUNT', 100000)
                lag = #rest
                if lag > 0 and rest[1][1] == last_delivered then lag = lag - 1 end
            end
            table.insert(sizes, {key, pending + lag})
        end
    end
end
return sizes
"""
"""A stream keeps its entries, so it counts only those that a group has not acknowledged (`pending` and `lag`).

Redis does not know the `lag` after a deletion, or before version 7. We then count the entries that are not delivered.
"""

MAX_KEYS = 20_000

DIGESTS_IN_LUA = """
redis.call('SELECT', ARGV[1])
local digests, now = {}, redis.call('TIME')[1]
for _, key in ipairs(redis.call('KEYS', '*')) do
    local left = redis.call('PTTL', key)
    local expires = left > 0 and math.floor((now + left / 1000) / 60) or ''
    table.insert(digests, {key, redis.sha1hex(redis.call('DUMP', key) or '') .. expires})
end
return digests
"""

VALUE_IN_LUA = """
redis.call('SELECT', ARGV[1])
local key, kind = KEYS[1], redis.call('TYPE', KEYS[1]).ok
local commands = {
    [kind] = kind ~= 'none' and {'DUMP', key} or nil, ['ReJSON-RL'] = {'JSON.GET', key},  -- The types of modules.
    string = {'GET', key}, hash = {'HGETALL', key}, set = {'SMEMBERS', key},
    list = {'LRANGE', key, 0, -1}, zset = {'ZRANGE', key, 0, -1, 'WITHSCORES'}, stream = {'XRANGE', key, '-', '+'}}
return commands[kind] and {redis.call('PTTL', key), kind, redis.call(unpack(commands[kind]))} or {}
"""
"""Returns the milliseconds until a key expires, its type and its content."""


class RedisOptions(SystemOptions, frozen=True):
    """The persistence policy."""

    sync: BrokerSync = "always"
    """When the server fsyncs its append-only file. `default`: it has no such file, and takes only snapshots."""


class Redis(System):
    """A single server, only beside your programs. They reach it as `redis://{broker:6379}`."""

    programs: ClassVar[dict[str, str]] = {"redis-server": "redis-server"}
    drivers: ClassVar[dict[str, str]] = {"redis": "redis"}
    ports = (PORT,)
    queries = ("redis", "backlog", "tables")
    is_cluster = False
    Options = RedisOptions
    options: RedisOptions
    fixed_settings: ClassVar[dict[str, str]] = {
        "port": "",
        "bind": "",
        "dir": "",
        "requirepass": "",
        "appendonly": "sync",
    }

    def start(self) -> list[list[str]]:
        host, port = self.node.listen_address(PORT)
        # Protected mode would refuse programs that have an IP address of their own, as with packets.
        network_flags = ["--bind", host, "--port", str(port), "--protected-mode", "no"]
        snapshot_flags = [] if self.options.sync == "default" else ["--save", ""]
        command = [*_server_command(Path(self.node.folder), self.options), *network_flags, *snapshot_flags]
        for name, value in self.node.setting_texts("yes", "no").items():
            command += [f"--{name}", *(value.split() or [""])]
        return [command]

    @staticmethod
    def start_for_pattern(folder: Path, _address: str, options: RedisOptions) -> list[str]:
        """Return the command of a server that listens only at SOCKET_FILE, which Redis creates in `folder`."""
        folder.mkdir(parents=True, mode=0o700, exist_ok=True)
        socket_flags = ["--port", "0", "--unixsocket", SOCKET_FILE, "--unixsocketperm", "700"]  # Port 0: no TCP.
        return [*_server_command(folder, options), *socket_flags, "--logfile", "/dev/stderr"]

    def connect(self) -> "Connection":
        from redis import Connection  # noqa: PLC0415 - an optional dependency.

        host, port = self.node.listen_address(PORT)
        login = self.node.login or Login()
        client = Connection(
            host=host,
            port=port,
            username=login.user,
            password=login.password,
            socket_timeout=self.timeout,
            protocol=PROTOCOL,
        )
        client.connect()
        return client

    def disconnect(self, client: "Connection") -> None:
        client.disconnect()

    def is_ready(self, client: "Connection") -> bool:
        return bool(self.query(client, RedisQuery(["DBSIZE"])))  # Fails while Redis loads its data.

    def query(self, client: "Connection", query: RedisQuery | BacklogQuery | TablesQuery) -> list[object]:
        def execute(*words: str) -> object:
            client.send_command(*words)
            return client.read_response()

        if isinstance(query, BacklogQuery):
            return [_collection_sizes(execute)]
        return [self._key_reader.read(execute, query.after)] if isinstance(query, TablesQuery) else query.run(execute)

    @cached_property
    def _key_reader(self) -> "_KeyReader":
        return _KeyReader()


class _KeyReader:
    """Reads all keys as the rows of one table, and returns the parts that have changed (`tables.py`)."""

    def __init__(self) -> None:
        self._token = ""
        self._digests: dict[tuple[str, bytes], bytes] = {}  # By database and key.
        self._parts: defaultdict[int, dict[str, Row]] = defaultdict(dict)

    def read(self, execute: Callable[..., Any], after: str) -> TablesReading:
        reading = TablesReading(uuid4().hex, is_whole=not after or after != self._token, tables={}, too_large=[])
        self._token = ""  # If this reading fails halfway, the next one is whole.
        if reading.is_whole:
            self._digests.clear()
            self._parts.clear()
        digests: dict[tuple[str, bytes], bytes] = {}
        for database, count in re.findall(r"db([0-9]+):keys=([0-9]+)", str(execute("INFO", "keyspace"))):
            if int(count) > MAX_KEYS:
                reading.too_large.append(f"database {database} of Redis")
            else:
                digests |= {(database, key): digest for key, digest in execute("EVAL", DIGESTS_IN_LUA, "0", database)}

        changed = set()
        for database, key in {place for place, _digest in digests.items() ^ self._digests.items()}:
            part, name = zlib.crc32(key) % PART_COUNT, f"{database} {key!r}"
            changed.add(part)
            self._parts[part].pop(name, None)
            if found := execute("EVAL", VALUE_IN_LUA, "1", key, database):
                expires_s = time.time() + found[0] / 1000 if found[0] >= 0 else 0
                self._parts[part][name] = [key.decode(errors="replace"), expires_s, _redis_value(*found[1:])]
        parts = {part: sorted(self._parts[part].items()) for part in changed}
        reading.tables["keys"] = TableRows(["key", "expires", "value"], parts)
        self._digests, self._token = digests, reading.token
        return reading


def _redis_value(kind: bytes, content: Any) -> object:
    """Return the content of a key as a value of JSON."""
    if isinstance(content, bytes):
        text = content.decode(errors="backslashreplace")
        with suppress(ValueError):
            return _number(text) if text.lstrip("-")[:1].isdecimal() else text
        return text if len(text) <= MAX_CELL_CHARS else f"{zlib.crc32(content):x}"
    if not isinstance(content, list):
        return content
    if kind == b"stream":
        return [_redis_value(b"hash", fields) for _id, fields in content]
    if kind in (b"hash", b"zset"):
        pairs = zip(content[::2], content[1::2], strict=True)
        return {name.decode(errors="backslashreplace"): _redis_value(b"", value) for name, value in pairs}
    return [_redis_value(b"", each) for each in (sorted(content) if kind == b"set" else content)]


def _number(text: str) -> object:
    """Return a number that JSON can carry, or else the text. INCRBYFLOAT writes 17 decimals. Raises ValueError."""
    number = json.loads(text)
    return number if abs(number) < 2**63 else text


def _collection_sizes(execute: Callable[..., Any]) -> Counter[str]:
    """Return the number of items in all lists, sets, hashes and streams. Keys that differ only in an ID add up."""
    sizes: Counter[str] = Counter()
    for database in re.findall(r"db([0-9]+):", str(execute("INFO", "keyspace"))):
        for key, size in execute("EVAL", COLLECTION_SIZES_IN_LUA, "0", database):
            sizes[mask_name(key)] += size
    return sizes


def _server_command(folder: Path, options: RedisOptions) -> list[str]:
    return [find_program("redis-server"), "--dir", str(folder), *PERSISTENCE_FLAGS[options.sync]]
