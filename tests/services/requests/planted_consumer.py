"""Payments through a queue, for test_application.py. Usage: migrate | api PORT | worker.

The API publishes each payment to RabbitMQ, and the worker stores it in MariaDB. The worker exits at any error, so that
RabbitMQ delivers the message again. With BUG=ack-first, it has acknowledged the message by then, which loses it.
"""

import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

import amqp
import pymysql


def execute_sql(*statement):
    with pymysql.connect(port=int(os.environ["DB"]), user="app", database="app", ssl_disabled=True) as db:
        db.cursor().execute(*statement)
        db.commit()


def store_payment(message):
    acks_first = os.environ.get("BUG") == "ack-first"
    if acks_first:
        message.channel.basic_ack(message.delivery_tag)
    execute_sql("INSERT IGNORE INTO payments VALUES (%s)", [message.body])
    if not acks_first:
        message.channel.basic_ack(message.delivery_tag)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def do_POST(self):
        with amqp.Connection(os.environ["BROKER"], confirm_publish=True) as broker:
            broker.channel().basic_publish(amqp.Message(self.path[1:], delivery_mode=2), routing_key="payments")
        self.do_GET()


def migrate():
    with amqp.Connection(os.environ["BROKER"]) as broker:
        broker.channel().queue_declare("payments", durable=True, auto_delete=False)
    execute_sql("CREATE TABLE payments (id char(36) PRIMARY KEY)")


def work():
    with amqp.Connection(os.environ["BROKER"]) as broker:
        broker.channel().basic_consume("payments", callback=store_payment)
        while True:
            broker.drain_events()


match sys.argv[1:]:
    case ["migrate"]:
        migrate()
    case ["worker"]:
        work()
    case ["api", port]:
        HTTPServer(("127.0.0.1", int(port)), Handler).serve_forever()
