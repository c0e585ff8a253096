"""An API that calls a bank and sends a mail for each order, for test_status.py. Usage: api|bank|mail PORT.

The API notes each status that it gets in the file `statuses`. The stubs note what reaches them in `received`.
"""

import os
import re
import smtplib
import socket
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer

ROLE = sys.argv[1]


def note(file, line):
    with Path(file).open("a") as lines:
        lines.write(f"{line}\n")


def call_bank(order_id):
    """Send two requests without waiting. The body of the second comes some time after its head."""
    with socket.create_connection(("127.0.0.1", int(os.environ["BANK_PORT"])), timeout=10) as bank:
        head = "POST /{}/{} HTTP/1.1\r\nHost: bank\r\nContent-Length: {}\r\n\r\n"
        bank.sendall((head.format("reserve", order_id, 0) + head.format("pay", order_id, len(order_id))).encode())
        time.sleep(0.02)
        bank.sendall(order_id.encode())
        bank.shutdown(socket.SHUT_WR)
        return re.findall(r"HTTP/1.1 (\d+)", bank.makefile().read())


def send_mail(order_id):
    try:
        with smtplib.SMTP("127.0.0.1", int(os.environ["MAIL_PORT"]), "api", timeout=10) as smtp:
            smtp.sendmail("shop@example.org", f"{order_id}@example.org", "Subject: Thanks\r\n\r\nIt is on its way.")
    except smtplib.SMTPDataError as error:
        return str(error.smtp_code)
    return "250"


class HttpHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    def do_POST(self):
        order_id = self.path.rpartition("/")[2]
        if ROLE == "api":
            note("statuses", " ".join([order_id, *call_bank(order_id), send_mail(order_id)]))
            note("orders", order_id)
        else:
            note("received", self.path)  # Before the body has come.
            self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()


class MailHandler(StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"220 mail\r\n")
        for line in self.rfile:
            if line.upper().startswith(b"RCPT"):
                recipient = re.search(r"<(.*)@", line.decode())[1]
            elif line.upper().startswith(b"DATA"):
                self.wfile.write(b"354 go on\r\n")
                if b".\r\n" not in self.rfile:
                    return
                note("received", f"/mail/{recipient}")
            self.wfile.write(b"221 bye\r\n" if line.upper().startswith(b"QUIT") else b"250 ok\r\n")


Path("orders").touch()
ADDRESS = ("127.0.0.1", int(sys.argv[2]))
ThreadingTCPServer.allow_reuse_address = True
(
    ThreadingTCPServer(ADDRESS, MailHandler) if ROLE == "mail" else ThreadingHTTPServer(ADDRESS, HttpHandler)
).serve_forever()
