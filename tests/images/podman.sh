#!/bin/bash
# Usage: podman.sh STORE LAYOUT OPTION...
#
# Runs /probe of the image in LAYOUT under podman, with Docker's defaults where podman has others.
# STORE is a scratch directory. The container's network and mounts vanish with their namespaces.
set -euo pipefail
if [ -z "${IS_ALONE:-}" ]; then
    IS_ALONE=yes exec unshare --net --mount "$0" "$@"
fi
umask 022

store=$1
mkdir -p "$store"
# podman keeps locks, leases and caches in these places, whatever its options say.
for folder in /run /var/lib /dev/shm; do
    mount -t tmpfs none "$folder"
done
ip link set lo up

podman() {
    command podman --root "$store/root" --runroot /run/probe --storage-driver overlay \
        --network-config-dir /run/networks --cgroup-manager cgroupfs --events-backend none \
        --runtime runc "$@"
}

# Docker allows these calls only with CAP_SYS_ADMIN.
jq '.syscalls[].names -= ["unshare", "mount"]' /usr/share/containers/seccomp.json > "$store/calls"
# `--cap-add` would also give the capabilities to a user who is not root.
export CONTAINERS_CONF=$store/containers.conf
cat > "$CONTAINERS_CONF" <<END
[containers]
default_capabilities = [
    "AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "MKNOD", "NET_BIND_SERVICE",
    "NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT",
]
END
install -m 644 /dev/null "$store/dockerenv"

# The control groups would otherwise leave their parent behind.
parent=/probe-$$
trap 'rmdir /sys/fs/cgroup{,/*}$parent 2> /dev/null || true' EXIT

cd "$(dirname "$2")"
image=$(podman pull --quiet "oci:$(basename "$2")")
# podman takes the permission to write from the root directory. A container inherits that mode.
chmod 755 "$store"/root/overlay/*/diff
podman run --rm --cgroup-parent "$parent" --cgroups no-conmon --cgroupns private \
    --http-proxy=false --security-opt "seccomp=$store/calls" \
    --sysctl net.ipv4.ip_unprivileged_port_start=0 --sysctl 'net.ipv4.ping_group_range=0 65535' \
    --unsetenv container --unsetenv TERM --passwd=false --volume "$store/dockerenv:/.dockerenv" \
    --ulimit nproc=4096:4096 "${@:3}" "$image" /probe
