#!/usr/bin/env python3
"""Maelstrom's echo, broken: a buffer that is too short cuts off the end of the text."""

import json
import sys

BUFFER = 12

for line in sys.stdin:
    message = json.loads(line)
    request = message["body"]
    reply = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}
    if request["type"] == "echo":
        reply["echo"] = request["echo"][:BUFFER]
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": reply}), flush=True)
