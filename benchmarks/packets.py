"""Writes that a three-node etcd acknowledges, with packets carried by chaosctl, against plain loopback.

As in a run, clients are beside their nodes: what nodes send each other crosses the network, requests do not. The links
have no latency here, for loopback has none.
"""

import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress
from functools import partial
from threading import Thread

import msgspec
from measuring import Row, conclude, interleave, median_row, options, ratios

from chaosctl.experiment.model import Constant, Network
from chaosctl.linux.namespaces import enter
from chaosctl.linux.packets import Packets
from chaosctl.linux.ports import Place, Ports
from chaosctl.systems.etcd import Etcd, EtcdOptions
from chaosctl.systems.system import Node

NODES = ["n1", "n2", "n3"]
CLIENTS_PER_NODE = 2

LOAD_S, READY_S = 5.0, 60.0

MIN_RATIO = 0.5


def over_packets() -> float:
    """Return writes per second, each node in a network of its own."""
    links = Network(latency=Constant.model_construct(distribution="constant", mean=0.0))
    with Packets(NODES, Etcd.ports, links, seed=1) as network:
        return writes(network.places, network.namespaces)


def over_loopback() -> float:
    """Return writes per second, with nothing between the nodes."""
    ports = Ports()
    addresses = {(node, port): f"127.0.0.1:{ports.reserve()}" for node in NODES for port in Etcd.ports}
    try:
        return writes({key: Place(address, address) for key, address in addresses.items()}, {})
    finally:
        ports.release()


def writes(places: dict[tuple[str, int], Place], namespaces: dict[str, list[str]]) -> float:
    """Return the writes per second that an etcd at these places acknowledges."""
    addresses = {name: {port: places[name, port].outside for port in Etcd.ports} for name in NODES}
    with tempfile.TemporaryDirectory() as folder, ExitStack() as after:
        clients = []
        for name in NODES:
            node = Node(name, NODES, f"{folder}/{name}", addresses[name], addresses)
            start = partial(subprocess.Popen, preexec_fn=partial(enter, namespaces.get(name, [])))
            (command,) = Etcd(node, EtcdOptions(), READY_S).start()
            server = after.enter_context(start(command, stderr=subprocess.DEVNULL))
            after.callback(server.kill)
            clients.append(start([sys.executable, __file__, msgspec.json.encode(node)], stdout=subprocess.PIPE))
        return sum(int(client.communicate()[0]) for client in clients) / LOAD_S


def load(node: Node) -> int:
    """Write at one node for some seconds, from when it is ready; return how many writes it acknowledged."""
    etcd = Etcd(node, EtcdOptions(), READY_S)
    done: list[int] = []

    def write(number: int) -> None:
        client, end = etcd.connect(), time.monotonic() + LOAD_S
        while time.monotonic() < end:
            etcd.write(client, f"{node.name}-{number}", len(done))
            done.append(number)

    deadline = time.monotonic() + READY_S
    while time.monotonic() < deadline:
        with suppress(OSError):
            if etcd.is_ready(etcd.connect()):
                break
        time.sleep(0.05)
    threads = [Thread(target=write, args=(number,)) for number in range(CLIENTS_PER_NODE)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return len(done)


def main() -> None:
    """Measure in turns."""
    chosen = options(__doc__ or "", rounds=5)
    packets, loopback = interleave(chosen.rounds, over_packets, over_loopback)
    rows = [
        median_row("etcd, writes over packets", packets, "/s"),
        median_row("etcd, writes over loopback", loopback, "/s"),
        Row("packets / loopback", ratios(packets, loopback), at_least=MIN_RATIO),
    ]
    conclude(rows, check=chosen.check)


if __name__ == "__main__":
    if len(sys.argv) == 2 and sys.argv[1].startswith("{"):
        print(load(msgspec.json.decode(sys.argv[1], type=Node)))
    else:
        main()
