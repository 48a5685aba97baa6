//! Runs PostgreSQL's programs as the owner of the data.

/// A shell script with the arguments `FOLDER VERSION BIN PROGRAM ARGUMENT...`. It runs the program
/// as the owner of the data directory `FOLDER`. `BIN` is the directory from which the server was
/// last started. This runs inside the service's confinement, where root is only that of an image.
pub(super) const AS_OWNER: &str = r#"
set -e
folder=$1 version=$2 bin=$3 program=$4
shift 4
cd /

# Local connections are usually trusted. If not, the server wants the password that it was given.
if [ -n "$POSTGRES_PASSWORD" ]; then
    export PGPASSWORD="$POSTGRES_PASSWORD"
elif [ -r "$POSTGRES_PASSWORD_FILE" ]; then
    export PGPASSWORD="$(cat "$POSTGRES_PASSWORD_FILE")"
fi

for place in "$bin" "/usr/lib/postgresql/$version/bin" "/usr/pgsql-$version/bin"; do
    if [ -x "$place/$program" ]; then
        program=$place/$program
        break
    fi
done
[ "$(id -u)" = 0 ] || exec "$program" "$@"

owner=$(stat -c %u:%g "$folder")
if [ "${owner%:*}" = 0 ]; then
    echo "$folder belongs to root, and PostgreSQL does not run as root" >&2
    exit 1
fi
for tool in gosu su-exec; do
    if command -v "$tool" > /dev/null; then
        exec "$tool" "$owner" "$program" "$@"
    fi
done
exec setpriv --reuid "${owner%:*}" --regid "${owner#*:}" --clear-groups "$program" "$@"
"#;
