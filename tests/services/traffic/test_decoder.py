"""The decoders, on made-up traffic and on recordings of real clients with real servers.

A decoder turns the bytes of a connection into frames, each with a label such as "INSERT payments". In the expected
labels, `!` marks a frame that commits, and `#` a frame that carries the followed request ID.
"""

import base64
import hashlib
import json
import tracemalloc
from typing import NamedTuple
from uuid import UUID

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaosctl.services.traffic import sql
from chaosctl.services.traffic.decoder import Decoder
from chaosctl.services.traffic.ids import MAX_FOLLOWED_IDS, FollowedIds
from chaosctl.services.traffic.sql_transactions import TransactionTracker
from chaosctl.services.traffic.stream import MAX_TABLE_ENTRIES, Frame
from chaosctl.services.traffic.tls import TlsFilter
from tests.services.traffic import wire
from tests.services.traffic.wire import Traffic, Turn, client_sends, load_recording, server_kind_of, server_sends

REQUEST_ID = "3f2b8c1e-7a4d-4e9b-b6c5-0d1e2f3a4b5c"
FOLLOWED_IDS = FollowedIds([REQUEST_ID])

WHOLE_TURNS = 1_000_000
"""A chunk size that splits nothing."""


def decode(kind: str, traffic: Traffic) -> list[Frame]:
    decoder = Decoder(FOLLOWED_IDS, is_redis=kind == "redis")
    frames = [frame for from_client, data in traffic for frame in decoder.feed(data, from_client=from_client)]
    assert decoder.unreadable is None
    return frames


def marked_labels(frames: list[Frame]) -> list[str]:
    """Return the labels, with `!` for a commit and `#` for the followed ID."""
    return [frame.label + "!" * frame.commits + "#" * len(frame.ids) for frame in frames]


# Recordings of real clients. Each lists labels that must occur in this order.


PAYMENT_LABELS = ["INSERT payments#", "COMMIT (INSERT payments)!", "answer to COMMIT (INSERT payments)!"]
REDIS_LABELS = [
    "EXEC (LPUSH jobs, SET order:*)!#",
    "answer to BRPOP jobs!#",
    "empty answer to BRPOP jobs!",
    "error answer to script e0e1f9(0) lock:*",
    "answer to script e0e1f9(0) lock:*!",  # By EVALSHA.
    "answer to script e0e1f9(0) lock:*!",  # By EVAL.
    "empty answer to HGETALL nope",
    "message news#",
    "answer to GET order:*",
]
EXPECTED_LABELS = {
    "postgresql-psycopg": [
        *PAYMENT_LABELS,
        "notification jobs#",
        "empty answer to SELECT payments",
        "error answer to SELECT nope",  # In a pipeline, whose rest gets no answer.
        "answer to BEGIN",
        "error answer to COMMIT (DELETE payments)",
        "answer to COPY payments!",
        "answer to DELETE payments!#",
    ],
    "postgresql-asyncpg": [*PAYMENT_LABELS, "answer to SELECT payments#", "empty answer to SELECT payments"],
    "postgresql-pg": [*PAYMENT_LABELS, "empty answer to BEGIN; DELETE payments; COMMIT (DELETE payments)!"],
    "mariadb-pymysql": [*PAYMENT_LABELS, "COMMIT", "ROLLBACK (DELETE payments)", "DELETE payments!"],
    "mariadb-mysql2": [
        "INSERT payments!#",
        "answer to SELECT payments#",
        "COMMIT (DELETE payments)!",
        "error answer to SELECT payments; SELECT nope",
        "empty answer to SELECT payments",
    ],
    "redis-resp2": REDIS_LABELS,
    "redis-resp3": REDIS_LABELS,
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
    "smtp-by-hand": ["SMTP message!#", "answer to SMTP message!", "SMTP message!", "error answer to SMTP message"],
    "http-by-hand": [
        "POST /orders/*/pay!#",
        "answer to POST /orders/*/pay!",
        "HEAD /",
        "GET /orders",
        "error answer to HEAD /",
        "answer to GET /orders",
    ],
}


