"""An API that stores the ID of each order in etcd. Usage: planted_etcd_api.py LISTEN_ADDRESS ETCD_ADDRESS.

With BUG=swallows, it acknowledges an order even if etcd did not answer.
"""

import json
import os
import sys
from base64 import b64decode, b64encode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import ProxyHandler, build_opener

LISTEN_ADDRESS, ETCD_ADDRESS = sys.argv[1:]


def ask_etcd(endpoint, **keys):
    body = json.dumps({name: b64encode(text.encode()).decode() for name, text in keys.items()}).encode()
    with build_opener(ProxyHandler({})).open(f"http://{ETCD_ADDRESS}/v3/kv/{endpoint}", body, timeout=5) as response:
        return json.load(response)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        entries = ask_etcd("range", key="/", range_end="0").get("kvs", [])  # All keys that begin with "/".
        self.answer(200, [b64decode(entry["key"]).decode()[1:] for entry in entries])

    def do_POST(self):
        try:
            ask_etcd("put", key=self.path, value="ordered")
        except OSError:
            if os.environ.get("BUG") != "swallows":
                self.answer(500, "etcd did not answer")
                return
        self.answer(200, "ok")

    def answer(self, status, value):
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


host, port = LISTEN_ADDRESS.split(":")
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
