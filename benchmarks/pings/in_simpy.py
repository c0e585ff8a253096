"""The pings in SimPy."""

import json
from collections.abc import Generator
from itertools import count
from typing import Any

import simpy

from benchmarks.pings import INTERVAL_S, LATENCY_S, NODES


def run(seconds: float) -> int:
    environment = simpy.Environment()
    inboxes = {node: simpy.Store(environment) for node in NODES}
    received = count()

    def send(dest: str, **body: object) -> None:
        arrival = environment.timeout(LATENCY_S, json.dumps(body))
        arrival.callbacks.append(lambda event: inboxes[dest].put(event.value))

    def ping(node: str) -> Generator[Any, Any, None]:
        for number in count():
            for peer in NODES:
                if peer != node:
                    send(peer, type="ping", src=node, number=number)
            yield environment.timeout(INTERVAL_S)

    def serve(node: str) -> Generator[Any, Any, None]:
        while True:
            body = json.loads((yield inboxes[node].get()))
            next(received)
            if body["type"] == "ping":
                send(body["src"], type="pong", src=node, number=body["number"])

    for node in NODES:
        environment.process(ping(node))
        environment.process(serve(node))
    environment.run(seconds)
    return next(received)
