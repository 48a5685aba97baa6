# Runs PostgreSQL, and its migration and dump. The tasks reach the server through the socket in its
# data directory, so they work only on the target that has the data.
set -eu
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
export PGHOST=$PGDATA PGUSER=shop PGDATABASE=postgres

# Like the official image, this makes a new database wherever it finds none.
[ -f "$PGDATA/PG_VERSION" ] || initdb --no-sync --auth=trust --username=shop

case $1 in
serve) exec postgres -k "$PGDATA" -h 127.0.0.1 ;;
dump) pg_dump --inserts ;;
migrate)
    if ! pg_isready; then
        pg_ctl -w -o "-k $PGDATA -h ''" start
        trap 'pg_ctl -w stop' EXIT
    fi
    psql -c "create table if not exists rows (number int); create table v$(cat VERSION) ()"
    ;;
esac
