#!/bin/sh
# A scale hook that gives each build a virtual machine of its own. docs/guides/fresh-machines.md explains how to set it up.
#
#   swell runner --launcher --scale-hook /etc/swell/qemu-runner/hook.sh --cpu 2 --memory 3GiB
#
# It needs qemu-system-x86_64, mke2fs, flock and guest.sh beside it. `swell` must be signed in as an administrator, to create join tokens.
set -eu

# The settings are variables in the launcher's environment.
: "${MACHINE_IMAGE:=/var/lib/swell/machine-image}" # The folder with `kernel` and `root.ext4`. No machine changes them.
: "${MACHINE_FOLDER:=/var/lib/swell/machines}"     # The folder for the files of running machines. Its path must have no comma.
: "${MACHINE_COUNT_MAX:=4}"                        # The most machines that run at once.
: "${MACHINE_CPUS:=2}"                             # This must be at least the launcher's --cpu.
: "${MACHINE_MEMORY_MIB:=3072}"                    # This must be at least the launcher's --memory. The system gets 1 GiB more.
: "${MACHINE_LABELS:=}"                            # These must be the launcher's labels, such as "pool=fresh size=large".
: "${MACHINE_SERVER:=}"                            # A server as machines reach it. By default they use the addresses in the token.
: "${MACHINE_NETWORK:=user}"                       # The value of qemu's -netdev. With `user`, 10.0.2.2 is this host's loopback.
: "${MACHINE_KVM:=yes}"                            # `no` emulates the processor although /dev/kvm exists. Nested KVM can hang.
: "${MACHINE_LIFETIME:=7h}"                        # A machine that is still on after this time is switched off.

here=$(dirname "$(readlink -f "$0")")
PATH=$PATH:/usr/sbin:/sbin
umask 077

# Starts machines until $1 of them run. Each machine holds the lock of a numbered slot from before its boot until its files are deleted.
# A machine that still boots is therefore counted, and a repeated call starts no second one for the same build.
grow() {
    mkdir -p "$MACHINE_FOLDER"
    missing=$1
    for slot in $(seq "$MACHINE_COUNT_MAX"); do
        flock -n "$MACHINE_FOLDER/$slot.lock" true || missing=$((missing - 1))
    done
    for slot in $(seq "$MACHINE_COUNT_MAX"); do
        [ "$missing" -gt 0 ] || break
        # The machine inherits the lock, and runs in the background because the launcher waits for this call.
        if (flock -n 9 && { setsid "$0" machine "$slot" & }) 9> "$MACHINE_FOLDER/$slot.lock"; then
            missing=$((missing - 1))
        fi
    done
}

# Runs one machine in the slot $1, from its join token to the deletion of its files.
machine() {
    name=vm-$(od -An -N6 -tx1 /dev/urandom | tr -d ' ')
    folder=$MACHINE_FOLDER/$1
    trap clean_up EXIT
    trap 'exit 1' INT TERM
    rm -rf "$folder"
    mkdir -p "$folder/seed"
    create_seed
    echo "starting $name" >&2
    # The guest decides what it prints, so only the end is kept.
    boot 2>&1 | tail -c 16384 > "$folder/console"
}

# Writes the second disk of the machine. It holds the program, the settings, and a token that only one machine can join with.
create_seed() {
    set --
    for label in $MACHINE_LABELS; do set -- "$@" --label "$label"; done
    token=$(swell cluster token --role runner --uses 1 --ttl 15m --why "for $name" "$@")
    cat > "$folder/seed/runner.toml" <<SETTINGS
name = "$name"
join = "$token"
cpu = $MACHINE_CPUS
memory = "${MACHINE_MEMORY_MIB}MiB"
SETTINGS
    [ -z "$MACHINE_SERVER" ] || echo "server = [\"$MACHINE_SERVER\"]" >> "$folder/seed/runner.toml"
    install -m 755 "$(command -v swell)" "$here/guest.sh" "$folder/seed"
    mke2fs -q -t ext4 -O ^has_journal -d "$folder/seed" "$folder/seed.ext4" 1G > /dev/null
    rm -r "$folder/seed"
}

# Runs qemu until the guest is off. With `snapshot=on`, all that the guest writes goes to a file without a name in TMPDIR.
boot() {
    processor='-accel tcg -cpu qemu64,+rdrand'
    if [ "$MACHINE_KVM" = yes ] && [ -w /dev/kvm ]; then
        processor='-accel kvm -cpu host'
    fi
    first='mount -t devtmpfs dev /dev; mount -o ro /dev/nvme0n2 /mnt; exec sh /mnt/guest.sh'
    # shellcheck disable=SC2086
    TMPDIR=$folder timeout --foreground -s KILL "$MACHINE_LIFETIME" qemu-system-x86_64 -name "$name" $processor \
        -smp "$MACHINE_CPUS" -m "$((MACHINE_MEMORY_MIB + 1024))" -nodefaults -display none -no-reboot -serial stdio -sandbox on \
        -drive "if=none,id=root,format=raw,snapshot=on,file=$MACHINE_IMAGE/root.ext4" \
        -drive "if=none,id=seed,format=raw,snapshot=on,file=$folder/seed.ext4" \
        -device nvme,serial=disks -device nvme-ns,drive=root,nsid=1 -device nvme-ns,drive=seed,nsid=2 \
        -netdev "$MACHINE_NETWORK,id=net" -device virtio-net-pci,netdev=net,romfile= \
        -kernel "$MACHINE_IMAGE/kernel" \
        -append "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet panic=-1 no_timer_check init=/bin/sh -- -c \"$first\"" < /dev/null
}

# Deletes the machine's files. After a failure the slot stays taken for a while, so that a broken image is not booted without a pause.
clean_up() {
    console=$(cat -v "$folder/console" 2> /dev/null || true)
    rm -rf "$folder"
    # The servers have removed a runner whose build ended. This removes and revokes one that never got a build.
    swell runner rm "$name" > /dev/null 2>&1 || true
    case $console in
    *'the runner has ended with 0'*) echo "$name is gone" >&2 ;;
    *)
        printf '%s failed, and its console ended with:\n%s\n' "$name" "$console" >&2
        sleep 30
        ;;
    esac
}

case ${1:-} in
grow) grow "$2" ;;
machine) machine "$2" ;;
*)
    echo "usage: $0 grow COUNT" >&2
    exit 2
    ;;
esac
