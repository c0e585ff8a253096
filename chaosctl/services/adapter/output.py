"""Writes an adapter's answers and events to the runner, as lines of JSON on stdout.

An answer is a message of Maelstrom's protocol with one more field. `service_ns` is how long the operation waited for
the service, so that its latency can leave out chaosctl's own work:

    {"src": "n1", "dest": "c1", "body": {"type": "read_ok", "value": 5, "in_reply_to": 7}, "service_ns": 410000}
"""

import os
import threading
from itertools import count
from queue import SimpleQueue
from typing import Any

import msgspec

from chaosctl.node.messages import RUNNER

JsonObject = dict[str, Any]

STDOUT_FD = 1

END_OF_OUTPUT = b""
"""In the queue of lines: ends the writer thread."""


class Output:
    """Takes messages from any thread.

    One thread writes all lines that are ready in one call, so under load the runner wakes once for many answers.
    """

    def __init__(self, node: str, incarnation: int) -> None:
        self._node = node
        self._incarnation = incarnation
        self._event_numbers = count(1)
        self._lines: SimpleQueue[bytes] = SimpleQueue()
        self._writer = threading.Thread(target=self._write_lines, daemon=True)
        self._writer.start()

    def answer(self, request: JsonObject, body: JsonObject, service_ns: int | None = None) -> None:
        """Reply to a message. Raises TypeError if `body` is not JSON."""
        self._send(request["src"], body | {"in_reply_to": request["body"]["msg_id"]}, service_ns)

    def report(self, event: str, term: int | None = None) -> None:
        """Report an event of this node, as the nodes of built-in patterns do.

        The ID, such as "n1/2/5", has the node, its incarnation and a serial number. The serial numbers begin anew after
        a restart, so the incarnation keeps the IDs unique. `term` is for events about leaders.
        """
        event_id = f"{self._node}/{self._incarnation}/{next(self._event_numbers)}"
        fields = {} if term is None else {"term": term}
        self._send(RUNNER, {"type": "event", "event": event, "role": "server", "id": event_id, "fields": fields})

    def close(self) -> None:
        """Wait until all messages so far are written."""
        self._lines.put(END_OF_OUTPUT)
        self._writer.join()

    def _send(self, dest: str, body: JsonObject, service_ns: int | None = None) -> None:
        message = {"src": self._node, "dest": dest, "body": body, "service_ns": service_ns}
        self._lines.put(msgspec.json.encode(message, enc_hook=_to_builtin) + b"\n")

    def _write_lines(self) -> None:
        batch: list[bytes] = []
        while END_OF_OUTPUT not in batch:
            batch = [self._lines.get()]
            while not self._lines.empty():
                batch.append(self._lines.get())

            unwritten = b"".join(batch)
            # A write may take only a part of the bytes.
            while unwritten:
                written_bytes = os.write(STDOUT_FD, unwritten)
                unwritten = unwritten[written_bytes:]


def _to_builtin(value: object) -> object:
    """Return the built-in value for an instance of a subclass, such as the Int64 of MongoDB's driver."""
    for builtin_type in (int, float, str):
        if isinstance(value, builtin_type):
            return builtin_type(value)
    raise TypeError(f"it has the type {type(value).__name__}")
