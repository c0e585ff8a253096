"""A key-value node whose behaviour changes after a restart. Usage: `recovering.py BEHAVIOUR SHARED_SQLITE_FILE`."""

import itertools
import json
import sqlite3
import sys
from pathlib import Path

TEMPORARILY_UNAVAILABLE = 11
PRECONDITION_FAILED = 22
WARM_UP_REQUESTS = 12

behaviour = sys.argv[1]
writes = itertools.count()
store = sqlite3.connect(sys.argv[2], isolation_level=None, timeout=60)
store.execute("pragma synchronous = off")
store.execute("create table if not exists kv (key primary key, value)")
is_restarted = Path("started").exists()
Path("started").touch()
if is_restarted:
    store.execute("replace into kv values ('leader', 'n2')")
if is_restarted and behaviour == "forgets":
    store.execute("delete from kv")


def get(key):
    return next(store.execute("select max(value) from kv where key = ?", [key]))[0]


def is_unavailable(node, body, count):
    if behaviour == "leader-writes" and body["type"] == "read":
        return False
    if behaviour.startswith("leader"):
        return node != (get("leader") or "n1")
    refuses = {
        "slow": count < WARM_UP_REQUESTS,
        "forgets": count < WARM_UP_REQUESTS,
        "wedged": True,
        "read-only": body["type"] != "read",
        "lucky": body["type"] == "write" and next(writes) != 1,
        "one-key": body["key"] == 1,
    }
    return is_restarted and refuses.get(behaviour)


def compare_and_set(body):
    if is_restarted and behaviour == "conflicts":
        return False
    return store.execute("update kv set value = :to where key = :key and value = :from", body).rowcount > 0


def answer(node, body, count):
    kind = body["type"]
    if kind != "init" and is_unavailable(node, body, count):
        return {"type": "error", "code": TEMPORARILY_UNAVAILABLE, "text": "not now"}
    if kind == "write":
        store.execute("replace into kv values (:key, :value)", body)
    if kind == "cas" and not compare_and_set(body):
        return {"type": "error", "code": PRECONDITION_FAILED}
    return {"type": f"{kind}_ok", "value": get(body.get("key"))}


for count, line in enumerate(sys.stdin):
    message = json.loads(line)
    reply = answer(message["dest"], message["body"], count) | {"in_reply_to": message["body"]["msg_id"]}
    sys.stdout.write(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}) + "\n")
    sys.stdout.flush()
