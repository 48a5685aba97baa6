#!/bin/sh
# Gives the data directory to the user `postgres`, creates a database at the first start, and starts
# the server as that user.
set -e

create_database() {
    user=${POSTGRES_USER:-postgres}
    database=${POSTGRES_DB:-$user}
    method=${POSTGRES_HOST_AUTH_METHOD:-scram-sha-256}
    if [ -z "$POSTGRES_PASSWORD" ] && [ "$method" != trust ]; then
        echo 'a new database needs POSTGRES_PASSWORD' >&2
        exit 1
    fi

    echo "${POSTGRES_PASSWORD:-unused}" |
        initdb --username "$user" --pwfile /dev/fd/0 --encoding UTF8 --auth trust --no-sync
    echo "host all all all $method" >> "$PGDATA/pg_hba.conf"
    echo "listen_addresses = '*'" >> "$PGDATA/postgresql.conf"

    # This first server answers only on its Unix socket.
    pg_ctl start --options "-c listen_addresses=''"
    [ "$database" = postgres ] || createdb --username "$user" "$database"
    for script in /docker-entrypoint-initdb.d/*.sql; do
        [ ! -e "$script" ] || psql -v ON_ERROR_STOP=1 -U "$user" -d "$database" -f "$script"
    done
    pg_ctl stop
}

case $1 in -*) set -- postgres "$@" ;; esac
[ "$1" = postgres ] || exec "$@"

if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA" /var/run/postgresql
    chmod 700 "$PGDATA"
    chown -R postgres "$PGDATA" /var/run/postgresql
    exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi

[ -s "$PGDATA/PG_VERSION" ] || create_database
exec "$@"
