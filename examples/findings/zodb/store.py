"""ZODB's FileStorage behind HTTP. A POST packs the database, as an administrator does to free space."""

import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from socketserver import TCPServer

import ZODB

port, data = sys.argv[1:]
database = ZODB.DB(f"{data}/Data.fs")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        with database.transaction() as connection:
            value = connection.root().get(self.path)
        self.answer(200 if value else 404, value or b"")

    def do_PUT(self):
        with database.transaction() as connection:
            connection.root()[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
        self.answer(200)

    def do_POST(self):
        database.pack()
        self.answer(200)

    def answer(self, status, body=b""):
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(body)


class Server(HTTPServer):
    server_bind = TCPServer.server_bind  # Skips a reverse DNS lookup, which takes 35 s on some Macs.


HTTPServer.request_queue_size = 64
Server(("127.0.0.1", int(port)), Handler).serve_forever()
