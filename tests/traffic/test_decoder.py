"""The decoders, on made-up traffic and on recordings of real clients with real servers.

A decoder turns the bytes of a connection into frames, each with a label such as "INSERT payments". In the expected
labels, `!` marks a frame that commits, and `#` a frame that carries the followed request ID.
"""

import ast
import base64
import tracemalloc
from functools import cache
from pathlib import Path
from typing import NamedTuple
from uuid import UUID

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaosctl.traffic.decoder import Decoder
from chaosctl.traffic.frame import Frame
from chaosctl.traffic.ids import FollowedIds

ID = "3f2b8c1e-7a4d-4e9b-b6c5-0d1e2f3a4b5c"
IDS = FollowedIds([ID])
POSTGRESQL_STARTUP = b"\0\0\0\x09\0\x03\0\0\0"
AMQP_HEADER = b"AMQP\0\0\x09\x01"
POSTGRESQL_SSL_REQUEST = bytes.fromhex("0000000804d2162f")
MARIADB_LOGIN_WITH_COMPRESSION = b"\x20" + bytes(31)
MARIADB_QUERY = b"\x03"
TLS_HANDSHAKE = b"\x16\x03\x01"


class Turn(NamedTuple):
    """Bytes that one side of a connection sends."""

    from_client: bool
    data: bytes


Traffic = list[Turn]


def client(data: bytes) -> Turn:
    return Turn(from_client=True, data=data)


def server(data: bytes) -> Turn:
    return Turn(from_client=False, data=data)


def protocol_of(recording_name: str) -> str:
    return recording_name.partition("-")[0]


@cache
def recording(name: str) -> Traffic:
    """Read a file with one turn per line: `>` if it is the client's, then a bytes literal."""
    lines = (Path(__file__).parent / "recordings" / f"{name}.txt").read_text().splitlines()
    return [Turn(from_client=line[0] == ">", data=ast.literal_eval(line[2:])) for line in lines]


def decode(kind: str, traffic: Traffic) -> list[Frame]:
    decoder = Decoder(kind, IDS)
    frames = [frame for from_client, data in traffic for frame in decoder.feed(data, from_client=from_client)]
    assert decoder.unreadable is None
    return frames


def show(frames: list[Frame]) -> list[str]:
    """Labels, with `!` for a commit and `#` for the ID."""
    return [frame.label + "!" * frame.commits + "#" * len(frame.ids) for frame in frames]


def postgresql(kind: bytes, body: bytes) -> bytes:
    return kind + (len(body) + 4).to_bytes(4) + body


def mariadb(sequence: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "little") + bytes([sequence]) + payload


def amqp(kind: int, channel: int, payload: bytes) -> bytes:
    return bytes([kind, 0, channel]) + len(payload).to_bytes(4) + payload + b"\xce"


PAYMENT = ["INSERT payments#", "COMMIT (INSERT payments)!", "answer to COMMIT (INSERT payments)!"]
REDIS = [
    "EXEC (LPUSH jobs, SET order:*)!#",
    "answer to BRPOP jobs!#",
    "empty answer to BRPOP jobs!",
    "error answer to script e0e1f9 lock:*",
    "answer to script e0e1f9 lock:*!",  # By EVALSHA.
    "answer to script e0e1f9 lock:*!",  # By EVAL.
    "empty answer to HGETALL nope",
    "message news#",
    "answer to GET order:*",
]
STEPS = {
    "postgresql-psycopg": [
        *PAYMENT,
        "notification jobs#",
        "empty answer to SELECT payments",
        "error answer to SELECT nope",  # In a pipeline, whose rest gets no answer.
        "answer to BEGIN",
        "error answer to COMMIT (DELETE payments)",
        "answer to COPY payments!",
        "answer to DELETE payments!#",
    ],
    "postgresql-asyncpg": [*PAYMENT, "answer to SELECT payments#", "empty answer to SELECT payments"],
    "postgresql-pg": [*PAYMENT, "empty answer to BEGIN; DELETE payments; COMMIT (DELETE payments)!"],
    "mariadb-pymysql": [*PAYMENT, "COMMIT", "ROLLBACK (DELETE payments)", "DELETE payments!"],
    "mariadb-mysql2": [
        "INSERT payments!#",
        "answer to SELECT payments#",
        "COMMIT (DELETE payments)!",
        "error answer to SELECT payments; SELECT nope",
        "empty answer to SELECT payments",
    ],
    "redis-resp2": REDIS,
    "redis-resp3": REDIS,
    "rabbitmq-pika": [
        "publish orders!#",
        "answer to publish orders!#",
        "answer to get orders#",
        "ack orders!#",
        "empty answer to get orders",
        "return nope#",
        "publish orders#",
        "answer to commit (publish orders)!",
        "deliver orders#",
        "commit (reject orders)!",
    ],
    "http-by-hand": [
        "POST /orders/*/pay!#",
        "answer to POST /orders/*/pay!",
        "HEAD /",
        "GET /orders",
        "error answer to HEAD /",
        "answer to GET /orders",
    ],
}


