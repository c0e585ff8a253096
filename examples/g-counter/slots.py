#!/usr/bin/env python3
"""Maelstrom's g-counter: each node counts in a slot of its own, and nodes exchange all slots.

The total is the sum of the slots. A slot only grows, so the higher value is the newer one, and a message that is late
or comes twice does no harm. It needs no package. Each node starts in its own folder, which survives a crash.
"""

import json
import os
import select
import time

SEND_SECONDS = 0.1


class Node:
    """The slots that this node knows. Only this node writes its own."""

    def __init__(self):
        self.name, self.others, self.slots = "", [], {}
        if os.path.exists("slots.json"):
            with open("slots.json", encoding="utf-8") as file:
                self.slots = json.load(file)

    def send(self, dest, body):
        line = json.dumps({"src": self.name, "dest": dest, "body": body}) + "\n"
        os.write(1, line.encode())

    def save(self):
        with open("slots.new", "w", encoding="utf-8") as file:
            json.dump(self.slots, file)
            file.flush()
            os.fsync(file.fileno())
        os.replace("slots.new", "slots.json")

    def handle(self, src, body):
        reply = {"type": body["type"] + "_ok", "in_reply_to": body.get("msg_id")}
        if body["type"] == "init":
            self.name = body["node_id"]
            self.others = [node for node in body["node_ids"] if node != self.name]
        elif body["type"] == "add":
            self.slots[self.name] = self.slots.get(self.name, 0) + body["delta"]
            self.save()  # Before the answer, and before another node hears of it.
        elif body["type"] == "read":
            reply["value"] = sum(self.slots.values())
        elif body["type"] == "merge":
            for node, value in body["slots"].items():
                self.slots[node] = max(value, self.slots.get(node, 0))
            return
        self.send(src, reply)


def main():
    node, rest, due = Node(), b"", 0.0
    while True:
        readable, _, _ = select.select([0], [], [], max(0.0, due - time.monotonic()))
        if readable:
            data = os.read(0, 1 << 16)
            if not data:
                return
            *lines, rest = (rest + data).split(b"\n")
            for line in lines:
                message = json.loads(line)
                node.handle(message["src"], message["body"])
        if time.monotonic() >= due:
            for other in node.others:
                node.send(other, {"type": "merge", "slots": node.slots})
            due = time.monotonic() + SEND_SECONDS


if __name__ == "__main__":
    main()
