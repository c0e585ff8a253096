#!/usr/bin/env python3
"""Maelstrom's txn-rw-register, read committed: a node sends the writes of a transaction to the others in one message.

Each node answers alone, so a partition does not stop it. It repeats a message until the other node confirms it.
The latest write of a key wins on all nodes.
"""

import json
import sys
from time import monotonic, time_ns

RESEND_SECONDS = 1

name, others, clock = "", [], 0
registers = {}  # Each key has the time of its transaction, and a value.
unconfirmed = {}  # Each node and transaction has its message.
next_resend = 0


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
        clock = max(clock + 1, time_ns())  # A counter alone would let an older write win after a partition.
        reply["txn"], writes = execute(body["txn"])
        commit([clock, name], writes)
        for node in others:
            unconfirmed[node, clock] = {"type": "commit", "time": [clock, name], "writes": writes}
            send(node, unconfirmed[node, clock])
    elif body["type"] == "commit":
        clock = max(clock, body["time"][0])
        commit(body["time"], body["writes"])
        reply["clock"] = body["time"][0]
    elif body["type"] == "commit_ok":
        unconfirmed.pop((src, body["clock"]), None)
        continue
    send(src, reply)
    if monotonic() > next_resend:
        next_resend = monotonic() + RESEND_SECONDS
        for (node, _clock), request in unconfirmed.items():
            send(node, request)
