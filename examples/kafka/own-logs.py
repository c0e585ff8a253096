#!/usr/bin/env python3
"""Maelstrom's kafka, broken: right for one node, but each of several nodes has logs of its own."""

import json
import sys

name, logs, committed = "", {}, {}


def answer(body):
    if body["type"] == "send":
        log = logs.setdefault(body["key"], [])
        log.append(body["msg"])
        return {"offset": len(log) - 1}
    if body["type"] == "poll":
        return {"msgs": {key: list(enumerate(logs.get(key, [])))[at:] for key, at in body["offsets"].items()}}
    if body["type"] == "commit_offsets":
        committed.update(body["offsets"])
    elif body["type"] == "list_committed_offsets":
        return {"offsets": {key: committed[key] for key in body["keys"] if key in committed}}
    return {}


for line in sys.stdin:
    message = json.loads(line)
    body = message["body"]
    if body["type"] == "init":
        name = body["node_id"]
    reply = answer(body) | {"type": body["type"] + "_ok", "in_reply_to": body["msg_id"]}
    print(json.dumps({"src": name, "dest": message["src"], "body": reply}), flush=True)
