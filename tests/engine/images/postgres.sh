#!/bin/bash
# Like the official image: the first start runs /docker-entrypoint-initdb.d on a temporary server that has no TCP port.
set -e
[[ $1 == -* ]] && set -- postgres "$@"
[ "$1" = postgres ] || exec "$@"
[ -z "$POSTGRES_PASSWORD_FILE" ] || export POSTGRES_PASSWORD=$(< "$POSTGRES_PASSWORD_FILE")
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA" /var/run/postgresql
    chown -R postgres "$PGDATA" /var/run/postgresql
    chmod 700 "$PGDATA"
    POSTGRES_PASSWORD_FILE= exec setpriv --reuid postgres --regid postgres --clear-groups "$0" "$@"
fi

if [ ! -s "$PGDATA/PG_VERSION" ]; then
    user=${POSTGRES_USER:-postgres}
    database=${POSTGRES_DB:-$user}
    method=${POSTGRES_HOST_AUTH_METHOD:-scram-sha-256}
    if [ -z "$POSTGRES_PASSWORD" ] && [ "$method" != trust ]; then
        echo "Error: Database is uninitialized and superuser password is not specified." >&2
        exit 1
    fi
    echo "${POSTGRES_PASSWORD:-unused}" > /tmp/password
    initdb --no-sync --encoding UTF8 --username "$user" --pwfile /tmp/password --auth trust
    rm /tmp/password
    echo "host all all all $method" >> "$PGDATA/pg_hba.conf"
    echo "listen_addresses = '*'" >> "$PGDATA/postgresql.conf"

    pg_ctl --wait --options "-c listen_addresses=''" start
    [ "$database" = postgres ] || createdb --username "$user" "$database"
    for file in /docker-entrypoint-initdb.d/*.sql; do
        [ ! -e "$file" ] || psql -v ON_ERROR_STOP=1 --username "$user" --dbname "$database" --file "$file"
    done
    pg_ctl --wait --mode fast stop
fi
exec "$@"