@pytest.mark.parametrize("name", EXPECTED_LABELS)
def test_the_steps_of_a_client_are_labelled_in_order(name: str) -> None:
    labels = marked_labels(decode("any", load_recording(name)))
    for step in EXPECTED_LABELS[name]:  # Other labels may come between the steps.
        assert step in labels
        labels = labels[labels.index(step) + 1 :]


class Decoded(NamedTuple):
    """What must not depend on how TCP splits the bytes."""

    frames: list[str]
    unreadable: str | None


def decode_in_chunks(kind: str, traffic: Traffic, size: int) -> Decoded:
    """Feed `size` bytes at a time, and assert that the frames lie within their chunk and do not overlap."""
    decoder = Decoder(FOLLOWED_IDS, is_redis=kind == "redis")
    frames = []
    for turn, (from_client, data) in enumerate(traffic):
        for offset in range(0, len(data), size):
            chunk = data[offset : offset + size]
            previous_end = 0
            for frame in decoder.feed(chunk, from_client=from_client):
                assert previous_end <= frame.start < frame.end <= len(chunk)
                assert frame.label.isprintable()
                previous_end = frame.end
                if "unread" in frame.label:  # Turns do depend on the chunks.
                    continue
                frames.append(
                    f"turn {turn}, end {offset + frame.end}, exchange {frame.exchange}: {marked_labels([frame])}"
                )
    return Decoded(frames, decoder.unreadable)


def damage_turn(turn: Turn, offset: int, damage: bytes) -> Turn:
    """Overwrite the bytes at `offset`. An empty `damage` deletes one byte."""
    end = offset + max(len(damage), 1)
    return Turn(turn.from_client, turn.data[:offset] + damage + turn.data[end:])


@pytest.mark.thorough
@pytest.mark.parametrize("examples", [60, pytest.param(5000, marks=pytest.mark.conformance)])
def test_damaged_traffic_raises_nothing_and_chunks_do_not_matter(examples: int) -> None:
    @settings(max_examples=examples, deadline=None)
    @given(
        name=st.sampled_from(list(EXPECTED_LABELS)),
        size=st.integers(1, 50),
        damages=st.lists(st.binary(max_size=4), max_size=4),
        choices=st.data(),
    )
    def check(name: str, size: int, damages: list[bytes], choices: st.DataObject) -> None:
        kind = server_kind_of(name)
        traffic = load_recording(name).copy()
        for damage in damages:
            index = choices.draw(st.integers(0, len(traffic) - 1))
            offset = choices.draw(st.integers(0, len(traffic[index].data)))
            traffic[index] = damage_turn(traffic[index], offset, damage)
        assert decode_in_chunks(kind, traffic, size) == decode_in_chunks(kind, traffic, WHOLE_TURNS)

    check()


