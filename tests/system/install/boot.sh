#!/bin/bash
# Usage: boot.sh NAME ROOT PROGRAM GROUP SHARE
#
# Boots systemd in a container with the host name NAME, and PROGRAM as /usr/bin/swell. The container
# sees this machine's /usr, so it needs no image. Its own files are in the directory ROOT, and
# outlast a boot. GROUP is the name of its control group. SHARE, unless it is empty, is a directory
# that the container sees as /mnt/share.
#
# Run this as the first process of new PID and mount namespaces, in a network namespace of the test.
set -euo pipefail
umask 022
name=$1 root=$2 program=$3 group=$4 share=$5

make_root() {
    mkdir -p "$root"/{usr,var,mnt,root,home/ada,etc/systemd/system/sysinit.target.wants} "$root.usr/bin"
    touch "$root.usr/bin/swell"
    cp -a /bin /sbin /lib /lib64 "$root"
    cp -a /etc/{alternatives,mke2fs.conf,ld.so.cache} "$root/etc"
    cp -L /etc/os-release "$root/etc"
    printf 'root:x:0:0::/root:/bin/sh\nada:x:1000:1000::/home/ada:/bin/sh\n' > "$root/etc/passwd"
    printf 'root:x:0:\nada:x:1000:\n' > "$root/etc/group"
    chown 1000:1000 "$root/home/ada"
    echo "127.0.0.1 localhost" > "$root/etc/hosts"
    tr -d - < /proc/sys/kernel/random/uuid > "$root/etc/machine-id"
    ln -s /usr/lib/systemd/system/systemd-journald.service "$root/etc/systemd/system/sysinit.target.wants"

    # systemd-nspawn makes these read-only, although they belong to the container alone.
    cat > "$root/etc/boot.sh" <<'SCRIPT'
for hierarchy in $(findmnt -n -l -t cgroup -o TARGET); do
    mount -o remount,bind,rw "$hierarchy"
done
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,rw /proc/sys/net

mknod /dev/loop-control c 10 237
python3 -c 'import os; [os.mknod(f"/dev/loop{n}", 0o60600, os.makedev(7, n)) for n in range(2000)]'
exec /usr/lib/systemd/systemd --unit=multi-user.target
SCRIPT
}

enter_group() {
    for hierarchy in $(findmnt -n -l -t cgroup,cgroup2 -o TARGET | grep ^/sys/fs/cgroup); do
        mkdir -p "$hierarchy/$group"
        if [ -e "$hierarchy/cpuset.cpus" ]; then
            cp "$hierarchy"/cpuset.{cpus,mems} "$hierarchy/$group"
        fi
        echo 0 > "$hierarchy/$group/cgroup.procs"
    done
}

[ -d "$root" ] || make_root
enter_group
mount -t tmpfs run /run
mount -t overlay -o "lowerdir=$root.usr:/usr" usr "$root/usr"
mount --bind -o ro "$program" "$root/usr/bin/swell"
# Nothing starts that would change the kernel, which the container shares with this machine.
for wanted in "$root"/usr/lib/systemd/system/*.wants "$root/usr/lib/systemd/system-generators"; do
    mount -t tmpfs -o ro empty "$wanted"
done

exec systemd-nspawn --quiet --directory="$root" --machine="$name" --register=no --keep-unit \
    --capability=all --network-namespace-path=/proc/1/ns/net --console=pipe \
    --resolv-conf=off --timezone=off --link-journal=no ${share:+"--bind=$share:/mnt/share"} \
    bash /etc/boot.sh
