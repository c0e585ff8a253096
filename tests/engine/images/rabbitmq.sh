#!/bin/bash
# Like the official image: the default user may connect from anywhere, and the data is kept under the host's name.
# RabbitMQ itself reads RABBITMQ_DEFAULT_USER, RABBITMQ_DEFAULT_PASS and RABBITMQ_DEFAULT_VHOST.
set -e
mkdir -p /etc/rabbitmq
printf 'loopback_users = none\nlog.console = true\nlog.file = false\n' > /etc/rabbitmq/rabbitmq.conf
exec "$@"
