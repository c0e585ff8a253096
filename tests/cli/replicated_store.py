"""One of three nodes of a linearizable key-value store, into which `test_ci_regressions.py` commits bugs.

This is Paxos on the whole state. Each term belongs to one node, which adopts the newest state of a majority, and then
sends its own to the others. With three nodes, a node and any peer are a majority.
"""

import asyncio
import json
import os
import signal
import sys
from contextlib import suppress
from pathlib import Path
from time import monotonic

ELECTION_TIMEOUT_S = 0.7
LEASE_S = 0.5
HEARTBEAT_S = 0.04
WORK_S = 0.02


class Peer:
    def __init__(self, address):
        self.address = address.split(":")
        self.streams = None

    async def call(self, **message):
        """Return the response, or None if the peer rejects the message or cannot be reached."""
        try:
            async with asyncio.timeout(LEASE_S / 2):
                self.streams = self.streams or await asyncio.open_connection(*self.address)
                reader, writer = self.streams
                writer.write(json.dumps(message).encode() + b"\n")
                return json.loads(await reader.readline())
        except (OSError, ValueError):
            if self.streams:
                self.streams[1].close()
            self.streams = None
            return None


class Node:
    def __init__(self, number, log):
        self.number = number
        self.log = log
        self.term = 0
        self.state = {"version": [0, 0], "values": {}}
        log.seek(0)
        for line in log:
            with suppress(ValueError):  # A power cut may tear a line.
                self.term, self.state = json.loads(line)
        self.won_term = None
        self.heard_at = monotonic()
        self.replicated = [0, 0]
        self.progress = asyncio.Condition()
        self.in_flight = 0

    @property
    def has_contact(self):
        return monotonic() - self.heard_at < LEASE_S

    @property
    def is_leader(self):
        return self.won_term == self.term and self.has_contact

    def save(self):
        self.log.write("\n" + json.dumps([self.term, self.state]))
        self.log.flush()
        os.fsync(self.log.fileno())

    def adopt(self, term, state):
        self.term = term
        self.heard_at = monotonic()
        if state and state["version"] > self.state["version"]:
            self.state = state

    async def talk_to(self, peer):
        while True:
            turn = (self.number - self.term - 1) % 3  # The last leader's successor campaigns first.
            if self.is_leader:
                await self.replicate(peer)
            elif monotonic() - self.heard_at > ELECTION_TIMEOUT_S + 0.3 * turn:
                await self.campaign(peer, self.term + 1 + turn)
            await asyncio.sleep(HEARTBEAT_S)

    async def campaign(self, peer, term):
        state = await peer.call(term=term, state=None)
        if state and term > self.term:
            self.adopt(term, state)
            self.state = self.state | {"version": [term, 0]}
            self.save()
            self.won_term = term

    async def replicate(self, peer):
        state = self.state
        self.save()
        if await peer.call(term=self.term, state=state) and self.is_leader:
            self.heard_at = monotonic()
            self.replicated = max(self.replicated, state["version"])
            async with self.progress:
                self.progress.notify_all()

    async def serve_peer(self, reader, writer):
        with suppress(OSError, ValueError):
            async for line in reader:
                message = json.loads(line)
                response = None
                if message["term"] >= self.term and (message["state"] or not self.has_contact):
                    self.adopt(**message)
                    self.save()
                    response = True if message["state"] else self.state
                writer.write(json.dumps(response).encode() + b"\n")
        writer.close()

    async def commit(self, changes):
        """Return whether a majority has the changes. A read commits none, which proves that we are still the leader."""
        term, index = self.state["version"]
        version = [term, index + 1]
        self.state = {"version": version, "values": self.state["values"] | changes}
        with suppress(TimeoutError):
            async with asyncio.timeout(LEASE_S), self.progress:
                await self.progress.wait_for(lambda: self.replicated >= version)
                return self.term == term
        return False

    def read(self, path):
        value = self.state["values"].get(path)
        return (404, "") if value is None else (200, value)

    async def respond(self, method, path, body):
        if path == "/health":
            return 200, ""
        if path == "/leader":
            return (200 if self.is_leader else 503), ""
        if self.is_leader:
            await asyncio.sleep(WORK_S)
        if not self.is_leader:
            return 503, ""
        changes = {path: body} if method == "PUT" else {}
        response = (200, "") if changes else self.read(path)
        return response if await self.commit(changes) else (504, "")

    async def serve_client(self, reader, writer):
        with suppress(OSError, EOFError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode()
                method, path, *words = head.replace("Content-Length", "content-length").split()
                length = int(words[words.index("content-length:") + 1]) if method == "PUT" else 0
                self.in_flight += 1
                try:
                    status, body = await self.respond(method, path, (await reader.readexactly(length)).decode())
                    writer.write(f"HTTP/1.1 {status} -\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
                finally:
                    self.in_flight -= 1
                if not self.server.is_serving():
                    break
        writer.close()

    async def run(self, client_address, peer_address, peers):
        stopped = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopped.set)
        await asyncio.start_server(self.serve_peer, *peer_address.split(":"))
        self.server = await asyncio.start_server(self.serve_client, *client_address.split(":"))
        async with asyncio.TaskGroup() as tasks:
            for address in peers.split(","):
                tasks.create_task(self.talk_to(Peer(address)))
            await stopped.wait()
            self.server.close()
            while self.in_flight:  # noqa: ASYNC110 - a counter has no event.
                await asyncio.sleep(HEARTBEAT_S)
            os._exit(0)


if __name__ == "__main__":
    number, data, *addresses = sys.argv[1:]
    with Path(data, "log").open("a+") as log:
        asyncio.run(Node(int(number), log).run(*addresses))
