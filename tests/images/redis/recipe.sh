# Debian's redis-tools contain the server, which acts by the name that it is called with.
add_programs /usr/bin/redis-{check-rdb,cli}
mv root/usr/bin/redis-{check-rdb,server}
add_user redis 999 /data
install -d -o 999 -g 999 root/data

configure --config.exposedports 6379/tcp --config.volume /data --config.workingdir /data \
    --config.cmd redis-server
