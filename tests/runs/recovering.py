"""A key-value node. All nodes share one SQLite file. After its restart, a node has the habit in its first argument."""

import json
import sqlite3
import sys
from pathlib import Path

habit, store = sys.argv[1], sqlite3.connect(sys.argv[2], isolation_level=None, timeout=60)
store.execute("pragma synchronous = off")
store.execute("create table if not exists kv (key primary key, value)")
is_restarted = Path("started").exists()
Path("started").touch()
if is_restarted:
    store.execute("replace into kv values ('leader', 'n2')")
if is_restarted and habit == "forgets":
    store.execute("delete from kv")


def get(key):
    return next(store.execute("select max(value) from kv where key = ?", [key]))[0]


def is_unavailable(node, body, count):
    if habit == "leader-writes" and body["type"] == "read":
        return False
    if habit.startswith("leader"):
        return node != (get("leader") or "n1")
    habits = {
        "slow": count < 12,
        "forgets": count < 12,
        "wedged": True,
        "read-only": body["type"] != "read",
        "lucky": body["type"] == "write" and next(writes) != 1,
        "one-key": body["key"] == 1,
    }
    return is_restarted and habits.get(habit)


def answer(node, body, count):
    kind = body["type"]
    if kind != "init" and is_unavailable(node, body, count):
        return {"type": "error", "code": 11, "text": "not now"}
    if kind == "write":
        store.execute("replace into kv values (:key, :value)", body)
    swap = "update kv set value = :to where key = :key and value = :from"
    if kind == "cas" and ((is_restarted and habit == "conflicts") or not store.execute(swap, body).rowcount):
        return {"type": "error", "code": 22}
    return {"type": f"{kind}_ok", "value": get(body.get("key"))}


writes = iter(range(10**9))
for count, line in enumerate(sys.stdin):
    message = json.loads(line)
    reply = answer(message["dest"], message["body"], count) | {"in_reply_to": message["body"]["msg_id"]}
    sys.stdout.write(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}) + "\n")
    sys.stdout.flush()
