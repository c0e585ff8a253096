"""The smallest application that can be explored. Usage: api PORT | bank PORT.

The api passes each POST on to the stub `bank`, and tries again after an error. Its call for /pay has no idempotency
key, which is the bug. These environment variables make it worse:

    FIXED_PORT    The api also listens there.
    JOURNAL       It reads this file and appends to it for each request.
    SPOOL         It does so for each call that has failed.
    LOG           It appends to this file for each request, and never reads it.
    CARRIER       Its calls for /ship go to the stub at this address.
    SIGN          It puts its process ID into each call.
    PAGER         It calls the stub at this address after each call that has failed.
    REPEAT        After the first call that has failed, it creates this file, and makes an extra call while that exists.
    WRECK         After the first reset of a call for /ship, it creates this file, and answers 500 while that exists.
"""

import os
import socket
import sys
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

IS_API = sys.argv[1] == "api"
BODY = f"sent by till-{os.getpid()}".encode() if "SIGN" in os.environ else b""


def append_to(variable):
    if variable in os.environ:
        with open(os.environ[variable], "a+") as file:
            if variable != "LOG":
                file.seek(0)
                file.read()
            file.write("x")


def call_bank(path):
    action = path.split("/")[1]
    address = os.environ["CARRIER" if action == "ship" and "CARRIER" in os.environ else "BANK"]
    for _ in range(3):
        try:
            connection = HTTPConnection(address, timeout=3)
            connection.request("POST", f"/{action}", BODY, {} if action == "pay" else {"Idempotency-Key": path})
            if connection.getresponse().status == 200:
                return 200
        except (OSError, HTTPException):
            append_to("SPOOL")
            append_to("REPEAT")
            if "PAGER" in os.environ:
                urlopen(f"http://{os.environ['PAGER']}/alerts", b"")
            if action == "ship":
                append_to("WRECK")
    return 503


class Handler(BaseHTTPRequestHandler):
    def do_GET(self, status=200):
        self.send_response(status)
        self.end_headers()

    def do_POST(self):
        if not IS_API:
            return self.do_GET()
        append_to("JOURNAL")
        append_to("LOG")
        if os.path.exists(os.environ.get("REPEAT", "")):
            call_bank("/pay")
        return self.do_GET(500 if os.path.exists(os.environ.get("WRECK", "")) else call_bank(self.path))


if IS_API and "FIXED_PORT" in os.environ:
    listener = socket.create_server(("127.0.0.1", int(os.environ["FIXED_PORT"])))
ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
