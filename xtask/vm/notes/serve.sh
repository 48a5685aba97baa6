# Adds a dot to the page in the data directory $1 at each start, and serves it at the address $2.
set -e
printf . >> "$1/index.html"
exec busybox httpd -f -h "$1" -p "$2"
