# The sample's service: the files of its release, or with GREEDY all the memory that it can get.
[ -z "${GREEDY:-}" ] || exec tail /dev/zero
exec busybox httpd -f -p "$LISTEN"
