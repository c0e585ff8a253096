#!/usr/bin/env python3
"""Maelstrom's kafka: the first node has all logs, and the others forward requests to it.

One node alone gives out offsets, so no two messages get the same one. Logs are in memory: a crash loses them.
"""

import json
import sys

name, owner, logs, committed = "", "", {}, {}
waiting, last_id = {}, 0


def send(dest, body):
    print(json.dumps({"src": name, "dest": dest, "body": body}), flush=True)


def answer(body):
    if body["type"] == "send":
        log = logs.setdefault(body["key"], [])
        log.append(body["msg"])
        return {"offset": len(log) - 1}
    if body["type"] == "poll":
        found = {key: list(enumerate(logs.get(key, [])))[at : at + 50] for key, at in body["offsets"].items()}
        return {"msgs": found}
    if body["type"] == "commit_offsets":
        committed.update(body["offsets"])
    elif body["type"] == "list_committed_offsets":
        return {"offsets": {key: committed[key] for key in body["keys"] if key in committed}}
    return {}


for line in sys.stdin:
    message = json.loads(line)
    src, body = message["src"], message["body"]
    if body["type"] == "init":
        name, owner = body["node_id"], body["node_ids"][0]
        send(src, {"type": "init_ok", "in_reply_to": body["msg_id"]})
    elif body.get("in_reply_to") in waiting:
        client, msg_id = waiting.pop(body["in_reply_to"])
        send(client, body | {"in_reply_to": msg_id})
    elif name == owner:
        send(src, answer(body) | {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]})
    else:
        last_id += 1
        waiting[last_id] = (src, body["msg_id"])
        send(owner, body | {"msg_id": last_id})
