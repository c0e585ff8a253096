"""A key-value node whose behaviour changes after a restart. Usage: `recovering.py BEHAVIOUR SHARED_SQLITE_FILE`.

All nodes share one database, so the store is linearizable. A node that was restarted behaves like this:

    slow            refuses its first requests
    forgets         the same, but it has also deleted all data
    read-only       refuses everything but reads
    lucky           refuses all writes but one
    one-key         refuses key 1
    one-write       refuses the writes of key 1
    conflicts       fails every cas
    leader-serves   has handed the leadership to n2, and only the leader serves
"""

import itertools
import json
import sqlite3
import sys
from pathlib import Path

TEMPORARILY_UNAVAILABLE = 11
PRECONDITION_FAILED = 22
WARM_UP_REQUESTS = 12

behaviour = sys.argv[1]
write_numbers = itertools.count()
store = sqlite3.connect(sys.argv[2], isolation_level=None, timeout=60)
store.execute("pragma synchronous = off")
store.execute("create table if not exists kv (key primary key, value)")
is_restarted = Path("started").exists()
Path("started").touch()
if is_restarted:
    store.execute("replace into kv values ('leader', 'n2')")
if is_restarted and behaviour == "forgets":
    store.execute("delete from kv")


def read_value(key):
    return next(store.execute("select max(value) from kv where key = ?", [key]))[0]


def is_unavailable(node, body, request_number):
    if behaviour == "leader-serves":
        return node != (read_value("leader") or "n1")
    refuses_after_restart = {
        "slow": request_number < WARM_UP_REQUESTS,
        "forgets": request_number < WARM_UP_REQUESTS,
        "read-only": body["type"] != "read",
        "lucky": body["type"] == "write" and next(write_numbers) != 1,
        "one-key": body["key"] == 1,
        "one-write": body["type"] == "write" and body["key"] == 1,
    }
    return is_restarted and refuses_after_restart.get(behaviour)


def compare_and_set(body):
    if is_restarted and behaviour == "conflicts":
        return False
    return store.execute("update kv set value = :to where key = :key and value = :from", body).rowcount > 0


def answer(node, body, request_number):
    kind = body["type"]
    if kind != "init" and is_unavailable(node, body, request_number):
        return {"type": "error", "code": TEMPORARILY_UNAVAILABLE, "text": "not now"}
    if kind == "write":
        store.execute("replace into kv values (:key, :value)", body)
    if kind == "cas" and not compare_and_set(body):
        return {"type": "error", "code": PRECONDITION_FAILED}
    return {"type": f"{kind}_ok", "value": read_value(body.get("key"))}


for request_number, line in enumerate(sys.stdin):
    message = json.loads(line)
    reply = answer(message["dest"], message["body"], request_number) | {"in_reply_to": message["body"]["msg_id"]}
    sys.stdout.write(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}) + "\n")
    sys.stdout.flush()