# Made-up traffic.


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("query", "label"),
    [
        ('/* from secret */ INSERT INTO "public"."Order" ("id") VALUES ($1)', "INSERT Order!"),
        (r"SELECT 'from secret', E'\' from secret', $x$ from secret; $x$ FROM orders", "SELECT orders"),
        ("SELECT extract(epoch FROM at), a IS DISTINCT FROM b FROM orders FOR UPDATE", "SELECT orders FOR UPDATE"),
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
        ("SELECT charge(id) FROM accounts", "SELECT charge()!"),
        ("SELECT max(n) + shop.charge (id) FROM accounts", "SELECT charge()!"),
        ("SELECT DISTINCT ON (id) charge(id) FROM accounts", "SELECT charge()!"),
        ("SELECT 1 FROM accounts, LATERAL charge(id)", "SELECT charge()!"),
        ("WITH a AS (SELECT id FROM accounts) SELECT 1 FROM a WHERE charge(id)", "SELECT charge()!"),
        ("VALUES (charge(1))", "VALUES!"),
        ("SET @paid = charge(1)", "SET!"),
        ("EXPLAIN ANALYZE DELETE FROM orders", "EXPLAIN!"),
        ("SELECT * INTO archive FROM orders", "SELECT INTO archive!"),
        ("SELECT * INTO UNLOGGED TABLE archive FROM orders", "SELECT INTO archive!"),
        ("SELECT n INTO @n FROM orders", "SELECT orders"),
        ("SELECT n * (1 + tax), n::numeric(9, 2), lower(a) FROM orders WHERE id = (SELECT 1)", "SELECT orders"),
        ("SELECT sum(n) FILTER (WHERE a) OVER (ORDER BY (b)) FROM orders JOIN b USING (id)", "SELECT orders"),
        ("WITH a (n) AS MATERIALIZED (SELECT 1 FROM orders) SELECT * FROM a, (VALUES (1)) v(n)", "SELECT orders"),
    ],
)
def test_sql_is_labelled_without_values(query: str, label: str | None) -> None:
    message = wire.postgresql_message(b"Q", query.encode() + b"\0")
    frames = decode("postgresql", [client_sends(wire.POSTGRESQL_STARTUP + message)])
    assert marked_labels(frames) == ([label] if label else [])


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("query", "reads", "writes", "locks"),
    [
        (
            'SELECT a, b FROM shop."Orders" o, items JOIN users u USING (x, y), tags ORDER BY a, b',
            "orders items users tags",
            "",
            False,
        ),
        (
            "SELECT (SELECT max(n) FROM a), extract(day FROM at) FROM (b JOIN c ON mod(x, y)), (SELECT p, q FROM d) e",
            "a b c d",
            "",
            False,
        ),
        ("SELECT * FROM a, LATERAL unnest(x) WHERE y IS DISTINCT FROM z UNION SELECT p, q FROM b", "a b", "", False),
        (
            "WITH x (p, q) AS (UPDATE a SET n = 1, m = 2 RETURNING p, q), y AS (SELECT 1 FROM b) SELECT * FROM x, y",
            "b",
            "a",
            False,
        ),
        ("INSERT INTO a (p, q) SELECT p, q FROM b ON CONFLICT (p) DO UPDATE SET p = 1, q = 2", "a b", "a", False),
        ("INSERT INTO a VALUES (1) ON CONFLICT DO NOTHING", "a", "a", False),
        ("INSERT IGNORE INTO a VALUES (1)", "a", "a", False),
        ("UPDATE a SET p = 1, q = 2 FROM b WHERE id IN (SELECT id FROM c FOR UPDATE SKIP LOCKED)", "b c", "a", True),
        ("DELETE FROM a USING b, c RETURNING p, q", "b c", "a", False),
        ("MERGE INTO a USING b ON x WHEN MATCHED THEN UPDATE SET p = 1, q = 2", "b", "a", False),
        ("BEGIN; SELECT 1 FROM a FOR KEY SHARE; DELETE FROM b; COMMIT", "a", "b", True),
        ("SELECT * FROM a LOCK IN SHARE MODE", "a", "", True),
        ("SELECT pg_catalog.pg_try_advisory_xact_lock(1)", "", "", True),
        ("SELECT pg_advisory_unlock(1), 'FOR UPDATE'", "", "", False),
        ("SELECT GET_LOCK('a', 1)", "", "", True),
        ("LOCK TABLE a", "", "", True),
        ("SELECT * FROM fetch_job(1)", "", "fetch_job()", False),
    ],
)
def test_sql_says_what_it_reads_writes_and_locks(query: str, reads: str, writes: str, *, locks: bool) -> None:
    message = wire.postgresql_message(b"Q", query.encode() + b"\0")
    (frame,) = decode("postgresql", [client_sends(wire.POSTGRESQL_STARTUP + message)])
    assert (frame.reads, frame.writes, frame.locks) == (set(reads.split()), set(writes.split()), locks)
    assert frame.commits == bool(writes)


