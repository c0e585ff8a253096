#!/usr/bin/env python3
"""Maelstrom's txn-rw-register, read committed: a node sends the writes of a transaction to the others in one message.

Each node answers alone, so a partition does not stop it. The latest write of a key wins on all nodes.
"""

import json
import sys

name, others, clock = "", [], 0
registers = {}  # Each key has the time of its transaction, and a value.


def send(dest, body):
    print(json.dumps({"src": name, "dest": dest, "body": body}), flush=True)


def commit(time, writes):
    for key, value in writes:
        if key not in registers or time > registers[key][0]:
            registers[key] = (time, value)


def execute(operations):
    """Return the operations with what they read, and the last write of each key."""
    done, writes = [], {}
    for f, key, value in operations:
        if f == "w":
            writes[key] = value
        _time, committed = registers.get(key, (None, None))
        done.append([f, key, writes.get(key, committed)])
    return done, list(writes.items())


for line in sys.stdin:
    message = json.loads(line)
    src, body = message["src"], message["body"]
    reply = {"type": body["type"] + "_ok", "in_reply_to": body.get("msg_id")}
    if body["type"] == "init":
        name = body["node_id"]
        others = [node for node in body["node_ids"] if node != name]
    elif body["type"] == "txn":
        clock += 1
        reply["txn"], writes = execute(body["txn"])
        commit([clock, name], writes)
        for node in others:
            send(node, {"type": "commit", "time": [clock, name], "writes": writes})
    elif body["type"] == "commit":
        clock = max(clock, body["time"][0])
        commit(body["time"], body["writes"])
        continue
    send(src, reply)
