"""An API publishes to RabbitMQ, and a worker stores in MariaDB. Usage: migrate | api PORT | worker.

The worker exits at any error. With BUG=ack-first, it has acknowledged its message by then.
"""

import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

import amqp
import pymysql


def execute(*statement):
    with pymysql.connect(port=int(os.environ["DB"]), user="app", database="app", ssl_disabled=True) as db:
        db.cursor().execute(*statement)
        db.commit()


def handle(message):
    is_early = os.environ.get("BUG") == "ack-first"
    if is_early:
        message.channel.basic_ack(message.delivery_tag)
    execute("INSERT IGNORE INTO payments VALUES (%s)", [message.body])
    if not is_early:
        message.channel.basic_ack(message.delivery_tag)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def do_POST(self):
        with amqp.Connection(os.environ["BROKER"], confirm_publish=True) as broker:
            broker.channel().basic_publish(amqp.Message(self.path[1:], delivery_mode=2), routing_key="payments")
        self.do_GET()


if sys.argv[1] == "api":
    HTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
with amqp.Connection(os.environ["BROKER"]) as connection:
    channel = connection.channel()
    if sys.argv[1] == "migrate":
        channel.queue_declare("payments", durable=True, auto_delete=False)
        execute("CREATE TABLE payments (id char(36) PRIMARY KEY)")
    else:
        channel.basic_consume("payments", callback=handle)
        while True:
            connection.drain_events()