@pytest.mark.rows(quick=slice(0, None, 4))
@pytest.mark.parametrize(
    ("commands", "label", "reads", "writes"),
    [
        ("MGET user:1 cart:2", "MGET user:*", "user:* cart:*", ""),
        ("MSET a b c d", "MSET a", "", "a c"),
        ("BLMOVE a b LEFT RIGHT 0", "BLMOVE a", "", "a b"),
        ("XREAD COUNT 1 STREAMS a b 0 0", "XREAD a", "a b", ""),
        ("XREADGROUP GROUP streams c STREAMS a >", "XREADGROUP a", "", "a"),
        ("BITOP OR a b c", "BITOP a", "b c", "a"),
        ("ZUNION 2 a b WITHSCORES", "ZUNION a", "a b", ""),
        ("ZUNION many a", "ZUNION", "", ""),
        ("ZINTERSTORE a 2 b c WEIGHTS 1 2", "ZINTERSTORE a", "b c", "a"),
        ("object encoding a", "OBJECT a", "a", ""),
        ("SORT a ALPHA store b", "SORT a", "a", "b"),
        ("GEODIST a b c", "GEODIST a", "a", ""),
        ("BRPOP b a 5", "BRPOP a", "", "a b"),
        ("WATCH a b", "WATCH a", "a b", ""),
        ("OWN.DISCOUNT a b", "OWN.DISCOUNT a", "", "a"),
        ("PUBLISH news a", "PUBLISH news", "", ""),
        ("MULTI\nGET a\nINCR b\nEXEC", "EXEC (GET a, INCR b)", "a", "b"),
        ("MULTI\nINCR b\nDISCARD", "DISCARD (INCR b)", "", ""),
        ("FCALL step1 2 a b c", "script step1(1) a", "a b", "a b"),
        ("FCALL_RO step2 1 a", "script step2(0) a", "a", ""),
    ],
)
def test_a_redis_command_says_which_keys_it_touches(commands: str, label: str, reads: str, writes: str) -> None:
    (frame,) = decode("redis", [client_sends(f"{commands}\n".encode())])
    assert (frame.label, frame.reads, frame.writes) == (label, set(reads.split()), set(writes.split()))


@pytest.mark.parametrize("nothing", [b"$-1", b"_", b"*0", b"$0\r\n"])
def test_calls_of_one_script_differ_by_the_number_of_their_arguments(nothing: bytes) -> None:
    script = b"return " + b" " * 2000
    digest = hashlib.sha1(script, usedforsecurity=False).hexdigest()
    calls = [[b"EVAL", script, b"1", b"jobs"], [b"EVALSHA", digest.encode(), b"1", b"jobs", *[b"x"] * 200]]
    data = b"".join(
        b"*%d\r\n" % len(call) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in call) for call in calls
    )
    frames = decode("redis", [client_sends(data), server_sends(nothing + b"\r\n:1\r\n")])
    assert [frame.label for frame in frames[2:]] == [
        f"empty answer to script {digest[:6]}(0) jobs",
        f"answer to script {digest[:6]}(200) jobs",
    ]


def test_a_mail_has_its_accepted_recipients_and_its_decoded_text() -> None:
    first, _, second, _ = decode("smtp", load_recording("smtp-by-hand"))
    assert json.loads(first.body) == {
        "to": [f"{REQUEST_ID}@example.org"],
        "subject": "Grüße",
        "text": "QUIT\n.5 €\n<p>5</p>",
    }
    assert json.loads(second.body) == {"to": ["ann@example.org"], "subject": "a", "text": "b"}