@pytest.mark.parametrize("name", STEPS)
def test_the_steps_of_a_client_are_labelled_in_order(name: str) -> None:
    labels = show(decode(protocol_of(name), recording(name)))
    for step in STEPS[name]:  # Other labels may come between the steps.
        assert step in labels
        labels = labels[labels.index(step) + 1 :]


class Decoded(NamedTuple):
    """What must not depend on how TCP splits the bytes."""

    frames: list[str]
    unreadable: str | None


def decode_in_chunks(kind: str, traffic: Traffic, size: int) -> Decoded:
    """Feed `size` bytes at a time, and assert that the frames lie within their chunk and do not overlap."""
    decoder = Decoder(kind, IDS)
    frames = []
    for turn, (from_client, data) in enumerate(traffic):
        for offset in range(0, len(data), size):
            chunk = data[offset : offset + size]
            previous_end = 0
            for frame in decoder.feed(chunk, from_client=from_client):
                assert previous_end <= frame.start < frame.end <= len(chunk)
                assert frame.label.isprintable()
                previous_end = frame.end
                frames.append(f"turn {turn}, end {offset + frame.end}, exchange {frame.exchange}: {show([frame])}")
    return Decoded(frames, decoder.unreadable)


def damaged(turn: Turn, offset: int, damage: bytes) -> Turn:
    """Overwrite the bytes at `offset`. An empty `damage` deletes one byte."""
    end = offset + max(len(damage), 1)
    return Turn(turn.from_client, turn.data[:offset] + damage + turn.data[end:])


@pytest.mark.parametrize("examples", [60, pytest.param(5000, marks=pytest.mark.conformance)])
def test_damaged_traffic_raises_nothing_and_chunks_do_not_matter(examples: int) -> None:
    @settings(max_examples=examples, deadline=None)
    @given(
        name=st.sampled_from(list(STEPS)),
        size=st.integers(1, 50),
        damages=st.lists(st.binary(max_size=4), max_size=4),
        choices=st.data(),
    )
    def check(name: str, size: int, damages: list[bytes], choices: st.DataObject) -> None:
        kind = protocol_of(name)
        traffic = recording(name).copy()
        for damage in damages:
            index = choices.draw(st.integers(0, len(traffic) - 1))
            offset = choices.draw(st.integers(0, len(traffic[index].data)))
            traffic[index] = damaged(traffic[index], offset, damage)
        assert decode_in_chunks(kind, traffic, size) == decode_in_chunks(kind, traffic, 1_000_000)

    check()


@pytest.mark.parametrize(
    ("query", "label"),
    [
        ('/* from secret */ INSERT INTO "public"."Order" ("id") VALUES ($1)', "INSERT Order!"),
        (r"SELECT 'from secret', E'\' from secret', $x$ from secret; $x$ FROM orders", "SELECT orders"),
        ("SELECT extract(epoch FROM at), a IS DISTINCT FROM b FROM orders FOR UPDATE", "SELECT orders"),
        ("SELECT count(*) FROM (SELECT 1 FROM orders) AS anon_1", "SELECT orders"),
        ("WITH next AS (SELECT id FROM job FOR UPDATE) UPDATE ONLY boss.job SET a = 1", "UPDATE job!"),
        ("WITH a AS (DELETE FROM job RETURNING *) INSERT INTO done TABLE a", "DELETE job, INSERT done!"),
        ("SELECT id FROM fetch_job_v2($1)", "SELECT fetch_job_v2()!"),
        ("SELECT unnest(defer_jobs($1::job[])) AS id", "SELECT defer_jobs()!"),
        ("SELECT * FROM unnest(defer_jobs($1))", "SELECT defer_jobs()!"),
        ("SELECT pg_advisory_lock(7)", "SELECT pg_advisory_lock()"),
        ("SELECT CAST('a' AS VARCHAR(60))", "SELECT CAST()"),
        ('ROLLBACK TO SAVEPOINT "s1403_x1"', "ROLLBACK TO SAVEPOINT"),
        ("DELETE FROM events_20260101", "DELETE events_*!"),
        ("ALTER ROLE app PASSWORD 'secret'", "ALTER!"),
        ("secret", "SQL!"),
        ("SELECT 1", None),
    ],
)
def test_sql_is_labelled_without_values(query: str, label: str | None) -> None:
    frames = decode("postgresql", [client(POSTGRESQL_STARTUP + postgresql(b"Q", query.encode() + b"\0"))])
    assert show(frames) == ([label] if label else [])


