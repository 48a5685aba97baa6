#!/bin/sh
# Turns the Debian system in the directory $1 into the guest of `cargo xtask vm`. The checks are not
# part of the image: they come on a second disk.
set -eu
cd "$1"

echo guest > etc/hostname
echo '127.0.0.1 localhost guest' > etc/hosts
: > etc/resolv.conf
echo 0123456789abcdef0123456789abcdef > etc/machine-id
rm -rf etc/apt/sources.list etc/apt/sources.list.d/* etc/apt/apt.conf.d/99mmdebstrap

# Turns off everything that the package does not need, because emulation is slow.
rm -f etc/systemd/system/*.wants/* etc/apt/apt.conf.d/70debconf usr/lib/systemd/system-generators/*
for unit in getty.target systemd-logind.service systemd-user-sessions.service systemd-update-utmp.service \
    systemd-update-utmp-runlevel.service systemd-tmpfiles-clean.timer systemd-journal-catalog-update.service ldconfig.service \
    systemd-sysusers.service systemd-random-seed.service systemd-pstore.service systemd-binfmt.service systemd-repart.service \
    dev-hugepages.mount sys-kernel-debug.mount sys-kernel-tracing.mount sys-kernel-config.mount sys-fs-fuse-connections.mount \
    modprobe@.service; do
    ln -sf /dev/null "etc/systemd/system/$unit"
done

# The guest has no network device, so loopback gets 10.0.0.1, the README's first server.
cat > etc/systemd/system/check.service <<'UNIT'
[Unit]
Description=Checks of cargo xtask vm
Before=network-online.target
FailureAction=poweroff-immediate

[Service]
ExecStartPre=busybox ip address add 10.0.0.1/32 dev lo
ExecStartPre=busybox mount -t ext4 -o ro /dev/nvme0n2 /mnt
ExecStart=sh /mnt/check.sh
TimeoutStartSec=infinity
StandardOutput=file:/dev/ttyS1
UNIT
mkdir -p etc/systemd/system/multi-user.target.wants
ln -s ../check.service etc/systemd/system/multi-user.target.wants/
