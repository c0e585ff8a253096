#!/usr/bin/env python3
"""Maelstrom's broadcast with few messages: nodes send what is new to the first node, which sends it on in batches.

Each message reaches all nodes in two hops. Nodes keep messages in memory, so a crash loses them.
"""

import json
import os
import select
import time

BATCH_SECONDS = 0.1
RETRY_SECONDS = 1.0  # Longer than a message and its confirmation take.


class Node:
    """The messages of this node (`seen`), and when to send each unconfirmed one to each neighbour (`due`)."""

    def __init__(self):
        self.name, self.seen, self.due = "", set(), {}

    def send(self, dest, body):
        line = json.dumps({"src": self.name, "dest": dest, "body": body}) + "\n"
        os.write(1, line.encode())

    def keep(self, messages, source):
        new = set(messages) - self.seen
        self.seen |= new
        for neighbour, due in self.due.items():
            if neighbour != source:
                due.update(dict.fromkeys(new, 0.0))

    def send_batches(self):
        now = time.monotonic()
        for neighbour, due in self.due.items():
            batch = [message for message, when in due.items() if when <= now]
            if batch:
                self.send(neighbour, {"type": "batch", "messages": batch})
                due.update(dict.fromkeys(batch, now + RETRY_SECONDS))

    def handle(self, src, body):
        reply = {"type": body["type"] + "_ok", "in_reply_to": body.get("msg_id")}
        if body["type"] == "init":
            self.name, (hub, *others) = body["node_id"], body["node_ids"]
            self.due = {node: {} for node in (others if self.name == hub else [hub])}
        elif body["type"] == "broadcast":
            self.keep([body["message"]], src)
        elif body["type"] == "read":
            reply["messages"] = list(self.seen)
        elif body["type"] == "batch":
            self.keep(body["messages"], src)
            reply["messages"] = body["messages"]
        elif body["type"] == "batch_ok":
            for message in body["messages"]:
                self.due[src].pop(message, None)
            return
        self.send(src, reply)


def main():
    node, rest, next_batch = Node(), b"", 0.0
    while True:
        readable, _, _ = select.select([0], [], [], max(0.0, next_batch - time.monotonic()))
        if readable:
            data = os.read(0, 1 << 16)
            if not data:
                return
            *lines, rest = (rest + data).split(b"\n")
            for line in lines:
                message = json.loads(line)
                node.handle(message["src"], message["body"])
        if time.monotonic() >= next_batch:
            node.send_batches()
            next_batch = time.monotonic() + BATCH_SECONDS


if __name__ == "__main__":
    main()
