#!/usr/bin/env python3
"""Maelstrom's txn-rw-register, broken: a node sends each write on at once, so others see half a transaction."""

import json
import sys

name, others, registers = "", [], {}


def send(dest, body):
    print(json.dumps({"src": name, "dest": dest, "body": body}), flush=True)


def write(key, value):
    registers[key] = value
    for node in others:
        send(node, {"type": "write", "key": key, "value": value})


for line in sys.stdin:
    message = json.loads(line)
    src, body = message["src"], message["body"]
    reply = {"type": body["type"] + "_ok", "in_reply_to": body.get("msg_id")}
    if body["type"] == "init":
        name = body["node_id"]
        others = [node for node in body["node_ids"] if node != name]
    elif body["type"] == "txn":
        reply["txn"] = []
        for f, key, value in body["txn"]:
            if f == "w":
                write(key, value)
            reply["txn"].append([f, key, registers.get(key)])
    elif body["type"] == "write":
        registers[body["key"]] = body["value"]
        continue
    send(src, reply)