def test_mariadb_has_its_own_quotes() -> None:
    query = MARIADB_QUERY + rb"""SELECT "from secret", '\' from secret' FROM `app`.`orders`"""
    login = recording("mariadb-pymysql")[:3]
    frames = decode("mariadb", [*login, client(mariadb(0, query))])
    assert show(frames) == ["SELECT orders"]


@pytest.mark.parametrize("value", [ID, "17", "V1StGXR8_word-myT", "ann@example.org", "deadbeef", "kQzXwPLmnR"])
def test_values_in_a_path_are_masked(value: str) -> None:
    request = f"GET /v1/line-items/{value}?token=secret HTTP/1.0\r\n\r\n"
    assert decode("http", [client(request.encode())])[0].label == "GET /v1/line-items/*"


def test_a_pipelined_commit_ends_at_its_execute_and_shares_the_exchange_of_its_writes() -> None:
    def request(query: bytes) -> bytes:
        parse = postgresql(b"P", b"\0%b\0\0\0" % query)
        bind = postgresql(b"B", bytes(8))
        execute = postgresql(b"E", bytes(5))
        return parse + bind + execute

    requests = [request(query) for query in (b"BEGIN", b"DELETE FROM a", b"COMMIT", b"DELETE FROM b")]
    sync = postgresql(b"S", b"")
    data = POSTGRESQL_STARTUP + b"".join(requests) + sync
    frames = decode("postgresql", [client(data)])
    assert [data[frame.start : frame.end] for frame in frames] == requests
    assert [frame.exchange for frame in frames] == [1, 1, 1, 2]


def test_a_publish_is_one_message_although_other_channels_interrupt_it() -> None:
    def publish(channel: int, size: int) -> bytes:
        method = amqp(1, channel, b"\0\x3c\0\x28\0\0\0\x04jobs\0")  # basic.publish to "jobs".
        content_header = amqp(2, channel, b"\0\x3c\0\0" + size.to_bytes(8))
        return method + content_header

    def body(channel: int, text: str) -> bytes:
        return amqp(3, channel, text.encode())

    frames = [
        publish(channel=1, size=36),
        body(channel=1, text=ID[:20]),
        publish(channel=2, size=0),
        body(channel=1, text=ID[20:]),
    ]
    data = AMQP_HEADER + b"".join(frames)
    assert show(decode("rabbitmq", [client(data)])) == ["publish jobs!", "publish jobs!#"]


def test_an_id_is_found_in_each_encoding_at_each_offset() -> None:
    for padding in (b"x" * length for length in range(24)):
        assert IDS.find(padding + UUID(ID).bytes) == {ID}
        assert IDS.find(padding + UUID(ID).hex.encode()) == {ID}
        assert IDS.find(base64.b64encode(padding + ID.encode())) == {ID}
        assert not IDS.find(padding + ID[:-1].encode())
    assert FollowedIds(["17", "42"]).find(b"VALUES (170, 42)") == {"42"}


@pytest.mark.parametrize(
    ("kind", "traffic", "reason"),
    [
        ("postgresql", [client(POSTGRESQL_SSL_REQUEST), server(b"S")], "TLS"),
        (
            "mariadb",
            [recording("mariadb-pymysql")[0], client(mariadb(1, MARIADB_LOGIN_WITH_COMPRESSION))],
            "compression",
        ),
        ("redis", [client(TLS_HANDSHAKE)], "TLS"),
        ("redis", [client(b"PING\r\n" * 20_001)], "more than 20,000 unanswered requests"),
        ("http", [client(b"PRI * HTTP/2.0\r\n")], "HTTP/2"),
        ("http", [server(b"INFO {}\r\n")], "unknown protocol"),
    ],
)
def test_unreadable_traffic_says_why(kind: str, traffic: Traffic, reason: str) -> None:
    assert decode_in_chunks(kind, traffic, 65536) == Decoded(frames=[], unreadable=reason)


@pytest.mark.parametrize(
    ("kind", "head", "tail", "label"),
    [
        ("redis", b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$20000000\r\n", b"\r\n", "SET a!"),
        ("http", b"PUT /a HTTP/1.0\r\nContent-Length: 20000000\r\n\r\n", b"", "PUT /a!"),
        ("postgresql", POSTGRESQL_STARTUP + b"Q" + (20_000_014).to_bytes(4) + b"CALL a('", b"'\0", "CALL a!"),
    ],
)
def test_a_huge_message_takes_little_memory(kind: str, head: bytes, tail: bytes, label: str) -> None:
    tracemalloc.start()
    try:
        frames = decode(kind, [client(head), *[client(b"x" * 100_000)] * 200, client(tail)])
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert show(frames) == [label]
    assert peak < 5_000_000
