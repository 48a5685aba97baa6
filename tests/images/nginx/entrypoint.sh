#!/bin/sh
# Before nginx starts, edits its configuration and runs the scripts that later layers have added.
set -e

if [ "$1" = nginx ]; then
    # A configuration that is mounted read-only is left alone.
    if [ -e /proc/net/if_inet6 ] && touch /etc/nginx/conf.d/default.conf 2> /dev/null; then
        sed -i 's/listen 80; root/listen 80; listen [::]:80; root/' /etc/nginx/conf.d/default.conf
    fi
    for script in $(find /docker-entrypoint.d -name '*.sh' | sort); do
        sh "$script"
    done
fi
exec "$@"
