#!/bin/bash
# Like the official image: no protected mode, no append-only file, and arguments alone mean redis-server.
set -e
[[ $1 == -* || $1 == *.conf ]] && set -- redis-server "$@"
[ "$1" = redis-server ] || exec "$@"
chown -R redis .
exec setpriv --reuid redis --regid redis --clear-groups "$@" --protected-mode no
