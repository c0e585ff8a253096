#!/bin/bash
# Like the official image: the first start creates the database and its user on a temporary server that has no TCP port.
set -e
[[ $1 == -* ]] && set -- mariadbd "$@"
[ "$1" = mariadbd ] || exec "$@"
mkdir -p /var/lib/mysql /run/mysqld
chown -R mariadb /var/lib/mysql /run/mysqld
settings=(--user=mariadb --datadir=/var/lib/mysql --skip-name-resolve --innodb-log-file-size=4M)

if [ ! -d /var/lib/mysql/mysql ]; then
    root_password=${MARIADB_ROOT_PASSWORD:-${MYSQL_ROOT_PASSWORD:?Database is uninitialized and password option is not specified}}
    database=${MARIADB_DATABASE:-$MYSQL_DATABASE}
    user=${MARIADB_USER:-$MYSQL_USER}
    mariadb-install-db "${settings[@]}" --force --skip-test-db --auth-root-authentication-method=normal >/dev/null

    mariadbd "${settings[@]}" --skip-networking &
    until mariadb-admin ping >/dev/null 2>&1; do sleep 0.1; done
    mariadb -e "CREATE USER root@'%' IDENTIFIED BY '$root_password'; GRANT ALL ON *.* TO root@'%'"
    [ -z "$database" ] || mariadb -e "CREATE DATABASE \`$database\`"
    [ -z "$user" ] || mariadb -e "GRANT ALL ON \`$database\`.* TO '$user'@'%' IDENTIFIED BY '${MARIADB_PASSWORD:-$MYSQL_PASSWORD}'"
    for file in /docker-entrypoint-initdb.d/*.sql; do
        [ ! -e "$file" ] || mariadb "$database" < "$file"
    done
    mariadb-admin shutdown
    wait
fi
exec "$@" "${settings[@]}"
