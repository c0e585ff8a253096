"""A server publishes each request to RabbitMQ, and pickers store it in MariaDB. Usage: warehouse.py server | picker

A picker exits when it loses a connection, and relies on its restart.
"""

import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import amqp
import pymysql

PASSWORDS = json.loads(Path("/settings.json").read_text())


def open_channel(connection):
    channel = connection.channel()
    channel.queue_declare("picks", durable=True, auto_delete=False)
    return channel


def connect():
    return amqp.Connection("rabbit", "clerk", PASSWORDS["broker"], virtual_host="stock", confirm_publish=True)


class Server(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def do_POST(self):
        with connect() as connection:
            open_channel(connection).basic_publish(amqp.Message(self.path[1:], delivery_mode=2), routing_key="picks")
        self.do_GET()


def pick(message):
    with pymysql.connect(host="database", user="clerk", password=PASSWORDS["database"], database="warehouse") as db:
        db.cursor().execute("INSERT IGNORE INTO picks VALUES (%s)", [message.body])
        db.commit()
    message.channel.basic_ack(message.delivery_tag)


if sys.argv[1] == "server":
    ThreadingHTTPServer(("", 80), Server).serve_forever()
with connect() as connection:
    open_channel(connection).basic_consume("picks", callback=pick)
    while True:
        connection.drain_events()
