"""Usage: udp_node.py WAY HTTP LISTEN SELF PEER. A node that serves only when UDP from its peer has arrived.

WAY says how it uses UDP. With "outside", it only sends metrics, talks to itself, and serves at once.
"""

import socket
import sys
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from chaosctl.services.network.addresses import PortReservations, split_address

way = sys.argv[1]
http, listen, own, peer = map(split_address, sys.argv[2:])
receiver, sender = socket.socket(type=socket.SOCK_DGRAM), socket.socket(type=socket.SOCK_DGRAM)

if way == "own-port":
    reservations = PortReservations()
    receiver.bind(("", reservations.reserve()))
elif way in ("outside", "direct"):
    receiver.bind(("127.0.0.1", 0))
else:
    receiver.bind(own if way == "self" else listen)


def send():
    while True:
        with suppress(OSError, ValueError):
            if way == "outside":
                sender.sendto(b"metric", ("127.0.0.1", 8125))
                sender.sendto(b"wake up", receiver.getsockname())
            elif way == "direct":
                Path(str(own.port)).write_text(str(receiver.getsockname()[1]))
                sender.connect(("127.0.0.1", int(Path(str(peer.port)).read_text())))
            else:
                sender.sendto(b"hello", peer)
        time.sleep(0.05)


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "1")
        self.end_headers()
        self.wfile.write(b"0")

    def do_POST(self):
        self.do_GET()


threading.Thread(target=send, daemon=True).start()
receiver.recv(99)
HTTPServer(http, Api).serve_forever()