@pytest.mark.parametrize(
    ("rest", "body"),
    [
        (b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n2\r\nbc\r\n0\r\n\r\n", b"abc"),
        (b"Content-Length: 70000\r\n\r\n" + b"a" * 70_000, b"a" * 65_536),
    ],
    ids=["chunked", "long"],
)
def test_a_request_has_the_start_of_its_body(rest: bytes, body: bytes) -> None:
    (frame,) = decode("http", [client_sends(b"POST / HTTP/1.1\r\nHost: a\r\n" + rest)])
    assert frame.body == body


@pytest.mark.parametrize(
    ("queries", "lasting"),
    [
        (
            "BEGIN|UPDATE a|PREPARE TRANSACTION 'x'|COMMIT PREPARED 'x'",
            "PREPARE TRANSACTION (UPDATE a)|COMMIT PREPARED",
        ),
        ("BEGIN|ROLLBACK|rollback prepared 'x'|BEGIN|COMMIT", "ROLLBACK PREPARED"),
        ("XA BEGIN 'x'|UPDATE a|XA END 'x'|XA PREPARE 'x'|XA COMMIT 'x'", "XA PREPARE (UPDATE a)|XA COMMIT"),
        ("XA START X'0a','b',1|UPDATE a|XA PREPARE X'0a'|XA ROLLBACK X'0a'", "XA PREPARE (UPDATE a)|XA ROLLBACK"),
        ("XA START 'x'|UPDATE a|XA END 'x'|XA COMMIT 'x' ONE PHASE", "COMMIT (UPDATE a)"),
        ("XA START 'x'|UPDATE a|XA END 'x'|XA ROLLBACK 'x'|XA RECOVER|XA COMMIT 'y'", "XA COMMIT"),
    ],
)
def test_both_phases_of_a_branch_are_lasting_steps_of_one_exchange(queries: str, lasting: str) -> None:
    tracker, dialect = TransactionTracker(), sql.MARIADB if "XA" in queries else sql.POSTGRESQL
    meanings = [tracker.execute(sql.scan(query.encode(), dialect)) for query in queries.split("|")]
    assert [each.label for each in meanings if each.commits] == lasting.split("|")
    assert len({each.exchange for each in meanings if each.commits}) == 1


def test_mariadb_has_its_own_quotes() -> None:
    query = wire.MARIADB_QUERY + rb"""SELECT "from secret", '\' from secret' FROM `app`.`orders`"""
    greeting, login, login_ok, *_ = load_recording("mariadb-pymysql")
    frames = decode("mariadb", [greeting, login, login_ok, client_sends(wire.mariadb_packet(query))])
    assert marked_labels(frames) == ["SELECT orders"]


@pytest.mark.parametrize("value", [REQUEST_ID, "17", "V1StGXR8_word-myT", "ann@example.org", "deadbeef", "kQzXwPLmnR"])
def test_values_in_a_path_are_masked(value: str) -> None:
    request = f"GET /v1/line-items/{value}?token=secret HTTP/1.0\r\n\r\n"
    assert decode("http", [client_sends(request.encode())])[0].label == "GET /v1/line-items/*"


def test_a_pipelined_commit_ends_at_its_execute_and_shares_the_exchange_of_its_writes() -> None:
    statements = (b"BEGIN", b"DELETE FROM a", b"COMMIT", b"DELETE FROM b")
    requests = [wire.postgresql_extended_query(statement) for statement in statements]
    sync = wire.postgresql_message(b"S", b"")
    data = wire.POSTGRESQL_STARTUP + b"".join(requests) + sync

    frames = decode("postgresql", [client_sends(data)])

    assert [data[frame.start : frame.end] for frame in frames] == requests
    assert [frame.exchange for frame in frames] == [1, 1, 1, 2]


@pytest.mark.parametrize(
    "reply",
    [b"-NOPERM no access to the channel\r\n", b">3\r\n+subscribe\r\n+news\r\n:1\r\n"],
    ids=["refused", "confirmed"],
)
def test_the_reply_to_a_subscription_is_not_taken_for_that_of_the_next_command(reply: bytes) -> None:
    frames = decode("redis", [client_sends(b"SUBSCRIBE news\r\nSET a 1\r\n"), server_sends(reply + b"+OK\r\n")])
    assert marked_labels(frames) == ["SET a!", "answer to SET a!"]


def test_a_publish_is_one_message_although_other_channels_interrupt_it() -> None:
    middle = len(REQUEST_ID) // 2
    data = (
        wire.AMQP_HEADER
        + wire.amqp_publish(channel=1, body_bytes=len(REQUEST_ID))
        + wire.amqp_body(channel=1, text=REQUEST_ID[:middle])
        + wire.amqp_publish(channel=2, body_bytes=0)
        + wire.amqp_body(channel=1, text=REQUEST_ID[middle:])
    )

    frames = decode("rabbitmq", [client_sends(data)])

    assert marked_labels(frames) == ["publish jobs!", "publish jobs!#"]


def nested_amqp_headers(depth: int) -> bytes:
    """Return the properties of a message whose headers are {"k": {"k": ...}}."""
    table = bytes(4)
    for _ in range(depth):
        entry = b"\x01kF" + table
        table = len(entry).to_bytes(4) + entry
    return b"\x20\0" + table


@pytest.mark.parametrize(
    ("data", "labels"),
    [
        pytest.param(wire.amqp_publish(1, 0, key=b"jobs.\xff"), ["publish jobs.*!"], id="a key that is not UTF-8"),
        pytest.param(wire.amqp_publish(1, 0, properties=nested_amqp_headers(2000)), ["publish jobs!"], id="deep table"),
        pytest.param(
            wire.amqp_method(b"\x03\xe7\0\x07what") + wire.amqp_publish(1, 0), ["publish jobs!"], id="unknown"
        ),
    ],
)
def test_amqp_that_pamqp_cannot_unmarshal_keeps_its_labels(data: bytes, labels: list[str]) -> None:
    assert marked_labels(decode("rabbitmq", [client_sends(wire.AMQP_HEADER + data)])) == labels


def test_an_amqp_method_that_lacks_an_argument_is_malformed() -> None:
    ack = b"\0\x3c\0\x50" + (1).to_bytes(8) + b"\0"
    for length in range(4, len(ack)):
        decoder = Decoder()
        decoder.feed(wire.AMQP_HEADER + wire.amqp_method(ack[:length]), from_client=True)
        assert decoder.unreadable == "a malformed message"


def test_an_id_is_found_in_each_encoding_at_each_offset() -> None:
    for padding in (b"x" * length for length in range(24)):
        assert FOLLOWED_IDS.find(padding + UUID(REQUEST_ID).bytes) == {REQUEST_ID}
        assert FOLLOWED_IDS.find(padding + UUID(REQUEST_ID).hex.encode()) == {REQUEST_ID}
        assert FOLLOWED_IDS.find(base64.b64encode(padding + REQUEST_ID.encode())) == {REQUEST_ID}
        assert not FOLLOWED_IDS.find(padding + REQUEST_ID[:-1].encode())


def test_a_short_id_counts_only_as_a_whole_word() -> None:
    assert FollowedIds(["17", "42"]).find(b"VALUES (170, 42)") == {"42"}


def test_an_id_that_is_forgotten_takes_no_similar_one_along():
    ids = [f"the-same-long-start-{number:03}" for number in range(MAX_FOLLOWED_IDS + 1)]
    assert FollowedIds(["7", *ids]).find(" ".join(["7", *ids]).encode()) == set(ids[1:])


@pytest.mark.parametrize(
    ("kind", "traffic", "reason"),
    [
        pytest.param(
            "postgresql", [client_sends(wire.POSTGRESQL_SSL_REQUEST), server_sends(b"S")], "TLS", id="negotiated-tls"
        ),
        pytest.param(
            "mariadb",
            [
                load_recording("mariadb-pymysql")[0],
                client_sends(wire.mariadb_packet(wire.MARIADB_LOGIN_WITH_COMPRESSION, sequence=1)),
            ],
            "compression",
            id="compression",
        ),
        pytest.param("redis", [client_sends(wire.TLS_HANDSHAKE)], "TLS", id="direct-tls"),
        pytest.param(
            "redis",
            [client_sends(b"PING\r\n" * (MAX_TABLE_ENTRIES + 1))],
            "more than 20,000 requests in flight",
            id="no-answers",
        ),
        pytest.param("any", [client_sends(b"\0\0\0\x0a\0\x03\0\0" + bytes(6))], "unknown protocol", id="kafka"),
        pytest.param("any", [server_sends(b"hi"), client_sends(b"x")], "unknown protocol", id="short-greeting"),
        pytest.param("any", [client_sends(b"\0\1"), server_sends(b"x")], "unknown protocol", id="short-request"),
        pytest.param("http", [client_sends(b"PRI * HTTP/2.0\r\n")], "HTTP/2", id="http-2"),
        pytest.param("http", [server_sends(b"INFO {}\r\n")], "unknown protocol", id="nats"),
        pytest.param("http", [server_sends(b"220 ftp\r\n"), client_sends(b"USER a\r\n")], "unknown protocol", id="ftp"),
        pytest.param(
            "smtp",
            [server_sends(b"220 a\r\n"), client_sends(b"EHLO b\r\nSTARTTLS\r\n"), server_sends(b"250 a\r\n220 go\r\n")],
            "TLS",
            id="starttls",
        ),
    ],
)
def test_unreadable_traffic_says_why(kind: str, traffic: Traffic, reason: str) -> None:
    assert decode_in_chunks(kind, traffic, size=64 * 1024) == Decoded(frames=[], unreadable=reason)


def test_an_unknown_protocol_is_cut_by_its_turns() -> None:
    decoder = Decoder(FOLLOWED_IDS)
    traffic = [
        server_sends(b"+OK mail\r\n"),
        client_sends(f"MAIL {REQUEST_ID}\r\n".encode()),
        client_sends(b"DATA\r\n"),
        server_sends(b"250-"),
        server_sends(b"250 ok\r\n"),
        server_sends(REQUEST_ID.encode()),
    ]
    frames = [frame for from_client, data in traffic for frame in decoder.feed(data, from_client=from_client)]

    assert marked_labels(frames) == [
        "unread message",
        "unread request!#",
        "answer to unread request!",
        "unread message#",
    ]
    assert frames[1].exchange == frames[2].exchange != frames[3].exchange


EVENT = f"data: {REQUEST_ID}\n\n".encode()


@pytest.mark.parametrize(
    "answer",
    [
        b"Transfer-Encoding: chunked\r\n\r\n2\r\n:\n\r\n" + b"%x\r\n%s\r\n" % (len(EVENT), EVENT) * 2,
        b"Content-Type: text/event-stream\r\n\r\n" + EVENT * 2,
    ],
    ids=["chunked", "until-closed"],
)
def test_each_event_of_a_stream_is_a_message(answer: bytes) -> None:
    traffic = [client_sends(b"GET /events HTTP/1.1\r\nHost: a\r\n\r\n"), server_sends(b"HTTP/1.1 200 OK\r\n" + answer)]
    labels = marked_labels(decode("http", traffic))
    assert labels == ["GET /events", "answer to GET /events", *["part of answer to GET /events#"] * 2]


@pytest.mark.parametrize("secret", ["plum-ladder-violet", "plum.X9z/ladder", "plum-ladder" * 9])
def test_a_secret_is_in_no_label(secret: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOOK_TOKEN", secret)
    monkeypatch.setenv("CHAOSCTL_SECRETS", "HOOK_TOKEN")
    (frame,) = decode("http", [client_sends(f"GET /hooks/{secret} HTTP/1.0\r\n\r\n".encode())])
    assert frame.label == "GET /hooks/*"


HUGE_BYTES = 20_000_000
CHUNK_BYTES = 100_000
HUGE_QUERY_SIZE = 4 + len(b"CALL a('") + HUGE_BYTES + len(b"'\0")


@pytest.mark.rows(quick=1)
@pytest.mark.parametrize(
    ("kind", "head", "tail", "label"),
    [
        ("redis", b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$%d\r\n" % HUGE_BYTES, b"\r\n", "SET a!"),
        ("http", b"PUT /a HTTP/1.0\r\nContent-Length: %d\r\n\r\n" % HUGE_BYTES, b"", "PUT /a!"),
        ("postgresql", wire.POSTGRESQL_STARTUP + b"Q" + HUGE_QUERY_SIZE.to_bytes(4) + b"CALL a('", b"'\0", "CALL a!"),
    ],
    ids=["redis", "http", "postgresql"],
)
def test_a_huge_message_takes_little_memory(kind: str, head: bytes, tail: bytes, label: str) -> None:
    huge_value = [client_sends(b"x" * CHUNK_BYTES)] * (HUGE_BYTES // CHUNK_BYTES)

    tracemalloc.start()
    try:
        frames = decode(kind, [client_sends(head), *huge_value, client_sends(tail)])
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert marked_labels(frames) == [label]
    assert peak_bytes < HUGE_BYTES / 4


@pytest.mark.parametrize("command", [b"NOOP", b"rset", b"HELP"])
def test_a_mail_is_read_whatever_comes_before_the_hello(command: bytes) -> None:
    greeting, *rest = load_recording("smtp-by-hand")
    frames = decode("any", [greeting, client_sends(command + b"\r\n"), server_sends(b"250 ok\r\n"), *rest])
    assert marked_labels(frames) == EXPECTED_LABELS["smtp-by-hand"]


def test_no_server_seems_to_offer_tls() -> None:
    assert TlsFilter().apply(wire.POSTGRESQL_SSL_REQUEST, from_client=True) == (b"", b"N")
    greeting = load_recording("mariadb-pymysql")[0].data
    assert TlsFilter().apply(greeting.replace(b"\xfe\xf7", b"\xfe\xff"), from_client=False) == (greeting, b"")
    for first, is_mail in ((b"220 a\r\n", True), (b"other\r\n", False)):
        tls_filter = TlsFilter()
        tls_filter.apply(first, from_client=False)
        passed, _ = tls_filter.apply(b"250-a\r\n250 STARTTLS\r\n", from_client=False)
        assert (b"STARTTLS" not in passed) == tls_filter.has_denied == is_mail


@pytest.mark.parametrize("name", [name for name in EXPECTED_LABELS if name.startswith(("postgresql", "mariadb"))])
def test_plain_and_prepared_statements_have_their_text_without_values(name):
    frames = decode(server_kind_of(name), load_recording(name))
    inserts = [frame.sql.lower() for frame in frames if frame.label == "INSERT payments"]
    assert inserts
    assert all("insert into" in text and "?" in text and REQUEST_ID[:8] not in text for text in inserts)


@pytest.mark.parametrize(
    ("dialect", "values", "shown"),
    [
        (sql.POSTGRESQL, "'it''s', $a$x$a$, $12", "?, ?, ?)"),
        (sql.POSTGRESQL, "1.5e10, 1_000, true /* ada */", "?, ?, ? )"),
        (sql.POSTGRESQL, "1, 2, 3, 4, 5", "?, ...)"),
        (sql.POSTGRESQL, "/* /* */ ada */ 1", "? ..."),
        (sql.POSTGRESQL, r"'it\'s ada'", "? ..."),
        (sql.MARIADB, "0xADA, x'ada0', \"ada\"", "?, ?, ?)"),
        (sql.MARIADB, r"'C:\', 'ada; ada'", "? ..."),
    ],
    ids=["strings", "numbers", "list", "nested comment", "escape", "hexadecimal", "no escape"],
)
def test_no_spelling_of_a_value_reaches_the_text(dialect, values, shown):
    statements = sql.scan(f"CALL\n  t2({values})".encode(), dialect)
    assert "".join(each.text for each in statements) == f"CALL t2({shown}"


def test_a_long_statement_keeps_its_table_condition_and_lock():
    (statement,) = sql.scan(b"SELECT " + b'"t"."a", ' * 5000 + b"b FROM t WHERE id = 7 FOR UPDATE", sql.POSTGRESQL)
    assert statement.text.endswith("... FROM t WHERE id = ? FOR UPDATE")
    assert len(statement.text) < 120
